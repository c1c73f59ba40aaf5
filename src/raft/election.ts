import { assert } from '../base/errors.ts';
import { isVoterIn, peersOf } from './configuration.ts';
import type { PreVote, PreVoteReply, RequestVote, RequestVoteReply } from './message.ts';
import { majorityOf, noPeers, trackMembers } from './progress.ts';
import { ReadRounds } from './reads.ts';
import type { Replica } from './replica.ts';
import {
  type Configuration,
  indexOf,
  NO_REPLICA,
  type ReplicaId,
  type Term,
  termOf,
} from './types.ts';

/**
 * Leader election (thesis 3.4, 3.6.1) with pre-votes (9.6). Replicas with an active leader grant no
 * votes (4.2.3).
 */

/** Advances the election timer of a replica that isn't the leader. */
export function tickElection(replica: Replica): void {
  assert(replica.role !== 'leader', 'only followers and candidates have an election timer');
  // An election gets its full time once this replica's vote is on disk, however slow the disk is.
  if (replica.leader === NO_REPLICA && !replica.hardState.isDurable) return;
  if (replica.pausedTicks > 0) {
    replica.pausedTicks -= 1;
    return;
  }
  replica.electionTicks += 1;
  if (replica.isReluctant) return;
  if (replica.electionTicks >= timeoutOf(replica)) startElection(replica);
}

/**
 * Treats the minimum election timeout as over, because the leader seems to have crashed. This
 * replica then grants pre-votes, and the voters start elections one tick apart. The leader's next
 * message undoes this. Safety never depends on the timer.
 *
 * @param rotation selects the voter that goes first
 */
export function suspectLeader(replica: Replica, rotation: number): void {
  if (replica.role !== 'follower' || replica.leader === NO_REPLICA) return;
  replica.electionTicks = Math.max(replica.electionTicks, replica.electionTimeoutTicks);
  campaignWithin(replica, 1 + rankOf(replica, rotation));
}

/** Requests pre-votes. Does nothing on learners and replicas outside the group. */
export function startElection(replica: Replica): void {
  if (replica.role === 'leader' || !replica.mayCampaign) return;
  becomePreCandidate(replica);
  const { lastIndex, lastTerm } = replica.log;
  sendToVoters(replica, { kind: 'pre-vote', term: replica.term, lastIndex, lastTerm });
  recordPreVote(replica, replica.self, true);
}

/** Counts a candidate's own vote, once the vote is on disk. */
export function countOwnVote(replica: Replica): void {
  assert(replica.hardState.isDurable, 'a vote does not count until it is on disk');
  recordVote(replica, replica.self, true);
}

/**
 * Returns whether this replica has heard from a leader within the minimum election timeout. If so,
 * it rejects all candidates (thesis 4.2.3). A leader counts as active until it steps down (see
 * `heartbeat.ts`).
 */
export function hasActiveLeader(replica: Replica): boolean {
  if (replica.role === 'leader') return true;
  return replica.leader !== NO_REPLICA && replica.electionTicks < replica.electionTimeoutTicks;
}

/**
 * Replies to a pre-vote (thesis 9.6). A pre-vote isn't binding, so term and vote stay as they are.
 */
export function receivePreVote(replica: Replica, from: ReplicaId, message: PreVote): void {
  const isOpen = message.term >= replica.term && !hasActiveLeader(replica);
  const granted = isOpen && replica.log.isUpToDate(message.lastIndex, message.lastTerm);
  const term = termOf(Math.max(message.term, replica.term));
  replica.send(from, { kind: 'pre-vote-reply', term, granted });
  if (granted) giveWay(replica, from, message);
  else if (isOpen) overtake(replica);
}

/**
 * Avoids a split vote with a pre-candidate that can win. Of two pre-candidates, the one with the
 * longer log continues, or else the one with the lower id.
 */
