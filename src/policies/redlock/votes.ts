import { assert } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';

/*
 * A Redlock library takes each node for a server of its own, and doesn't wait for slow nodes. So an
 * old release, or an old and shorter time to live, can arrive while the client relies on its lock.
 *
 * The rule: each node has the level that the owner last asked for through it. A stronger request
 * always applies. A weaker one leaves the lease at what a majority of the used nodes still asks
 * for, but only if the owner has acquired through two nodes, because no list has a smaller quorum.
 *
 * design/votes.md has the argument, and `test/policies/redlock/vote-model.ts` explores this file.
 */

/**
 * The strength of a hold. The first number is the log time at which the server ends it; `levels.ts`
 * defines the others. A greater number is stronger, and a missing one is the weakest.
 */
export type Level = readonly number[];

export const NO_HOLD: Level = [];

/** The state of a node that the owner has used. */
export interface RedlockVote {
  readonly nodeId: number;
  readonly level: Level;
  /** Whether its last request since the latest lease began was a release. */
  readonly hasReleased: boolean;
}

/** The state of one key and one owner. */
export interface RedlockVotes {
  readonly nodes: readonly RedlockVote[];
  /** The level of the owner's lease when the votes were last counted. */
  readonly lease: Level;
  /** Whether two nodes had a vote for the latest lease, so that a list may have a quorum. */
  readonly isList: boolean;
  /** Whether the latest lease has ended because the owner released it. */
  readonly isReleased: boolean;
  /** Until this log time, a list may not know that its lease has ended; see `mustHaveVote`. */
  readonly unawareUntilMs: number;
}

export const NO_VOTES: RedlockVotes = {
  nodes: [],
  lease: NO_HOLD,
  isList: false,
  isReleased: false,
  unawareUntilMs: 0,
};

/** The node through which a request has come, and the log time. */
export interface Arrival {
  readonly nodeId: number;
  readonly nowMs: number;
}

export interface Wish {
  /** The level that the request would leave on a single server. */
  readonly level: Level;
  /** Whether the request would also succeed on a free key. */
  readonly isAcquisition: boolean;
  /** Whether a single server would refuse it, because the owner already holds the key. */
  readonly onlyAddsVote: boolean;
  /** Whether the request applies whatever other nodes ask for. */
  readonly isFinal: boolean;
}

/** Returns the votes of an owner that has used only one node. `NO_HOLD` follows its release. */
export function firstVote(nodeId: number, level: Level): RedlockVotes {
  const isReleased = !isHold(level);
  const nodes = [{ nodeId, level, hasReleased: isReleased }];
  return { ...NO_VOTES, nodes, lease: level, isReleased };
}

/** Applies the rule to a request. The lease must then get the level `lease` of the result. */
export function cast(votes: RedlockVotes, arrival: Arrival, wish: Wish): RedlockVotes {
  const own = { nodeId: arrival.nodeId, level: wish.level, hasReleased: !isHold(wish.level) };
  const result = isHold(votes.lease)
    ? castOnLease(votes, arrival, wish, own)
    : castWithoutLease(votes, arrival, own);
  assertRule(votes.lease, result, arrival, wish);
  return result;
}

/**
 * Updates the votes for what has happened to the lease since they were counted: an expiry, or a
 * command that names no owner. That acts on all nodes, so only the levels above the lease remain.
 */
export function followLease(votes: RedlockVotes, lease: Level, nowMs: number): RedlockVotes {
  if (isSameLevel(votes.lease, lease)) return votes;
  if (!isHold(lease)) {
    const nodes = mapHolds(votes.nodes, (level) => (exceeds(level, votes.lease) ? level : NO_HOLD));
    return afterLease({ ...votes, nodes }, nowMs, false);
  }
  const nodes = mapHolds(votes.nodes, (level) =>
    combine([level, votes.lease, lease], (asked, before, after) => {
      if (before === after) return asked;
      return asked > before ? Math.max(asked, after) : after;
    }),
  );
  return { ...votes, nodes, lease };
}

/**
 * Counts a request that has found the lease and left it alone. A script may skip an extension
 * because another node has already made it, and its client counts that reply all the same.
 */
