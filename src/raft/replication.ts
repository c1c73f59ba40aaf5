import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { waitsForBatch } from './batching.ts';
import { isOnlyVoterIn } from './configuration.ts';
import { becomeFollower, restartElectionTimer } from './election.ts';
import type {
  AppendAccepted,
  AppendEntries,
  AppendRejected,
  AppendWritten,
  Heartbeat,
} from './message.ts';
import { advanceCommit, advanceWritten, type Progress } from './progress.ts';
import type { Following, Leadership, Replica } from './replica.ts';
import { maybeSendTimeoutNow } from './transfer.ts';
import {
  type Entry,
  type EntryKind,
  type Index,
  indexOf,
  NO_REPLICA,
  noEntries,
  type ReplicaId,
} from './types.ts';

/**
 * The leader's side of log replication (thesis 3.5). It is pipelined (10.2.1): once the leader
 * knows where the logs match, it sends further messages without waiting for replies, up to a limit.
 */

/**
 * Appends an entry to the leader's log. The next output writes it to disk and sends it to the
 * followers in parallel.
 */
export function appendEntry(
  replica: Replica,
  kind: EntryKind,
  payload: Buffer,
  timeMs: number,
): Index {
  const { leadership, nextIndex: index, term } = replica;
  assert(leadership !== undefined, 'only a leader appends');
  replica.append({ index, term, timeMs: replica.clampTime(timeMs), kind, payload });
  leadership.isSendDue = true;
  return index;
}

/**
 * Sends pending entries to all followers. Called once per turn, so that the entries of a turn share
 * a message.
 */
export function sendDueAppends(replica: Replica, leadership: Leadership): void {
  if (!leadership.isSendDue) return;
  leadership.isSendDue = false;
  const lastIndex = sendableIndex(replica);
  for (const peer of leadership.peers.values()) {
    if (!peer.maySend(lastIndex) || waitsForBatch(replica, leadership, peer)) continue;
    while (peer.maySend(lastIndex)) sendAppend(replica, peer, limits.appendBytesMax);
  }
}

/**
 * Returns the last entry that followers may get. An only voter writes its entries first, which
 * delays no commit. So a learner with more of its entries proves that it was rolled back.
 */
function sendableIndex({ configuration, self, durability, log }: Replica): Index {
  return isOnlyVoterIn(configuration, self) ? durability.durableIndex : log.lastIndex;
}

/** Probes a follower again after a message or its reply was lost. */
export function resendAppend(replica: Replica, peer: Progress): void {
  // The log may have been compacted past the snapshot in the meantime.
  if (peer.state === 'snapshot') peer.skipCompacted(replica.log.baseIndex);
  // While entries are in flight, a message without entries is enough: the reply shows which ones
  // are missing.
  sendAppend(replica, peer, peer.state === 'probe' ? limits.appendBytesMax : 0);
}

function sendAppend(replica: Replica, peer: Progress, bytesMax: number): void {
  const { log } = replica;
  const previousIndex = indexOf(peer.nextIndex - 1);
  const previousTerm = log.findTerm(previousIndex);
  if (previousTerm === undefined) {
    // The previous entry is compacted, so the follower needs a snapshot.
    assert(previousIndex < log.baseIndex, 'nextIndex is at most one past the end of the log');
    peer.needSnapshot();
    replica.snapshotRequests.add({ to: peer.id, term: replica.term, session: peer.session });
    return;
  }
  const batch = bytesMax === 0 ? noEntries : log.sliceBytes(peer.nextIndex, bytesMax);
  const countMax = Math.max(0, sendableIndex(replica) - previousIndex);
  const entries = batch.length > countMax ? batch.slice(0, countMax) : batch;
  const isEarly = entries.length > 0 && previousIndex < (replica.leadership?.earlyIndex ?? 0);
  const message: AppendEntries = {
    kind: 'append-entries',
    term: replica.term,
    session: peer.session,
    previousIndex,
    previousTerm,
    entries,
    commitIndex: replica.commitIndex,
  };
  replica.send(peer.id, isEarly ? { ...message, isEarly } : message);
  peer.sent(indexOf(previousIndex + entries.length));
}