function giveWay(replica: Replica, from: ReplicaId, { lastIndex, lastTerm }: PreVote): void {
  const { role, log, self } = replica;
  if (role === 'follower') {
    waitForRound(replica);
  } else if (role === 'pre-candidate') {
    const isTie = lastIndex === log.lastIndex && lastTerm === log.lastTerm;
    if (isTie && from > self) return;
    becomeFollower(replica, replica.term, NO_REPLICA);
  }
  // The candidate's request comes only after two writes: the one in flight, and its own vote.
  replica.pausedTicks = 2 * replica.writeTicks;
}

/** Starts an election soon, in place of a pre-candidate whose log is behind. */
function overtake(replica: Replica): void {
  const { role, electionTicks, electionTimeoutTicks } = replica;
  if (replica.isReluctant) return startElection(replica);
  // A replica that has voted only recently waits for the result.
  const hasWaited = role === 'follower' && electionTicks >= electionTimeoutTicks;
  if (hasWaited || role === 'pre-candidate') campaignWithin(replica, 1);
}

export function receivePreVoteReply(
  replica: Replica,
  from: ReplicaId,
  message: PreVoteReply,
): void {
  recordPreVote(replica, from, message.granted);
}

/**
 * Votes at most once per term, for the first eligible candidate (thesis 3.4). A learner votes too:
 * it may have been promoted without knowing it yet.
 */
export function receiveRequestVote(replica: Replica, from: ReplicaId, message: RequestVote): void {
  assert(message.term === replica.term, 'a candidate requests votes in the current term');
  const { votedFor } = replica.hardState;
  const isFree = votedFor === from || (votedFor === NO_REPLICA && replica.leader === NO_REPLICA);
  const granted = isFree && replica.log.isUpToDate(message.lastIndex, message.lastTerm);
  if (granted) {
    replica.hardState.voteFor(from);
    restartElectionTimer(replica);
  } else if (replica.role === 'candidate') {
    // The vote may be split. A voter that is down never replies, so neither candidate would lose.
    campaignWithin(replica, roundTicks + rankOf(replica, 0));
  }
  replica.send(from, { kind: 'request-vote-reply', term: replica.term, granted });
}

export function receiveRequestVoteReply(
  replica: Replica,
  from: ReplicaId,
  message: RequestVoteReply,
): void {
  assert(message.term === replica.term, 'a vote is for the current term');
  recordVote(replica, from, message.granted);
}

function recordPreVote(replica: Replica, voter: ReplicaId, granted: boolean): void {
  const result = replica.preVotes?.record(voter, granted);
  if (result === 'lost') becomeFollower(replica, replica.term, NO_REPLICA);
  else if (result === 'won') startCandidacy(replica, { transfer: false });
}

function recordVote(replica: Replica, voter: ReplicaId, granted: boolean): void {
  const result = replica.votes?.record(voter, granted);
  if (result === 'lost' && replica.role === 'candidate') {
    becomeFollower(replica, replica.term, NO_REPLICA);
  }
  // Until the candidate's own vote is on disk, the election isn't decided (thesis 3.8).
  if (result === 'won' && replica.hardState.isDurable) becomeLeader(replica);
}

/**
 * Requests votes in the next term. `transfer` marks an election that the leader asked for (thesis
 * 3.10).
 */
export function startCandidacy(replica: Replica, options: { readonly transfer: boolean }): void {
  becomeCandidate(replica);
  const { lastIndex, lastTerm } = replica.log;
  // `send` holds these messages until the new term and the candidate's own vote are on disk.
  sendToVoters(replica, {
    kind: 'request-vote',
    term: replica.term,
    lastIndex,
    lastTerm,
    transfer: options.transfer,
  });
}

function sendToVoters(replica: Replica, message: PreVote | RequestVote): void {
  for (const id of peersOf(replica.configuration, replica.self)) {
    if (isVoterIn(replica.configuration, id)) replica.send(id, message);
  }
}

// Transitions between the roles (thesis Figure 3.3). Each clears the state of the previous role.

const noPayload = Buffer.alloc(0);

