import fs from 'node:fs';
import path from 'node:path';
import type { Log } from '../base/log.ts';
import type { FolderCopy } from '../cluster/acceptance.ts';
import { beginRestore } from '../keyspace/checkpoint.ts';
import { CommittedState } from '../keyspace/committed-state.ts';
import { decodeEffects } from '../keyspace/effect.ts';
import { tokenOf } from '../keyspace/lease.ts';
import { folders } from '../store/recover.ts';
import type { Store } from '../store/store.ts';
import type { RecoveredPartition } from '../store/types.ts';
import { decodeCheckpointMeta } from './checkpointer.ts';
import { tokenAfterFork, tokenLeap } from './restored-tokens.ts';

/*
 * Whatever may have forked history makes tokens leap: a restore, a repair, a move, and a folder
 * that is a copy. Each stores `tokenAfterFork` in the identity file, and the node raises the tokens
 * of a partition to it before it grants anything as its leader. In a cluster, terms leap as well,
 * so that a node with the other history recognizes the fork (`findFork`).
 *
 * A folder recognizes a copy by the file `original`, which contains its own time of creation. A
 * copy of that file has another one. Snapshots of a volume keep it, so they show only as a move.
 */

interface ForkOptions {
  readonly folder: string;
  /** Whether the node starts at new addresses, which looks the same for a copy. */
  readonly isMoving: boolean;
  readonly log: Log;
}

/**
 * Called at each start, before the partitions are loaded.
 *
 * @returns the copy, if other nodes have to accept it. It remains a copy until then.
 */
export async function leapIfForked(
  store: Store,
  options: ForkOptions,
): Promise<FolderCopy | undefined> {
  const { folder, isMoving, log } = options;
  if (isMoving || isCopy(folder)) {
    const lastToken = Math.max(0, ...[...store.recovered.values()].map(lastTokenOf));
    const lossCount = lossCountAfterFork(folder, lastToken);
    await store.raiseLossCount(lossCount);
    const what = isMoving ? 'a node at a new address may be a copy' : 'the data folder is a copy';
    const risk = 'If its original has run since, the locks that it granted are unknown here';
    const tokensAbove = store.identity.lossCount * tokenLeap;
    log(
      `${what}, so new tokens leap. ${risk}; see docs/operate/backup.md`,
      { tokensAbove },
      'warn',
    );
    if (!isMoving && store.identity.peers.size > 1) {
      return { lostToken: tokenOf(tokensAbove), accept: () => markOriginal(folder) };
    }
  }
  markOriginal(folder);
  return undefined;
}

/** Returns `Identity.lossCount` for a folder whose history may have forked after this token. */
export function lossCountAfterFork(
  folder: string,
  lastToken: number,
  savedAtMs = writtenAtMs(folder),
): number {
  const saved = { lastToken, tokensAbove: 0, savedAtMs, nowMs: Date.now() };
  return tokenAfterFork(saved) / tokenLeap;
}

/** Returns the Unix time at which the log of a data folder was last written. */
export function writtenAtMs(folder: string): number {
  const log = folders.log(folder);
  const times = fs.readdirSync(log).map((name) => fs.statSync(path.join(log, name)).mtimeMs);
  return Math.floor(Math.max(fs.statSync(log).mtimeMs, ...times));
}

/** Creates the file again, so that an older copy shows even if it is written over this one. */
export function markOriginal(folder: string): void {
  const file = path.join(folder, markName);
  const draft = `${file}.new`;
  try {
    fs.rmSync(draft, { force: true });
    fs.writeFileSync(draft, '');
    fs.writeFileSync(draft, birthOf(draft), { flush: true });
    fs.renameSync(draft, file);
    // Without times of creation, Node reports the last change, so `chown` would make a copy. The
    // folder shows that even if the file was created and renamed within one tick of the clock.
    const { birthtimeNs, ctimeNs } = fs.statSync(folder, { bigint: true });
    if (isCopy(folder) || birthtimeNs === ctimeNs) fs.rmSync(file);
  } catch {
    // A full disk mustn't prevent the start. The old file, if any, is still there.
  }
}

const markName = 'original';

function isCopy(folder: string): boolean {
  const file = path.join(folder, markName);
  const stored = fs.existsSync(file) ? fs.readFileSync(file, 'latin1') : '';
  return stored !== '' && stored !== birthOf(file);
}

function birthOf(file: string): string {
  return `${fs.statSync(file, { bigint: true }).birthtimeNs}`;
}

/** Includes the entries that may never have been committed. */
function lastTokenOf({ checkpoint, entries }: RecoveredPartition): number {
  const committed = new CommittedState(1);
  const meta = checkpoint && decodeCheckpointMeta(checkpoint.meta).keyspace;
  if (meta !== undefined) beginRestore(committed, meta);
  let last: number = Math.max(committed.lastToken, committed.tokenCeiling);
  for (const { kind, payload } of entries) {
    for (const effect of kind === 'effects' ? decodeEffects(payload) : []) {
      if ('token' in effect) last = Math.max(last, effect.token);
      else if ('lease' in effect) last = Math.max(last, effect.lease.token);
    }
  }
  return last;
}
