import { stepsPerKey } from '../../base/meter.ts';
import { nodeOfGrant } from '../../keyspace/grant.ts';
import type { Lease } from '../../keyspace/lease.ts';
import { findStakeAfter, isHeldBy, levelOf } from './levels.ts';
import { ownerHolds, startsVotes, type UsedKey, type VoteMask } from './vote-mask.ts';
import { findTally, type Tally } from './vote-record.ts';
import {
  cast,
  confirm,
  isHold,
  isSameLevel,
  type Level,
  NO_HOLD,
  NO_VOTES,
  type RedlockVotes,
  type Wish,
} from './votes.ts';

/*
 * Works out what one run of a request means for the votes of its owners. It stores nothing.
 *
 * A Redlock library takes each node for a separate server, and sends each request through all of
 * them. Suppose that worker A gives up an attempt, and then gets the lock through nodes 1 and 2
 * with the same owner. The release of its first attempt now arrives through the slow node 3. If
 * that ended the lease, worker B could take the lock while A works. So the nodes vote on it.
 *
 *   list       a client that has acquired through two or more nodes, like A
 *   one-hold   a library that uses each owner for only one hold, such as node-redlock 5
 *   grant      the part of a lease that records which client acquired it, and through which node
 *   level      how strongly an owner holds a key: its expiry, and in a sorted set also its scores.
 *              A release asks for the level `NO_HOLD`.
 *   vote       the level that the owner last asked for through one node, until it expires
 *   stake      the part of a key that belongs to one owner: a string's value, or members of a set
 *   tally      a stake with its votes
 *   wish       what one request asks for. `cast` in `votes.ts` turns it into the new votes.
 *   copy       a key whose changes the run doesn't really make; see `vote-mask.ts`
 *   disputed   a key is disputed if a separate server at this node would disagree that the owner
 *              holds it. The request may then run again, on a copy that looks like that server's.
 */

/** The result of a run for one key and one owner. */
export interface Outcome {
  readonly used: UsedKey;
  /** What the run has made of the key. */
  readonly after: Lease | undefined;
  /** The owner's level in `after`. It is also `NO_HOLD` if the run has asked for nothing. */
  readonly asked: Level;
  /** The votes before the run. */
  readonly earlier: Tally;
  /** The votes after the run. The real lease has to get the level `tally.votes.lease`. */
  readonly tally: Tally;
  /** Whether the run has stored something that no level describes, such as another owner. */
  readonly isReplaced: boolean;
}

/**
 * Returns an outcome for each key and owner whose votes the finished run concerns.
 *
 * @param acquiresFreeKey whether an earlier run of the request has acquired a disputed key that
 *   appeared free, so that the request is no mere extension
 */
export function findOutcomes(mask: VoteMask, acquiresFreeKey: boolean): readonly Outcome[] {
  const outcomes: Outcome[] = [];
  for (const used of mask.usedKeys) {
    const outcome = findOutcome(mask, used, acquiresFreeKey);
    if (outcome !== undefined) outcomes.push(outcome);
    if (used.isWritten && used.real?.type === 'zset') addOtherMembers(mask, used, outcomes);
  }
  return outcomes;
}

/** Returns undefined if the key has no votes to count, so that the run stands as it is. */
function findOutcome(mask: VoteMask, used: UsedKey, acquiresFreeKey: boolean): Outcome | undefined {
  if (used.tally === undefined) {
    // A stranger: worker B's SET NX is refused, because worker A holds the lock.
    if (!used.isWritten) return undefined;
    // One address: redis-py extends or releases through the node of its acquisition. Without a
    // tally, only a new owner starts votes, and every owner of this request already held the key.
    if (mask.request.owners.every((owner) => isHeldBy(used.real, owner))) return undefined;
  }
  const after = mask.leaseAfterRun(used);
  const earlier = findEarlier(mask, used, after);
  // No votes to count: the key has none, or redis-py's SET NX has stored the first in its grant.
  if (earlier === undefined) return undefined;
  // A wish: the run has acquired, extended, shortened or released the owner's hold.
  if (used.isWritten && involvesOwner(used, after, earlier)) {
    return outcomeOfWish(mask, used, after, earlier, acquiresFreeKey);
  }
  const unchanged = { used, after, asked: NO_HOLD, earlier, tally: earlier, isReplaced: false };
  // A confirmation: a script finds the owner's real lease, and skips an extension that another
  // node has already made. Its client counts that reply for its quorum, so this node gets a vote.
  if (ownerHolds(used) && !used.isCopy) {
    const votes = confirm(earlier.votes, mask.arrival);
    return { ...unchanged, tally: { ...earlier, votes } };
  }
  // A miss: Redsync's extension finds that its lease has expired, or that B has the key. The votes
  // stay, but the ballot needs the outcome to see whether the key is disputed.
  return unchanged;
}