export function confirm(votes: RedlockVotes, { nodeId }: Arrival): RedlockVotes {
  const level = findVote(votes, nodeId)?.level;
  const isKnown = level !== undefined && !(isHold(level) && exceeds(votes.lease, level));
  if (!votes.isList || isKnown) return votes;
  const own = { nodeId, level: strongerOf(level ?? NO_HOLD, votes.lease), hasReleased: false };
  return { ...votes, nodes: withVote(votes.nodes, own) };
}

/** Returns whether a separate server at this node would still have the owner's key. */
export function hasVote(votes: RedlockVotes, { nodeId, nowMs }: Arrival): boolean {
  return isLive(findVote(votes, nodeId)?.level ?? NO_HOLD, nowMs);
}

/** Returns whether a release through this node succeeds, although the lease has ended. */
export function awaitsRelease(votes: RedlockVotes, arrival: Arrival): boolean {
  if (votes.isReleased) return !hasReleasedThrough(votes, arrival);
  // Node 3 has missed an extension, so the release through node 1 has left only node 3's expiry.
  // That has passed, and the list still needs the reply of node 2. Without an earlier release, the
  // owner may have one address, and must learn that its lease has expired.
  return releaseCountOf(votes) > 0 && hasVote(votes, arrival);
}

/**
 * Returns whether an acquisition may be older than the release with which a list has finished. Only
 * the requests through one node arrive in order. A client with one address releases only once.
 */
export function mayBeOutdated(votes: RedlockVotes, arrival: Arrival): boolean {
  if (!votes.isList || isHold(votes.lease)) return false;
  return releaseCountOf(votes) > 1 && !hasReleasedThrough(votes, arrival);
}

/**
 * Returns whether an extension needs a vote on its node, as on a separate server. The lease may
 * come from an outdated acquisition, and extending it would hide that the owner had lost the lock.
 */
export function mustHaveVote({ unawareUntilMs }: RedlockVotes, { nowMs }: Arrival): boolean {
  return nowMs < unawareUntilMs;
}

export function isHold(level: Level): boolean {
  return level.length > 0;
}

/** Returns whether a level is stronger than another in any respect. */
export function exceeds(level: Level, other: Level): boolean {
  return level.some((value, at) => value > (other[at] ?? -Infinity));
}

export function isSameLevel(level: Level, other: Level): boolean {
  for (let at = 0; at < Math.max(level.length, other.length); at += 1) {
    if ((level[at] ?? -Infinity) !== (other[at] ?? -Infinity)) return false;
  }
  return true;
}

/** Counts a release that follows the end of the lease, or an acquisition that begins one. */
function castWithoutLease(votes: RedlockVotes, arrival: Arrival, own: RedlockVote): RedlockVotes {
  if (own.hasReleased) return { ...votes, nodes: withVote(votes.nodes, own) };
  // The other nodes keep their levels, because the client may count those replies for its quorum.
  const others = votes.nodes.map((vote) => ({ ...vote, hasReleased: false }));
  const isList = hasOtherVote(votes, arrival);
  return { ...votes, nodes: withVote(others, own), lease: own.level, isList, isReleased: false };
}

/** Counts a request of an owner that holds the lock. */
function castOnLease(
  votes: RedlockVotes,
  arrival: Arrival,
  wish: Wish,
  own: RedlockVote,
): RedlockVotes {
  const { nowMs } = arrival;
  const isRelease = own.hasReleased;
  const isList = votes.isList || (wish.isAcquisition && hasOtherVote(votes, arrival));
  // A client with one address may extend through any node, and must not look like a list then.
  const isCounted = isList || isRelease || wish.isAcquisition || hasVote(votes, arrival);
  const nodes = isCounted
    ? withVote(votes.nodes, own)
    : mapHolds(votes.nodes, (level) => strongerOf(level, wish.level));
  const kept = isList && !wish.isFinal ? majorityOf(nodes, nowMs) : NO_HOLD;
  const lease = combine([votes.lease, wish.level, kept], (current, asked, agreed) => {
    // SETNX leaves the expiry to a later command, which may already have run.
    if (asked === Infinity && wish.isAcquisition && isList) return Math.max(current, agreed);
    return Math.max(asked, wish.onlyAddsVote ? current : Math.min(current, agreed));
  });
  const counted = { ...votes, nodes, isList };
  if (isRelease && !isHold(kept)) return afterLease(counted, nowMs, true);
  return { ...counted, lease };
}

