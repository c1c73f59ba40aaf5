import { isJoint } from './configuration.ts';
import { majorityOf, type Progress } from './progress.ts';
import type { Leadership, Replica } from './replica.ts';

/**
 * A commit needs only the quickest followers. During a batch, which the caller ends after a few
 * milliseconds, the leader holds back its entries from the others. They then write, sync and
 * acknowledge many entries at once.
 *
 * No timeout has to detect that a quick follower has stalled: the next batch lets another one
 * overtake it, and that one gets each entry at once from then on.
 */

/** Returns whether the entries for a follower wait until the batch ends. */
export function waitsForBatch(replica: Replica, leadership: Leadership, peer: Progress): boolean {
  if (!leadership.isBatching || peer.state !== 'replicate') return false;
  if (peer.nextIndex <= peer.awaitedIndex) return false;
  if (needsEveryFollower(replica, leadership)) return false;
  if (peer.isLearner) return true;
  // The leader is part of the majority.
  let missingCount = majorityOf(replica.configuration.voters.length) - 1;
  for (const other of leadership.peers.values()) {
    if (!other.isLearner && other.state === 'replicate' && other.isAheadOf(peer)) missingCount -= 1;
  }
  return missingCount <= 0;
}

/** Ends the batch. Returns whether any follower has entries to receive. */
export function endBatch({ leadership, log }: Replica): boolean {
  if (leadership?.isBatching !== true) return false;
  leadership.isBatching = false;
  for (const peer of leadership.peers.values()) {
    if (!peer.maySend(log.lastIndex)) continue;
    leadership.isSendDue = true;
    return true;
  }
  return false;
}

/** Returns whether a reply or a transfer may depend on any follower, not only the quickest. */
function needsEveryFollower(replica: Replica, leadership: Leadership): boolean {
  const isOwnDiskBehind = replica.durability.durableIndex < replica.commitIndex;
  const isChanging = isJoint(replica.configuration) || !replica.isVoter;
  return (
    isOwnDiskBehind ||
    isChanging ||
    leadership.earlyIndex !== 0 ||
    leadership.transfer !== undefined
  );
}