/** Returns the votes from before the run. They are empty for an owner that is new to the key. */
function findEarlier(mask: VoteMask, used: UsedKey, after: Lease | undefined): Tally | undefined {
  const { db, key, real, tally } = used;
  const { request } = mask;
  if (after === undefined) return tally;
  // The holder's votes come first, even if it passes the lock on with `SET key B IFEQ A`.
  if (ownerHolds(used)) return tally;
  // Other arguments may look like owners, so the new owner is the one that the run has stored.
  const owner = request.owners.findLast((each) => isHeldBy(after, each) && !isHeldBy(real, each));
  if (owner === undefined) return tally;
  // An owner that returns keeps its votes: node-redlock 4 uses one owner for all its attempts.
  if (owner === tally?.owner) return tally;
  if (!needsTally(mask, used, after)) return undefined;
  return { db, key, owner, markers: undefined, votes: NO_VOTES, isStored: false, outvotedMs: 0 };
}

/** Returns whether the first acquisition of an owner has to be counted. */
function needsTally({ request }: VoteMask, { key }: UsedKey, after: Lease): boolean {
  // Redsync's SET NX has stored its vote in the lease's grant.
  if (after.type === 'string' && nodeOfGrant(after) !== 0) return false;
  // Symfony's owner is a member of a sorted set, and has no grant of its own.
  return startsVotes(request, key);
}

/** Returns whether the owner was in the key before the run or after it. */
function involvesOwner({ shown }: UsedKey, after: Lease | undefined, { owner }: Tally): boolean {
  return isHeldBy(shown, owner) || isHeldBy(after, owner);
}

/** Reads the owner's wish from the change of the key, and casts it as this node's vote. */
function outcomeOfWish(
  mask: VoteMask,
  used: UsedKey,
  after: Lease | undefined,
  earlier: Tally,
  acquiresFreeKey: boolean,
): Outcome {
  const { context, library, values, owners } = mask.request;
  const { db, key, owner, isStored } = earlier;
  const stake = findStakeAfter(
    earlier,
    { before: used.shown, after, values, owners },
    context.meter,
  );
  const asked = levelOf(after, stake ?? earlier);
  const isRelease = !isHold(asked);

  // An acquisition: Redsync's SET NX adds the owner. Symfony's script also succeeds if the owner
  // is there already, and differs from an extension only in that it takes a free key too.
  const isAcquisition = !isRelease && (acquiresFreeKey || !isHeldBy(used.shown, owner));
  // A further vote: Redsync's SET NX through a second node, which succeeds only on a copy. It
  // mustn't shorten the lease, which the client may have extended since it sent that request.
  const onlyAddsVote = mask.appearsFree(used);
  // A replacement: `SET key B IFEQ A` stores another owner, and no majority can bring A back.
  const isReplaced = stake === undefined;
  // A last release: node-redlock 5 and redlock-rb never use an owner again, so it can't be too old.
  const isLastRelease = isRelease && (library === 'one-hold' || library === 'last-release');

  const wish = { level: asked, isAcquisition, onlyAddsVote, isFinal: isReplaced || isLastRelease };
  const votes = cast(earlier.votes, mask.arrival, wish);
  const outvotedMs = outvotedMsOf(wish, earlier, votes, mask.arrival.nowMs);
  const { markers } = stake ?? earlier;
  const tally = { db, key, owner, markers, votes, isStored, outvotedMs };
  return { used, after, asked, earlier, tally, isReplaced };
}

/**
 * Returns the log time from which the lease may outlast its owner's wish, or 0. If no further
 * request of the owner follows, the doctor reports `outvoted-release`.
 */
function outvotedMsOf(wish: Wish, earlier: Tally, votes: RedlockVotes, nowMs: number): number {
  if (wish.isAcquisition) {
    // A list has released the lock, so this may be an old acquisition that no release will follow.
    // If the list really acquires again, its request through the next node clears this.
    const followsRelease = earlier.votes.isList && earlier.votes.isReleased;
    return followsRelease ? nowMs : 0;
  }
  // The majority keeps the lease for longer than this release or shorter expiry asks.
  const [askedMs = 0] = wish.level;
  const [keptMs = 0] = votes.lease;
  return askedMs < keptMs ? Math.max(askedMs, nowMs) : 0;
}

/**
 * Adds an outcome for each further member of a sorted set that the request names and has changed.
 * `ZREM key A B` is a release for both A and B, and each of them has its own votes.
 */
function addOtherMembers(mask: VoteMask, used: UsedKey, outcomes: Outcome[]): void {
  const { context, values } = mask.request;
  const { keyspace, meter } = context;
  const { db, key, real, shown } = used;
  const after = mask.leaseAfterRun(used);
  meter.step(values.length);
  for (const owner of new Set(values)) {
    // The request's own owner has its outcome already, and a second one would replace its vote.
    if (owner === used.tally?.owner) continue;
    // A script passes the lock from A to B. That applies at once, whatever votes B once had.
    if (!isHeldBy(shown, owner)) continue;
    const tally = findTally(keyspace, { db, key, owner }, real);
    // A member that a plain ZADD has added has no votes.
    if (tally === undefined) continue;
    // A script names B but changes only A. That mustn't give B a vote through this node.
    if (isSameLevel(levelOf(shown, tally), levelOf(after, tally))) continue;
    meter.step(stepsPerKey);
    const outcome = findOutcome(mask, { ...used, tally, isDisputed: false }, false);
    if (outcome !== undefined) outcomes.push(outcome);
  }
}
