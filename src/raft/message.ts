import { assertNever, FencepostError } from '../base/errors.ts';
import { decodeConfiguration, findConfigurationError } from './configuration.ts';
import type { Replica } from './replica.ts';
import { findPeer } from './replication.ts';
import { findRollback } from './rollback.ts';
import type { SnapshotOffer } from './snapshot.ts';
import type { Configuration, Entry, Index, ReplicaId, Term } from './types.ts';

/**
 * The messages between replicas of one group. A receiver in an older term first adopts the
 * message's term (thesis 3.3), with the two exceptions described at `step` in `raft.ts`.
 */
export type Message =
  | PreVote
  | PreVoteReply
  | RequestVote
  | RequestVoteReply
  | AppendEntries
  | AppendAccepted
  | AppendWritten
  | AppendRejected
  | Heartbeat
  | HeartbeatReply
  | StaleTerm
  | TimeoutNow;

/**
 * Asks whether the receiver would grant a vote in the term after `term`. Changes no state (thesis
 * 9.6).
 */
export interface PreVote {
  readonly kind: 'pre-vote';
  readonly term: Term;
  readonly lastIndex: Index;
  readonly lastTerm: Term;
}

/**
 * `term` is the one in the request, or the voter's own if that is higher, in which case the vote is
 * denied.
 */
export interface PreVoteReply {
  readonly kind: 'pre-vote-reply';
  readonly term: Term;
  readonly granted: boolean;
}

/**
 * Requests a vote in `term` (thesis 3.4). The voter compares the last entries (3.6.1). `transfer`
 * marks an election that the leader itself asked for, which voters must not ignore (3.10, 4.2.3).
 */
export interface RequestVote {
  readonly kind: 'request-vote';
  readonly term: Term;
  readonly lastIndex: Index;
  readonly lastTerm: Term;
  readonly transfer: boolean;
}

export interface RequestVoteReply {
  readonly kind: 'request-vote-reply';
  readonly term: Term;
  readonly granted: boolean;
}

/**
 * Replicates the entries after (previousIndex, previousTerm) of the leader's log (thesis 3.5).
 * `session` identifies the leader's view of this follower; replies repeat it.
 */
export interface AppendEntries {
  readonly kind: 'append-entries';
  readonly term: Term;
  readonly session: number;
  readonly previousIndex: Index;
  readonly previousTerm: Term;
  readonly entries: readonly Entry[];
  readonly commitIndex: Index;
  /**
   * Whether a client waits for an early reply (design/consensus.md). The follower then sends
   * `AppendWritten` in addition to `AppendAccepted`.
   */
  readonly isEarly?: true;
}

/** The follower has the leader's entries up to `matchIndex` on disk. */
export interface AppendAccepted {
  readonly kind: 'append-accepted';
  readonly term: Term;
  readonly session: number;
  readonly matchIndex: Index;
}

/**
 * The follower has the leader's entries up to `writtenIndex` at least in its page cache. The leader
 * uses this only for early replies, never to commit.
 */
export interface AppendWritten {
  readonly kind: 'append-written';
  readonly term: Term;
  readonly session: number;
  readonly writtenIndex: Index;
}

/**
 * The follower's log has no entry (previousIndex, previousTerm). The logs can match at most up to
 * `hintIndex`, where the follower's entry has the term `hintTerm` (the optimization in thesis 3.5).
 */
export interface AppendRejected {
  readonly kind: 'append-rejected';
  readonly term: Term;
  readonly session: number;
  readonly previousIndex: Index;
  readonly hintIndex: Index;
  readonly hintTerm: Term;
}

/**
 * Asserts leadership. `commitIndex` never exceeds what the leader knows to be on this follower's
 * disk. `readId` is the latest read round that had started when this was sent (thesis 6.4).
 */
export interface Heartbeat {
  readonly kind: 'heartbeat';
  readonly term: Term;
  readonly commitIndex: Index;
  readonly readId: number;
}

export interface HeartbeatReply {
  readonly kind: 'heartbeat-reply';
  readonly term: Term;
  readonly readId: number;
}

/** Tells a leader of an older term about the newer one (thesis 3.3: "rejects the request"). */
interface StaleTerm {
  readonly kind: 'stale-term';
  readonly term: Term;
}

/** Tells the target of a leadership transfer to start an election immediately (thesis 3.10). */
export interface TimeoutNow {
  readonly kind: 'timeout-now';
  readonly term: Term;
}

/** A message and its receiver. */
export interface Envelope {
  readonly to: ReplicaId;
  readonly message: Message;
}

/**
 * Validation of received messages. No correct replica sends the messages rejected here, even if
 * they arrive late, twice or out of order. They must not stop the receiver; it closes the sender's
 * connection.
 *
 * Violations of consensus remain assertions: a second leader in a term, or a leader that lacks a
 * committed entry. After such a violation, no reply can be trusted.
 */

/**
 * How far a message's term may be ahead of this replica's. Each term needs an election, which takes
 * at least a few milliseconds.
 */
