import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { collectionOf } from './collections/packed.ts';
import type { CommittedState } from './committed-state.ts';
import { type Lease, NEVER } from './lease.ts';

/*
 * A Redlock library takes each node for a server of its own. It acquires a lock through all of
 * them, and releases it through all of them after each failed attempt. So one release, which may be
 * old, must not end the lease. The nodes through which a unique owner has acquired a key are its
 * votes, and the lease ends when a release leaves it without a majority. design/votes.md has the
 * argument.
 *
 * The votes of each key and owner are a record in the hidden database, so they are replicated like
 * a lease, and can outlive one:
 *
 *   name    votes <owner, with % and : escaped>:<key>
 *   value   <held> <withdrawn> <kept> <keptUntilMs> <1 if isReleased, or 0>
 */

export interface Votes {
  /** The nodes through which the owner has acquired the key, and not released it since. */
  readonly held: readonly number[];
  /** The other nodes that the owner has used for the key. */
  readonly withdrawn: readonly number[];
  /** The part of `held` that has outlived a released lease. The rest ends with its lease. */
  readonly kept: readonly number[];
  /** The log time at which that lease would have expired. */
  readonly keptUntilMs: number;
  /** Whether the owner's last lease ended because the owner released it. */
  readonly isReleased: boolean;
}

export const NO_VOTES: Votes = {
  held: [],
  withdrawn: [],
  kept: [],
  keptUntilMs: 0,
  isReleased: false,
};

/** Identifies a record. `db` is a database for SELECT. */
export interface Claim extends Pick<Lease, 'db' | 'key'> {
  readonly owner: ByteString;
}

/** Returns whether a value can be a unique owner. A number is often the time, which isn't. */
export function mayBeUnique(value: ByteString): boolean {
  const { length } = value;
  if (length < limits.uniqueOwnerBytesMin || length > limits.uniqueOwnerBytesMax) return false;
  return !/^[0-9.]{1,20}$/.test(value);
}

/** Returns whether the owner is the value of the key, or a member of its sorted set. */
export function isHeldBy(lease: Lease | undefined, owner: ByteString): boolean {
  if (lease?.type === 'zset') return collectionOf(lease).find(owner) !== undefined;
  return lease?.type === 'string' && lease.value === owner;
}

/** Returns the votes with which a new lease starts, before the vote that creates it. */
export function votesOfNewLease(votes: Votes, nowMs: number): Votes {
  const kept = nowMs <= votes.keptUntilMs ? votes.kept : [];
  const withdrawn = usedNodesOf(votes).filter((nodeId) => !kept.includes(nodeId));
  return { ...votes, held: kept, withdrawn, kept, isReleased: false };
}

export function withVote(votes: Votes, nodeId: number): Votes {
  if (votes.held.includes(nodeId)) return votes;
  return { ...votes, held: [...votes.held, nodeId], withdrawn: without(votes.withdrawn, nodeId) };
}

export function withoutVote(votes: Votes, nodeId: number): Votes {
  const withdrawn = [...without(votes.withdrawn, nodeId), nodeId];
  return {
    ...votes,
    held: without(votes.held, nodeId),
    withdrawn,
    kept: without(votes.kept, nodeId),
  };
}

/** Returns the votes after a release has ended the lease. */
export function votesAfterLease(votes: Votes, { serverExpiresAtMs }: Lease, nowMs: number): Votes {
  const endMs = serverExpiresAtMs === NEVER ? nowMs + limits.votesMsMin : serverExpiresAtMs;
  const keptUntilMs = Math.max(votes.keptUntilMs, endMs);
  return { ...votes, kept: votes.held, keptUntilMs, isReleased: true };
}

/**
 * Returns whether the owner may have a quorum. Its list contains the nodes that it has used, so its
 * quorum is a majority of at least those.
 */
export function hasMajority({ held, withdrawn }: Votes): boolean {
  return held.length > withdrawn.length;
}

/**
 * Returns whether the owner has lost its vote on this node and on most others. A lease that it
 * still has comes from a late acquisition, and extending it would hide that loss.
 */
export function isOutvoted({ held, withdrawn }: Votes, nodeId: number): boolean {
  return withdrawn.includes(nodeId) && withdrawn.length > held.length;
}

export function usedNodesOf({ held, withdrawn }: Votes): readonly number[] {
  return [...held, ...withdrawn];
}

/**
 * Returns the log time at which a record is due. It is then renewed if the owner holds the lock, so
 * a lease can be extended, replaced or deleted without a change of its record.
 *
 * @param ageMs how long the owner has held the lock; renewals become rarer with it
 */
export function dueMsOf(votes: Votes, nowMs: number, ageMs = 0): number {
  const keptUntilMs = votes.kept.length > 0 ? votes.keptUntilMs : NEVER;
  return Math.max(keptUntilMs, nowMs + Math.max(limits.votesMsMin, ageMs));
}

const namePrefix = 'votes ';

export function recordNameOf({ key, owner }: Omit<Claim, 'db'>): ByteString {
  return `${namePrefix}${owner.replace(/[%:]/g, encodeURIComponent)}:${key}`;
}

export function claimOfRecord(committed: CommittedState, { db, key: name }: Lease): Claim {
  const end = name.indexOf(':');
  const owner = name.slice(namePrefix.length, end).replace(/%../g, decodeURIComponent);
  return { db: db - committed.databaseCount, key: name.slice(end + 1), owner };
}

export function isVoteRecord(committed: CommittedState, at: Pick<Lease, 'db' | 'key'>): boolean {
  return committed.isHidden(at.db) && at.key.startsWith(namePrefix);
}

export function encodeVotes({ held, withdrawn, kept, keptUntilMs, isReleased }: Votes): ByteString {
  return `${held.join()} ${withdrawn.join()} ${kept.join()} ${keptUntilMs} ${isReleased ? 1 : 0}`;
}

export function decodeVotes(value: ByteString): Votes {
  const [held = '', withdrawn = '', kept = '', keptUntilMs, isReleased] = value.split(' ');
  return {
    held: decodeNodes(held),
    withdrawn: decodeNodes(withdrawn),
    kept: decodeNodes(kept),
    keptUntilMs: Number(keptUntilMs),
    isReleased: isReleased === '1',
  };
}

function decodeNodes(text: ByteString): readonly number[] {
  return text === '' ? [] : text.split(',').map(Number);
}

function without(nodeIds: readonly number[], nodeId: number): readonly number[] {
  return nodeIds.filter((each) => each !== nodeId);
}