/** Checks the rule for the time at which the lease ends. It doesn't rely on `majorityOf`. */
function assertRule(before: Level, after: RedlockVotes, { nowMs }: Arrival, wish: Wish): void {
  const beforeMs = before[0] ?? -Infinity;
  const askedMs = wish.level[0] ?? -Infinity;
  const endMs = after.lease[0] ?? -Infinity;
  assert(endMs <= Math.max(beforeMs, askedMs), 'no request prolongs a lease beyond its wish');
  // SETNX asks for an endless lease only until its client sets the expiry.
  assert(endMs >= askedMs || askedMs === Infinity, 'a stronger request always applies');
  if (endMs >= beforeMs || !after.isList || wish.isFinal) return;
  let objectionCount = 0;
  for (const { level } of after.nodes) {
    const voteMs = level[0] ?? -Infinity;
    if (voteMs >= nowMs && voteMs > endMs) objectionCount += 1;
  }
  assert(2 * objectionCount <= after.nodes.length, 'a lease never ends before a majority agrees');
}

function afterLease(votes: RedlockVotes, nowMs: number, isReleased: boolean): RedlockVotes {
  const unawareUntilMs = votes.isList ? nowMs + limits.votesMsMin : votes.unawareUntilMs;
  return { ...votes, lease: NO_HOLD, isReleased, unawareUntilMs };
}

/**
 * Returns what a majority of the used nodes asks for. These are part of the owner's list, so a
 * quorum of the list is a majority of them.
 */
function majorityOf(nodes: readonly RedlockVote[], nowMs: number): Level {
  const live: Level[] = [];
  for (const { level } of nodes) if (isLive(level, nowMs)) live.push(level);
  const rank = nodes.length >> 1;
  if (live.length <= rank) return NO_HOLD;
  return combine(live, (...values) => valueAtRank(values, rank));
}

/** Returns the highest value that more than `rank` values reach. `sort` allocates far more. */
function valueAtRank(values: readonly number[], rank: number): number {
  let found = -Infinity;
  for (const value of values) {
    if (value <= found) continue;
    let count = 0;
    for (const other of values) if (other >= value) count += 1;
    if (count > rank) found = value;
  }
  return found;
}

function hasOtherVote({ nodes }: RedlockVotes, { nodeId, nowMs }: Arrival): boolean {
  return nodes.some((vote) => vote.nodeId !== nodeId && isLive(vote.level, nowMs));
}

function hasReleasedThrough(votes: RedlockVotes, { nodeId }: Arrival): boolean {
  return findVote(votes, nodeId)?.hasReleased === true;
}

function releaseCountOf({ nodes }: RedlockVotes): number {
  return nodes.filter(({ hasReleased }) => hasReleased).length;
}

function isLive(level: Level, nowMs: number): boolean {
  return (level[0] ?? -Infinity) >= nowMs;
}

function findVote({ nodes }: RedlockVotes, nodeId: number): RedlockVote | undefined {
  return nodes.find((vote) => vote.nodeId === nodeId);
}

function withVote(nodes: readonly RedlockVote[], own: RedlockVote): readonly RedlockVote[] {
  return [...nodes.filter(({ nodeId }) => nodeId !== own.nodeId), own];
}

function mapHolds(
  nodes: readonly RedlockVote[],
  change: (level: Level) => Level,
): readonly RedlockVote[] {
  return nodes.map((vote) => (isHold(vote.level) ? { ...vote, level: change(vote.level) } : vote));
}

function strongerOf(level: Level, other: Level): Level {
  return combine([level, other], Math.max);
}

/** Applies a function to the numbers that the levels have at each position. */
function combine(levels: readonly Level[], merge: (...values: number[]) => number): Level {
  const merged: number[] = [];
  let length = 0;
  for (const level of levels) length = Math.max(length, level.length);
  for (let at = 0; at < length; at += 1) {
    merged.push(merge(...levels.map((level) => level[at] ?? -Infinity)));
  }
  return merged;
}
