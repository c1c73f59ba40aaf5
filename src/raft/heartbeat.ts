import { assert } from '../base/errors.ts';
import { withdrawChange } from './membership.ts';
import type { HeartbeatReply } from './message.ts';
import { type Progress, quorumValue } from './progress.ts';
import { confirmReads } from './reads.ts';
import type { Leadership, Replica } from './replica.ts';
import { resendAppend } from './replication.ts';
import { abandonLeadership, findSuccessor, maybeSendTimeoutNow, tickTransfer } from './transfer.ts';
import { indexOf, nodeOf, type ReplicaId } from './types.ts';

/**
 * The leader's periodic work: heartbeats (thesis 3.4), stepping down without a majority (6.2), and
 * confirming reads (6.4).
 */

/**
 * A joint configuration must be committed within this many election timeouts. Otherwise new voters
 * that reply but can't write would block the group.
 */
const changeChecksMax = 4;

/** Advances the leader's timers, and sends heartbeats when they are due. */
export function tickLeader(replica: Replica): void {
  const { leadership } = replica;
  assert(leadership !== undefined, 'only a leader sends heartbeats');
  replica.electionTicks += 1;
  if (replica.electionTicks >= replica.electionTimeoutTicks) {
    replica.electionTicks = 0;
    leadership.checksSinceChange += 1;
    const successor = findSuccessor(replica, leadership);
    const isActive = checkQuorumActive(replica, leadership);
    const isOverdue = leadership.checksSinceChange >= changeChecksMax;
    const hasWithdrawn = (!isActive || isOverdue) && withdrawChange(replica, leadership);
    if (!isActive && !hasWithdrawn) {
      // The followers may still receive heartbeats, and would only now start to wait for a timeout.
      abandonLeadership(replica, successor);
      return;
    }
  }
  tickTransfer(replica, leadership);
  leadership.ticksSinceHeartbeat += 1;
  if (leadership.ticksSinceHeartbeat < replica.heartbeatTicks) return;
  // All groups of a node send their heartbeats in the same tick, so that they share a frame.
  leadership.ticksSinceHeartbeat = replica.tickCount % replica.heartbeatTicks;
  for (const peer of leadership.peers.values()) {
    peer.heartbeatSent(replica.log.lastIndex);
  }
  maybeSendTimeoutNow(replica);
  for (const peer of leadership.peers.values()) {
    sendHeartbeat(replica, leadership, peer);
  }
}

export function receiveHeartbeatReply(
  replica: Replica,
  from: ReplicaId,
  message: HeartbeatReply,
): void {
  const { leadership } = replica;
  const peer = leadership?.peers.get(from);
  if (leadership === undefined || peer === undefined) return;
  peer.isActive = true;
  if (peer.takeResend()) resendAppend(replica, peer);
  if (message.readId <= peer.confirmedReadId) return;
  peer.confirmedReadId = message.readId;
  confirmReads(replica, leadership);
}

/**
 * Starts the read round of this turn, if any reads joined it. A single replica confirms it at once.
 */
export function startReadRound(replica: Replica, leadership: Leadership): void {
  if (!leadership.reads.mayStart) return;
  leadership.reads.start(replica.commitIndex);
  for (const peer of leadership.peers.values()) {
    if (!peer.isLearner) sendHeartbeat(replica, leadership, peer);
  }
  confirmReads(replica, leadership);
}

/**
 * Sends `announcedIndex` to each follower as soon as it has the entry and that is committed. Its
 * node needs the no-op of a term to find out which requests to the previous leader took effect.
 * A follower with an `awaitedIndex` learns of each commit up to that.
 */
export function announceCommit(replica: Replica, leadership: Leadership): void {
  const { announcedIndex } = leadership;
  for (const peer of leadership.peers.values()) {
    const index = Math.min(peer.matchIndex, replica.commitIndex);
    const isDue =
      leadership.isSendDue && peer.announcedIndex < announcedIndex && index >= announcedIndex;
    if (!isDue && peer.announcedIndex >= Math.min(index, peer.awaitedIndex)) continue;
    peer.announcedIndex = index;
    sendHeartbeat(replica, leadership, peer);
  }
}

/** Sends an extra heartbeat to the replicas on one node, if this replica is the leader. */
export function sendHeartbeatTo(replica: Replica, nodeId: number): void {
  const { leadership } = replica;
  if (leadership === undefined) return;
  for (const peer of leadership.peers.values()) {
    if (nodeOf(peer.id) === nodeId) sendHeartbeat(replica, leadership, peer);
  }
}

function sendHeartbeat(replica: Replica, leadership: Leadership, peer: Progress): void {
  replica.send(peer.id, {
    kind: 'heartbeat',
    term: replica.term,
    commitIndex: indexOf(Math.min(peer.matchIndex, replica.commitIndex)),
    readId: leadership.reads.latestStartedId,
  });
}

/** Returns whether a majority has replied since the last call, and starts the next period. */
function checkQuorumActive(replica: Replica, leadership: Leadership): boolean {
  const { peers } = leadership;
  const isActiveVoter = (voter: ReplicaId): number =>
    voter === replica.self || peers.get(voter)?.isActive === true ? 1 : 0;
  const isActive = quorumValue(replica.configuration, isActiveVoter) === 1;
  for (const peer of peers.values()) peer.beginPeriod(replica.log.lastIndex);
  return isActive;
}