/** Marks the no-op of a leader that may lack committed entries. 0.11.0 stores and ignores it. */
const electedByCopy = Buffer.of(1);

/**
 * Becomes a follower in `term`, which may be the current one. `leader` is `NO_REPLICA` if unknown.
 */
export function becomeFollower(replica: Replica, term: Term, leader: ReplicaId): void {
  assert(term >= replica.term, 'a replica never returns to an older term');
  // Seeing a newer term doesn't reset a follower's election timer (thesis 3.4). Otherwise a
  // candidate that can't win would keep delaying those that can.
  if (replica.role !== 'follower') resetElectionTimer(replica);
  else if (term > replica.term) waitForRound(replica);
  leaveRole(replica);
  if (term > replica.term) enterTerm(replica, term);
  replica.role = 'follower';
  replica.leader = leader;
}

/**
 * Finds out whether this replica could win an election, without disturbing the group (thesis 9.6).
 */
function becomePreCandidate(replica: Replica): void {
  assert(replica.role !== 'leader', 'a leader does not start an election');
  assert(replica.mayCampaign, 'only voters start elections');
  const { votes } = replica;
  leaveRole(replica);
  resetElectionTimer(replica);
  replica.role = 'pre-candidate';
  replica.leader = NO_REPLICA;
  replica.preVotes = new Votes(replica.configuration);
  // Voters with slow disks reply after the timeout. Their votes are still valid for this term.
  replica.votes = votes;
}

/**
 * Starts an election in the next term (thesis 3.4). The replica votes for itself here, but that
 * vote doesn't count until it is on disk. Otherwise the replica could crash and vote for another
 * candidate.
 */
function becomeCandidate(replica: Replica): void {
  assert(replica.role !== 'leader', 'a leader does not start an election');
  assert(replica.mayCampaign, 'only voters start elections');
  leaveRole(replica);
  resetElectionTimer(replica);
  enterTerm(replica, termOf(Math.max(replica.term + 1, replica.candidacyTermMin)));
  replica.hardState.voteFor(replica.self);
  replica.role = 'candidate';
  replica.leader = NO_REPLICA;
  replica.votes = new Votes(replica.configuration);
}

/**
 * Becomes leader. Its first entry is a no-op, because only an entry of its own term lets a leader
 * commit earlier entries (thesis 3.6.2) and learn which entries are committed (6.4).
 */
function becomeLeader(replica: Replica): void {
  assert(replica.hardState.votedFor === replica.self, 'only a candidate becomes leader');
  assert(replica.hardState.isDurable, 'a new leader has its own vote on disk');
  assert(
    replica.installation === undefined,
    'a replica does not lead while it installs a snapshot',
  );
  leaveRole(replica);
  resetElectionTimer(replica);
  replica.role = 'leader';
  replica.leader = replica.self;
  const noopIndex = replica.nextIndex;
  const reads = new ReadRounds(replica.nextReadId);
  replica.leadership = {
    noopIndex,
    announcedIndex: noopIndex,
    peers: trackMembers(replica, noPeers, noopIndex),
    reads,
    ticksSinceHeartbeat: 0,
    isSendDue: true,
    isBatching: false,
    matchCount: 0,
    earlyIndex: indexOf(0),
    writtenIndex: indexOf(0),
    isWrittenDue: false,
    transfer: undefined,
    checksSinceChange: 0,
  };
  replica.append({
    index: noopIndex,
    term: replica.term,
    timeMs: replica.clampTime(replica.timeMs),
    kind: 'noop',
    payload: replica.isCopy || replica.copyVoteTerm === replica.term ? electedByCopy : noPayload,
  });
}

/** Resets the election timer and randomizes the timeout. */
export function resetElectionTimer(replica: Replica): void {
  const { electionTimeoutTicks: base, prng } = replica;
  restartElectionTimer(replica);
  // Between one and two times the minimum, exclusive. Voters reject candidates for `base` ticks
  // after their last contact with the leader. If all candidates retried after exactly `base` ticks,
  // they could be rejected forever.
  replica.randomizedElectionTicks = base + 1 + prng.below(base - 1);
}

