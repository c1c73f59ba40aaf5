import fs from 'node:fs';
import path from 'node:path';
import type { Log } from '../base/log.ts';
import type { PendingLeap } from '../cluster/acceptance.ts';
import { beginRestore } from '../keyspace/checkpoint.ts';
import { CommittedState } from '../keyspace/committed-state.ts';
import { decodeEffects } from '../keyspace/effect.ts';
import { tokenOf } from '../keyspace/lease.ts';
import { folders } from '../store/recover.ts';
import type { Store } from '../store/store.ts';
import type { Identity, RecoveredPartition } from '../store/types.ts';
import { decodeCheckpointMeta } from './checkpointer.ts';
import type { FolderMark } from './folder-mark.ts';
import { tokenAfterFork } from './restored-tokens.ts';

/*
 * Whatever may have forked history makes tokens leap: a restore, a repair, a move, and a folder
 * that is a copy (`folder-mark.ts`). In a cluster, terms leap as well, so that a node with the
 * other history recognizes the fork (`findFork`).
 *
 * The evidence of a fork goes only after its consequence is durable:
 *
 *   1. The node stores `tokenAfterFork` in its identity file. It raises the tokens of a partition
 *      to that token before it grants anything as its leader.
 *   2. Another node may lead. So until the leap is in its log, a cluster node reports the token to
 *      its peers, also after a restart, and their leaders raise the tokens at once.
 *   3. A copy is marked as the original after step 1, in a cluster once the others accept it.
 */

interface ForkOptions {
  readonly folder: string;
  readonly mark: FolderMark;
  /** Whether the node starts at new addresses, which looks the same for a copy. */
  readonly isMoving: boolean;
  /** Whether the node runs with `--tokens-above now`. */
  readonly tokensFollowClock?: boolean | undefined;
  readonly log: Log;
}

/**
 * Called at each start, before the partitions are loaded.
 *
 * @returns the leap that a cluster node has to report to its peers
 */
export async function leapIfForked(
  store: Store,
  options: ForkOptions,
): Promise<PendingLeap | undefined> {
  const { mark, isMoving, log } = options;
  const origin = await mark.origin();
  const isCopy = origin !== 'original';
  if (isMoving || isCopy) {
    const tokensAbove = await leap(store, options);
    log(`${warningOf(origin, isMoving)}; see docs/operate/backup.md`, { tokensAbove }, 'warn');
  }
  const { lostToken, peers } = store.identity;
  const isInLog = (partition: RecoveredPartition): boolean =>
    lastTokenOf(partition, lostToken) >= lostToken;
  const isPending = peers.size > 1 && (isCopy || ![...store.recovered.values()].every(isInLog));
  if (!isCopy || !isPending) await mark.markOriginal();
  if (!isPending) return undefined;
  return {
    lostToken: tokenOf(lostToken),
    // All nodes of a move may be copies, and a majority of them suffices.
    awaitsAcceptance: isCopy && !isMoving,
    markOriginal: () => mark.markOriginal(),
  };
}

/**
 * Returns the Unix time at which a data folder was last written. The identity file of 0.4.0 lacks
 * that time. The times of files stand in, although some tools change them when they copy.
 */
export function writtenAtMs(
  folder: string,
  identity: Pick<Identity, 'writtenAtMs'> | undefined,
): number {
  if (identity !== undefined && identity.writtenAtMs > 0) return identity.writtenAtMs;
  const log = folders.log(folder);
  const times = fs.readdirSync(log).map((name) => fs.statSync(path.join(log, name)).mtimeMs);
  return Math.floor(Math.max(fs.statSync(log).mtimeMs, ...times));
}

function warningOf(origin: 'original' | 'copy' | 'repaired', isMoving: boolean): string {
  if (origin === 'repaired') return 'the data folder was repaired, so new tokens leap';
  const what = isMoving ? 'a node at a new address may be a copy' : 'the data folder is a copy';
  const risk = 'If its original has run since, the locks that it granted are unknown here';
  return `${what}, so new tokens leap. ${risk}`;
}

/** Stores a leap above all tokens in the folder. Returns the token above which new ones start. */
async function leap(store: Store, { folder, tokensFollowClock }: ForkOptions): Promise<number> {
  const lastToken = Math.max(0, ...[...store.recovered.values()].map((it) => lastTokenOf(it)));
  const { identity } = store;
  const savedAtMs = writtenAtMs(folder, identity);
  const saved = { lastToken, tokensAbove: identity.lostToken, savedAtMs, nowMs: Date.now() };
  await store.raiseLostToken(tokenAfterFork({ ...saved, tokensFollowClock }));
  return store.identity.lostToken;
}

/**
 * Includes the entries that may never have been committed.
 *
 * @param enough ends the search at the first token that is at least as large
 */
function lastTokenOf({ checkpoint, entries }: RecoveredPartition, enough = Infinity): number {
  const committed = new CommittedState(1);
  const meta = checkpoint && decodeCheckpointMeta(checkpoint.meta).keyspace;
  if (meta !== undefined) beginRestore(committed, meta);
  let last: number = Math.max(committed.lastToken, committed.tokenCeiling);
  for (const { kind, payload } of entries) {
    if (last >= enough) break;
    for (const effect of kind === 'effects' ? decodeEffects(payload) : []) {
      if ('token' in effect) last = Math.max(last, effect.token);
      else if ('lease' in effect) last = Math.max(last, effect.lease.token);
    }
  }
  return last;
}
