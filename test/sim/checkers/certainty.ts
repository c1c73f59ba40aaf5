import { limits } from '../../../src/base/limits.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import { check } from './violation.ts';

/** What happened to a request and its node before the reply. */
export interface Circumstances {
  /** The time since the node read the request, by the fastest clock. */
  readonly waitedMs: number;
  readonly hasInstalledSnapshot: boolean;
  /** Whether the node's disk has failed, or the node is stopping. */
  readonly isStopping: boolean;
  /** Whether the request is a transaction that also changes partition 0. */
  readonly spansLogs: boolean;
}

/** Called when a node reads a request. `find` describes the time until now, or until the reply. */
export type OnRead = (find: () => Circumstances) => void;

/**
 * Checks that a reply leaves the outcome open only in the cases that docs/reference/guarantees.md
 * lists.
 */
export function checkCertainty(args: readonly string[], reply: Reply, seen: Circumstances): void {
  if (mayBeUncertain(seen) || isPartlyLateFlush(args, reply)) return;
  const text = reply.kind === 'error' ? reply.text : '';
  const isUncertain = /^(UNCERTAIN|UNBLOCKED) /.test(text);
  check(!isUncertain, 'an outcome is uncertain only in the documented cases', () => {
    return `${args.join(' ')} got ${text} after ${Math.round(seen.waitedMs)} ms`;
  });
}

/** Whether some partitions have dropped a flush. `LateChecker` checks that the flush was late. */
export function isPartlyLateFlush([name]: readonly string[], reply: Reply): boolean {
  if (reply.kind !== 'error' || (name !== 'FLUSHDB' && name !== 'FLUSHALL')) return false;
  return reply.text.startsWith('UNCERTAIN the command was late in some partitions');
}

/** Whether the node may be unable to find out if the request ran. */
export function mayBeUncertain(seen: Circumstances): boolean {
  const { waitedMs, hasInstalledSnapshot, isStopping, spansLogs } = seen;
  const isLate = waitedMs >= limits.leaderWaitMs;
  return isLate || hasInstalledSnapshot || isStopping || spansLogs;
}