export function receiveAppendAccepted(
  replica: Replica,
  from: ReplicaId,
  message: AppendAccepted,
): void {
  const { leadership } = replica;
  const peer = findPeer(leadership, from, message.session);
  if (leadership === undefined || peer === undefined) return;
  assert(
    message.matchIndex <= replica.log.lastIndex,
    'a follower only matches entries that the leader has',
  );
  peer.isActive = true;
  if (message.matchIndex > peer.matchIndex) {
    leadership.matchCount += 1;
    peer.matchOrder = leadership.matchCount;
  }
  peer.accepted(message.matchIndex, replica.log.baseIndex);
  leadership.isSendDue = true;
  advanceCommit(replica, leadership);
  advanceWritten(replica, leadership);
  if (leadership.transfer !== undefined) maybeSendTimeoutNow(replica);
}

export function receiveAppendWritten(
  replica: Replica,
  from: ReplicaId,
  message: AppendWritten,
): void {
  const { leadership } = replica;
  const peer = findPeer(leadership, from, message.session);
  if (leadership === undefined || peer === undefined) return;
  peer.isActive = true;
  peer.written(message.writtenIndex);
  leadership.isSendDue = true;
  advanceWritten(replica, leadership);
}

export function receiveAppendRejected(
  replica: Replica,
  from: ReplicaId,
  message: AppendRejected,
): void {
  const { leadership } = replica;
  const peer = findPeer(leadership, from, message.session);
  if (leadership === undefined || peer === undefined) return;
  peer.isActive = true;
  const { hintIndex, hintTerm } = message;
  const common = replica.log.findConflictByTerm(hintIndex, hintTerm);
  if (peer.rejected(message.previousIndex, common.index)) leadership.isSendDue = true;
}

/** Returns the progress of a follower, or undefined if the reply belongs to an earlier session. */
export function findPeer(
  leadership: Leadership | undefined,
  from: ReplicaId,
  session: number,
): Progress | undefined {
  const peer = leadership?.peers.get(from);
  return peer?.session === session ? peer : undefined;
}

/**
 * The follower's side of log replication (thesis 3.5). A follower accepts entries only after they,
 * and the hard state, are on its disk.
 */
export function receiveAppendEntries(
  replica: Replica,
  from: ReplicaId,
  message: AppendEntries,
): void {
  replica.firstReportedCommitIndex ??= message.commitIndex;
  acceptLeader(replica, from);
  // The snapshot will replace the log; the leader probes again after that.
  if (replica.installation !== undefined) return;
  const { log, commitIndex } = replica;
  const { previousIndex, previousTerm, session } = message;
  // Every later leader has all entries committed here (Leader Completeness, thesis 3.6.3), so the
  // logs match up to the commit index, even where entries are compacted.
  const knownTerm = log.findTerm(previousIndex);
  if (previousIndex > commitIndex && knownTerm !== previousTerm) {
    reject(replica, from, message);
    return;
  }
  assert(
    knownTerm === undefined || knownTerm === previousTerm,
    'a leader has every committed entry',
  );
  const following = followSession(replica, from, session);
  const lastNewIndex = indexOf(previousIndex + message.entries.length);
  mergeEntries(replica, following, message);
  if (message.isEarly) following.earlyIndex = lastNewIndex;
  const matchIndex = indexOf(Math.max(lastNewIndex, commitIndex));
  // Commit no entry that wasn't compared with the leader's log (Figure 3.1, AppendEntries 5).
  const comparedIndex = Math.max(matchIndex, following.matchIndex);
  replica.commitUpTo(indexOf(Math.min(message.commitIndex, comparedIndex)));
  acceptUpTo(replica, { leader: from, session, matchIndex });
}

/**
 * Tells the leader that its entries up to `matchIndex` are accepted: now, or once they are on disk.
 */
export function acceptUpTo(replica: Replica, match: Match): void {
  const { leader, session, matchIndex } = match;
  const following = followSession(replica, leader, session);
  if (matchIndex > following.matchIndex) following.matchIndex = matchIndex;
  following.isReplyOwed = true;
  if (replica.durability.durableIndex >= matchIndex) replyAccepted(replica);
}

/** The log matches that of `leader` up to `matchIndex`, as established in `session`. */
type Match = Pick<Following, 'leader' | 'session' | 'matchIndex'>;