const termLeapMax = 2 ** 32;

/** The maximum index, term and time, well below 2^53, where numbers lose precision. */
const numberMax = 2 ** 52;

/**
 * @throws FencepostError `PEER_PROTOCOL` if the message is invalid, `DATA_ROLLED_BACK` if it proves
 *   that this replica has lost data
 */
export function checkMessage(replica: Replica, from: ReplicaId, message: Message): void {
  checkTerm(replica, message.term);
  const proof = findRollback(replica, from, message);
  if (proof !== undefined) throw new FencepostError('DATA_ROLLED_BACK', proof);
  if (message.term < replica.term) return;
  switch (message.kind) {
    case 'append-entries':
      return checkAppend(replica, message);
    case 'append-written':
      return checkWritten(replica, from, message);
    case 'heartbeat-reply':
      return checkReadId(replica, from, message);
    case 'append-accepted':
    case 'heartbeat':
    case 'pre-vote':
    case 'pre-vote-reply':
    case 'request-vote':
    case 'request-vote-reply':
    case 'append-rejected':
    case 'stale-term':
    case 'timeout-now':
      return;
    default:
      assertNever(message);
  }
}

/** @throws FencepostError `PEER_PROTOCOL` if the offer is invalid */
export function checkOffer(replica: Replica, { term, snapshot }: SnapshotOffer): void {
  checkTerm(replica, term);
  if (snapshot.term > term || snapshot.index > numberMax || snapshot.timeMs > numberMax) {
    const { index, timeMs } = snapshot;
    throw protocolError(`snapshot with index ${index}, term ${snapshot.term}, time ${timeMs} ms`);
  }
  checkMembers(snapshot.configuration);
}

function checkTerm(replica: Replica, term: Term): void {
  if (term > Math.min(replica.term + termLeapMax, numberMax)) {
    throw protocolError(`term ${term}, but the current term is ${replica.term}`);
  }
}

function checkAppend(replica: Replica, message: AppendEntries): void {
  let { previousIndex: index, previousTerm: term } = message;
  let timeMs = 0;
  for (const entry of message.entries) {
    if (entry.index !== index + 1)
      throw protocolError(`entry ${entry.index} follows entry ${index}`);
    if (entry.term < term || entry.term > message.term) {
      throw protocolError(
        `entry ${entry.index} has term ${entry.term} in a message of term ${message.term}`,
      );
    }
    if (entry.timeMs < timeMs || entry.timeMs > numberMax) {
      throw protocolError(`entry ${entry.index} has time ${entry.timeMs} ms after ${timeMs} ms`);
    }
    if (entry.kind === 'configuration') checkMembers(configurationOf(entry));
    ({ index, term, timeMs } = entry);
  }
  checkAttachment(replica, message);
}

/**
 * Checks that the first new entry has no earlier term or time than the entry before it in this log.
 */
function checkAttachment({ log, commitIndex }: Replica, message: AppendEntries): void {
  const { previousIndex, previousTerm, entries } = message;
  if (previousIndex > commitIndex && log.findTerm(previousIndex) !== previousTerm) return;
  const first = entries.find(
    ({ index, term }) => index > log.baseIndex && log.findTerm(index) !== term,
  );
  if (first === undefined) return;
  const before = log.findPrevious(first.index);
  if (before === undefined || (first.term >= before.term && first.timeMs >= before.timeMs)) return;
  throw protocolError(`entry ${first.index} has an earlier term or time than the entry before it`);
}

function checkWritten(replica: Replica, from: ReplicaId, message: AppendWritten): void {
  const { term, session, writtenIndex: index } = message;
  if (term !== replica.term) return;
  const { lastIndex } = replica.log;
  if (findPeer(replica.leadership, from, session) === undefined) return;
  if (index <= lastIndex) return;
  throw protocolError(`entry ${index} accepted, but the log ends at ${lastIndex}`);
}

function checkReadId({ term, leadership }: Replica, from: ReplicaId, message: HeartbeatReply) {
  if (message.term !== term || leadership?.peers.has(from) !== true) return;
  const { latestStartedId } = leadership.reads;
  if (message.readId <= latestStartedId) return;
  throw protocolError(
    `read round ${message.readId} confirmed, but the last one is ${latestStartedId}`,
  );
}

function configurationOf({ payload }: Entry): Configuration {
  try {
    return decodeConfiguration(payload);
  } catch (failure) {
    if (!(failure instanceof FencepostError)) throw failure;
    throw new FencepostError('PEER_PROTOCOL', failure.message, failure);
  }
}

function checkMembers(configuration: Configuration): void {
  const found = configuration.voters.length === 0 ? 'it has no voters' : undefined;
  const error = found ?? findConfigurationError(configuration);
  if (error !== undefined) throw protocolError(`invalid configuration, ${error}`);
}

function protocolError(reason: string): FencepostError {
  return new FencepostError('PEER_PROTOCOL', `invalid raft message: ${reason}`);
}