/** Restarts the election timer with its random timeout. */
export function restartElectionTimer(replica: Replica): void {
  replica.electionTicks = 0;
  replica.adjustedElectionTicks = undefined;
}

/** The ticks that a round of votes usually takes at most. */
const roundTicks = 2;

/**
 * Returns the value of `electionTicks` that starts an election. A silent leader must be replaced
 * within twice the minimum timeout, so its followers leave time for the election itself.
 */
function timeoutOf(replica: Replica): number {
  const { adjustedElectionTicks, randomizedElectionTicks, electionTimeoutTicks } = replica;
  if (adjustedElectionTicks !== undefined) return adjustedElectionTicks;
  if (replica.leader === NO_REPLICA) return randomizedElectionTicks;
  return Math.min(randomizedElectionTicks, Math.ceil(1.6 * electionTimeoutTicks));
}

/** Leaves time for the election of another candidate. */
function waitForRound(replica: Replica): void {
  replica.adjustedElectionTicks = Math.max(timeoutOf(replica), replica.electionTicks + roundTicks);
}

function campaignWithin(replica: Replica, ticks: number): void {
  replica.adjustedElectionTicks = Math.min(timeoutOf(replica), replica.electionTicks + ticks);
}

/** Returns this replica's position among the voters other than the leader, starting at 0. */
function rankOf({ configuration, leader, self }: Replica, rotation: number): number {
  const others = configuration.voters.filter((id) => id !== leader && id !== self);
  const position = others.filter((id) => id < self).length;
  return (position + rotation) % (others.length + 1);
}

function enterTerm(replica: Replica, term: Term): void {
  replica.hardState.enterTerm(term);
  // Held messages belong to an older term, so their receivers would ignore them.
  replica.heldMessages.clear();
  assert(replica.following === undefined, 'a replication session ends with its term');
}

function leaveRole(replica: Replica): void {
  const { leadership } = replica;
  if (leadership !== undefined) {
    replica.nextReadId = leadership.reads.nextId;
    leadership.reads.abandon((id) => replica.lostReads.add(id));
  }
  replica.snapshotRequests.clear();
  replica.leadership = undefined;
  replica.votes = undefined;
  replica.preVotes = undefined;
  replica.following = undefined;
}

type ElectionResult = 'won' | 'lost' | 'open';

/** The votes of one election (thesis 3.4). Only a voter's first reply counts. */
export class Votes {
  readonly #configuration: Configuration;
  readonly #replies = new Map<ReplicaId, boolean>();

  constructor(configuration: Configuration) {
    this.#configuration = configuration;
  }

  /** Records a reply and returns the result. Replies from non-voters don't affect it. */
  record(voter: ReplicaId, granted: boolean): ElectionResult {
    if (!this.#replies.has(voter)) this.#replies.set(voter, granted);
    return this.result;
  }

  /** A joint configuration requires both majorities (thesis 4.3). */
  get result(): ElectionResult {
    const { voters, outgoing } = this.#configuration;
    const result = this.#resultAmong(voters);
    if (outgoing.length === 0) return result;
    const oldResult = this.#resultAmong(outgoing);
    if (result === 'lost' || oldResult === 'lost') return 'lost';
    return result === 'won' ? oldResult : result;
  }

  #resultAmong(voters: readonly ReplicaId[]): ElectionResult {
    const needed = majorityOf(voters.length);
    let granted = 0;
    let refused = 0;
    for (const voter of voters) {
      const reply = this.#replies.get(voter);
      if (reply === true) granted += 1;
      if (reply === false) refused += 1;
    }
    assert(granted + refused <= voters.length, 'each voter counts once');
    if (granted >= needed) return 'won';
    return refused > voters.length - needed ? 'lost' : 'open';
  }
}
