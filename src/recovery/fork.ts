import fs from 'node:fs';
import path from 'node:path';
import type { Log } from '../base/log.ts';
import type { PendingLeap } from '../cluster/copies.ts';
import { beginRestore } from '../keyspace/checkpoint.ts';
import { CommittedState } from '../keyspace/committed-state.ts';
import { decodeEffects } from '../keyspace/effect.ts';
import { tokenOf } from '../keyspace/lease.ts';
import type { Partition } from '../partition/partition.ts';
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
 *   3. A copy is marked as the original after step 1, in a cluster once it has caught up.
 *
 * A copy, a repaired folder and a start-over may also have lost leases. The identity file notes
 * that with the leap, and its replicas then count as copies (`cluster/copies.ts`).
 */

interface ForkOptions {
  readonly folder: string;
  readonly mark: Pick<FolderMark, 'origin' | 'markOriginal'>;
  /** Whether the node starts at new addresses, which looks the same for a copy. */
  readonly isMoving: boolean;
  /** False if the node runs with `--tokens-above 0`. */
  readonly tokensFollowClock?: boolean | undefined;
  /** Only the simulator replaces the wall clock. */
  readonly wallMs?: () => number;
  readonly log: Log;
}

/**
 * Called at each start, before the partitions are loaded.
 *
 * @returns the leap that some partition has yet to commit. A cluster node reports it to its peers.
 */
export async function leapIfForked(
  store: Store,
  options: ForkOptions,
): Promise<PendingLeap | undefined> {
  const { mark, isMoving, log } = options;
  const origin = await mark.origin();
  const isCopy = origin !== 'original';
  if (isMoving || isCopy) {
    const awaitsPeriod = store.identity.hasLostLeases === true && !isLeapInLog(store);
    const tokensAbove = await leap(store, options, isCopy || awaitsPeriod);
    log(`${warningOf(origin)}; see docs/operate/backup.md`, { tokensAbove }, 'warn');
  }
  const { lostToken, hasLostLeases = false, peers } = store.identity;
  const isPending = isCopy || !isLeapInLog(store);
  if (!isCopy || peers.size <= 1) await mark.markOriginal();
  if (!isPending) return undefined;
  return {
    lostToken: tokenOf(lostToken),
    hasLostLeases,
    // All nodes of a move may be copies, and a majority of them suffices.
    awaitsAcceptance: isCopy && !isMoving,
    markOriginal: () => mark.markOriginal(),
  };
}

/** Informs the loaded partitions of a leap that they have yet to commit. */
export function passLeap(leap: PendingLeap, partitions: readonly Partition[], store: Store): void {
  for (const partition of partitions) {
    partition.raft.isCopy = leap.hasLostLeases;
    // A single node's tokens leap when it leads, and its terms needn't.
    if (store.identity.peers.size > 1) partition.raiseLostToken(leap.lostToken);
  }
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

function isLeapInLog({ identity: { lostToken }, recovered }: Store): boolean {
  // A single node has no partitions before its first write.
  if (recovered.size < 2) return lostToken === 0;
  return [...recovered.values()].every((each) => lastTokenOf(each, lostToken) >= lostToken);
}

function warningOf(origin: 'original' | 'copy' | 'repaired'): string {
  if (origin === 'repaired') return 'the data folder was repaired, so new tokens leap';
  if (origin === 'copy') return 'the data folder is a copy, so new tokens leap';
  const risk = 'If its original has run since, the locks that it granted are unknown here';
  return `a node at a new address may be a copy, so new tokens leap. ${risk}`;
}

/** Stores a leap above all tokens in the folder. Returns the token above which new ones start. */
async function leap(
  store: Store,
  { folder, tokensFollowClock, wallMs = Date.now }: ForkOptions,
  hasLostLeases: boolean,
): Promise<number> {
  const lastToken = Math.max(0, ...[...store.recovered.values()].map((it) => lastTokenOf(it)));
  const { identity } = store;
  const savedAtMs = writtenAtMs(folder, identity);
  const saved = { lastToken, tokensAbove: identity.lostToken, savedAtMs, nowMs: wallMs() };
  // The leap counts as pending only while the log lacks its token.
  const token = Math.max(tokenAfterFork({ ...saved, tokensFollowClock }), lastToken + 1);
  await store.raiseLostToken(token, hasLostLeases);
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
