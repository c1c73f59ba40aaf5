import { assert } from '../base/errors.ts';
import { becomeFollower, startCandidacy } from './election.ts';
import type { TimeoutNow } from './message.ts';
import type { Progress } from './progress.ts';
import type { Leadership, Replica } from './replica.ts';
import { NO_REPLICA, type ReplicaId } from './types.ts';

/**
 * A leadership transfer (thesis 3.10). The leader rejects proposals, waits for the target to catch
 * up, and tells it to start an election. The target's higher term then deposes this leader. If that
 * doesn't happen within an election timeout, the leader aborts the transfer and continues.
 */
export interface Transfer {
  readonly to: ReplicaId;
  /** Ticks since the transfer started. */
  ticks: number;
}

/** Starts a leadership transfer to `to`, if possible. Returns whether one is in progress. */
export function transferLeadership(replica: Replica, to: ReplicaId): boolean {
  const { leadership } = replica;
  if (leadership === undefined) return false;
  if (leadership.transfer?.to === to) return true;
  const peer = leadership.peers.get(to);
  if (peer === undefined || !replica.configuration.voters.includes(to)) return false;
  leadership.transfer = { to, ticks: 0 };
  // The target may be waiting for a batch.
  leadership.isSendDue = true;
  maybeSendTimeoutNow(replica);
  return true;
}

/** Aborts a transfer that takes too long, or whose target is no longer a voter. */
export function tickTransfer(replica: Replica, leadership: Leadership): void {
  const { transfer } = leadership;
  if (transfer === undefined) return;
  transfer.ticks += 1;
  const isMember = replica.configuration.voters.includes(transfer.to);
  if (transfer.ticks >= replica.electionTimeoutTicks || !isMember) leadership.transfer = undefined;
}

/**
 * Tells the target to take over, once it has the whole log and this replica can apply all of it.
 * Clients get their replies only when their entries are applied here, so the log must also be
 * committed.
 */
export function maybeSendTimeoutNow(replica: Replica): void {
  const { leadership, applicableIndex } = replica;
  const { lastIndex } = replica.log;
  const to = leadership?.transfer?.to;
  const peer = to === undefined ? undefined : leadership?.peers.get(to);
  if (peer === undefined || peer.matchIndex < lastIndex || applicableIndex < lastIndex) return;
  replica.send(peer.id, { kind: 'timeout-now', term: replica.term });
}

/** Steps down, and asks the successor to start an election immediately. */
export function abandonLeadership(replica: Replica, successor: ReplicaId | undefined): void {
  if (successor !== undefined) replica.send(successor, { kind: 'timeout-now', term: replica.term });
  becomeFollower(replica, replica.term, NO_REPLICA);
}

/** Returns the active voter with the longest matching log. */
export function findSuccessor(replica: Replica, leadership: Leadership): ReplicaId | undefined {
  let best: Progress | undefined;
  for (const id of replica.configuration.voters) {
    const peer = leadership.peers.get(id);
    if (peer?.isRecentlyActive !== true) continue;
    if (best === undefined || peer.matchIndex > best.matchIndex) best = peer;
  }
  return best?.id;
}

/** Starts an election at the leader's request. No pre-vote is needed, because the leader agrees. */
export function receiveTimeoutNow(replica: Replica, from: ReplicaId, message: TimeoutNow): void {
  assert(message.term === replica.term, 'TimeoutNow comes from a leader of the current term');
  if (replica.leader !== from || !replica.mayCampaign) return;
  assert(replica.role !== 'leader', 'a leader does not follow another leader');
  startCandidacy(replica, { transfer: true });
}