/**
 * Resets the election timer and advances the commit index, which never exceeds the entries that the
 * leader knows to be on this replica's disk.
 */
export function receiveHeartbeat(replica: Replica, from: ReplicaId, message: Heartbeat): void {
  acceptLeader(replica, from);
  const { term, log, following } = replica;
  const { commitIndex } = message;
  if (commitIndex > replica.acknowledgedIndex) replica.acknowledgedIndex = commitIndex;
  // After a rollback (`rollback.ts`), the log may have other entries than the acknowledged ones.
  const isCompared = log.lastTerm === term || commitIndex <= (following?.matchIndex ?? 0);
  // A snapshot that is being installed sets the commit index itself.
  if (replica.installation === undefined && isCompared) replica.commitUpTo(commitIndex);
  replica.send(from, { kind: 'heartbeat-reply', term, readId: message.readId });
}

/** Reports to the leader how much of the matching part of the log is on disk. */
export function replyAccepted(replica: Replica): void {
  const { following, durability, term } = replica;
  if (following === undefined || !following.isReplyOwed) return;
  const { leader, session } = following;
  const matchIndex = indexOf(Math.min(durability.durableIndex, following.matchIndex));
  following.isReplyOwed = matchIndex < following.matchIndex;
  replica.send(leader, { kind: 'append-accepted', term, session, matchIndex });
}

/** Reports how much of the matching part of the log is written, if the leader has asked. */
export function replyWritten(replica: Replica): void {
  const { following, term } = replica;
  if (following === undefined || following.earlyIndex === 0) return;
  const { leader, session, matchIndex } = following;
  const writtenIndex = indexOf(Math.min(replica.durability.writtenIndex, matchIndex));
  if (writtenIndex >= following.earlyIndex) following.earlyIndex = indexOf(0);
  replica.send(leader, { kind: 'append-written', term, session, writtenIndex });
}

/**
 * Records contact with the leader. A candidate becomes its follower (thesis 3.4). A second leader
 * in a term violates Election Safety (3.2): consensus is broken, and the process must exit.
 */
export function acceptLeader(replica: Replica, from: ReplicaId): void {
  assert(replica.role !== 'leader', 'a term has one leader');
  assert(replica.leader === NO_REPLICA || replica.leader === from, 'a term has one leader');
  if (replica.role !== 'follower') becomeFollower(replica, replica.term, from);
  replica.leader = from;
  replica.pausedTicks = 0;
  restartElectionTimer(replica);
}

function followSession(replica: Replica, leader: ReplicaId, session: number): Following {
  const { following } = replica;
  if (following !== undefined && following.session === session) return following;
  const none = indexOf(0);
  const next = { leader, session, matchIndex: none, isReplyOwed: false, earlyIndex: none };
  replica.following = next;
  return next;
}

/**
 * Appends the new entries. The log is truncated only at an entry that conflicts (Figure 3.1,
 * AppendEntries 3). A delayed or duplicated message can end before the log does, and truncating
 * after it would lose acknowledged entries.
 */
function mergeEntries(replica: Replica, following: Following, message: AppendEntries): void {
  const { log } = replica;
  for (const entry of message.entries) {
    const knownTerm = log.findTerm(entry.index);
    if (knownTerm === entry.term || entry.index <= log.baseIndex) continue;
    if (knownTerm !== undefined) truncateConflict(replica, following, entry);
    replica.append(entry);
  }
}

function truncateConflict(replica: Replica, following: Following, entry: Entry): void {
  assert(entry.index > following.matchIndex, 'a leader only appends to its log');
  replica.truncateFrom(entry.index);
}

/**
 * Rejects the entries with a hint, so that the leader needn't step back one entry at a time (thesis
 * 3.5, last part).
 */
function reject(replica: Replica, to: ReplicaId, message: AppendEntries): void {
  const { previousIndex, previousTerm, session } = message;
  const { log, term } = replica;
  const limit: Index = previousIndex < log.lastIndex ? previousIndex : log.lastIndex;
  const hint = log.findConflictByTerm(limit, previousTerm);
  replica.send(to, {
    kind: 'append-rejected',
    term,
    session,
    previousIndex,
    hintIndex: hint.index,
    hintTerm: hint.term,
  });
}
