import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { type Meter, stepsPerKey } from '../../base/meter.ts';
import { votesVersion } from '../../base/versions.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import { type Effect, isKeyEffect, keyOf } from '../../keyspace/effect.ts';
import type { Savepoint } from '../../keyspace/effect-recorder.ts';
import type { KeyMask, Keyspace } from '../../keyspace/keyspace.ts';
import { type Lease, leaseOf, tokenOf } from '../../keyspace/lease.ts';
import {
  type Claim,
  hasMajority,
  isHeldBy,
  isOutvoted,
  isVoteRecord,
  mayBeUnique,
  NO_VOTES,
  usedNodesOf,
  type Votes,
  votesAfterLease,
  votesOfNewLease,
  withoutVote,
  withVote,
} from '../../keyspace/votes.ts';
import type { Reply } from '../../resp/reply.ts';
import { type KeyCommand, keysOf } from '../command.ts';
import type { KeyContext } from '../context.ts';

/*
 * Applies the rule of `keyspace/votes.ts` to commands and scripts that name a unique owner.
 *
 * Each library has its own scripts and replies, so a request is judged by its effects. To get the
 * right reply, it runs against the key as a separate server at its node would show it:
 *
 *   the owner holds the key, but not through this node     the key appears free
 *   the owner has released it, but not through this node   the key appears held
 *
 * If the request then acquires the key that appears free, or releases the one that appears held, it
 * counts. Otherwise it is rolled back, and runs again on the real key.
 *
 * Symfony keeps its owner in a sorted set. Its scripts accept their own owner and ignore the reply
 * to a release, so they run on the real key, and a release that comes too early is rolled back.
 */

/** A command or script that may acquire, extend or release locks. */
export interface LockRequest {
  /** The keys that it declares. */
  readonly keys: readonly ByteString[];
  /** The arguments that may contain the owner. */
  readonly values: readonly ByteString[];
  /** Whether its owner is known to be unique, whatever `unique-owners` says. */
  readonly hasUniqueOwner?: boolean;
}

/**
 * Returns the command with the rule applied to it.
 *
 * @param conditions the options that make it a lock command, if it needs one
 */
export function countingVotes(command: KeyCommand, conditions?: readonly string[]): KeyCommand {
  const { execute } = command;
  return {
    ...command,
    execute(context, args) {
      if (!mayCountVotes(context)) return execute(context, args);
      const isCondition = (arg: ByteString): boolean =>
        conditions?.some((word) => arg.length === word.length && asciiUpper(arg) === word) ?? true;
      if (!args.some(isCondition)) return execute(context, args);
      const request = { keys: keysOf(command, args) ?? [], values: args.slice(2) };
      return runCountingVotes(context, request, () => execute(context, args));
    },
  };
}

/** Returns false if the rule applies to no key, unless the request `hasUniqueOwner`. */
export function mayCountVotes({ nodeId, server, keyspace, db }: KeyContext): boolean {
  if (!nodeId) return false;
  return server.uniqueOwners !== undefined || keyspace.mayHaveVotes(db);
}

/** @param run runs the request; it may be called up to three times */
export function runCountingVotes(
  context: KeyContext,
  request: LockRequest,
  run: () => Reply,
): Reply {
  const { keyspace, nodeId } = context;
  const owners = request.values.slice(-limits.ownerArgumentCountMax).filter(mayBeUnique);
  if (!nodeId || !isAffected(context, request, owners)) return run();
  const allowed = new Set<Appearance>(['free', 'held']);
  /** The reply that a separate server gives if the key is free. */
  let replyIfFree: Reply | undefined;
  for (;;) {
    const savepoint = keyspace.savepoint();
    const ballot = new Ballot({ context, nodeId, request, owners, allowed });
    const reply = keyspace.withMask(ballot, run);
    const effects = keyspace.effects.slice(savepoint.effectCount);
    const unsuitable = ballot.findUnsuitable(effects);
    if (unsuitable !== undefined) {
      keyspace.rollback(savepoint);
      allowed.delete(unsuitable);
      if (unsuitable === 'free') replyIfFree = reply;
    } else if (replyIfFree !== undefined && ballot.extendsLostLock(effects)) {
      keyspace.rollback(savepoint);
      return replyIfFree;
    } else {
      ballot.count(effects, savepoint);
      return reply;
    }
  }
}

/** Returns whether the owners of a key are unique, and every member knows the rule. */
function startsVotes(context: KeyContext, request: LockRequest, key: ByteString): boolean {
  if (key.length > limits.uniqueKeyBytesMax) return false;
  const isUnique = request.hasUniqueOwner || context.server.uniqueOwners?.(key, context.meter);
  return isUnique === true && (context.protocolVersion ?? 0) >= votesVersion;
}

/**
 * Existing votes count whatever the settings of this leader are. Otherwise, an old release could
 * end a lease while the operator changes `unique-owners` node by node.
 */
function isAffected(
  context: KeyContext,
  request: LockRequest,
  owners: readonly ByteString[],
): boolean {
  const { keyspace, db, meter } = context;
  if (owners.length === 0) return false;
  return request.keys.some((key) => {
    if (startsVotes(context, request, key)) return true;
    if (!keyspace.mayHaveVotes(db)) return false;
    meter.step(owners.length);
    return owners.some((owner) => keyspace.findVotes({ db, key, owner }) !== undefined);
  });
}

type Appearance = 'free' | 'held';

/** A key that the request has used. */
interface UsedKey {
  /** The real lease before the request. */
  readonly before: Lease | undefined;
  /** How the key appeared at first; undefined if the request saw the real lease. */
  readonly appearance: Appearance | undefined;
  /** The lease that the key appears to have, if it appears held. */
  readonly shown: Lease | undefined;
  /** The real lease at the last lookup. */
  current: Lease | undefined;
  /** Whether the request has acquired the key that appeared free, or released the held one. */
  isSettled: boolean;
}

interface BallotOptions {
  readonly context: KeyContext;
  /** The node through which the request came. */
  readonly nodeId: number;
  readonly request: LockRequest;
  readonly owners: readonly ByteString[];
  readonly allowed: ReadonlySet<Appearance>;
}

/** One run of a request. */
class Ballot implements KeyMask {
  readonly #options: BallotOptions;
  readonly #keyspace: Keyspace;
  readonly #used = new Map<ByteString, UsedKey>();
  hasAlteredKeys = false;

  constructor(options: BallotOptions) {
    this.#options = options;
    this.#keyspace = options.context.keyspace;
  }

  show(db: number, key: ByteString, lease: Lease | undefined): Lease | undefined {
    if (this.#keyspace.committed.isHidden(db)) return lease;
    const used = this.#used.get(idOf({ db, key })) ?? this.#use(db, key, lease);
    used.current = lease;
    return used.appearance === undefined || used.isSettled ? lease : used.shown;
  }

  beforePut(db: number, key: ByteString, value: ByteString): void {
    this.#keyspace.peek(db, key);
    const used = this.#used.get(idOf({ db, key }));
    if (used?.appearance !== 'free' || value !== used.before?.value) return;
    if (used.current?.token === used.before.token) used.isSettled = true;
  }

  absorbsDelete(lease: Lease): boolean {
    const used = this.#used.get(idOf(lease));
    if (used === undefined || !this.#isNamed(lease)) return false;
    const claim = claimOf(lease);
    const earlier = this.#findVotes(claim);
    if (earlier === undefined) return false;
    const votes = withoutVote(earlier, this.#options.nodeId);
    const isShown = lease === used.shown;
    if (isShown) used.isSettled = true;
    const isAbsorbed = isShown || hasMajority(votes);
    const { nowMs } = this.#keyspace;
    this.#keyspace.putVotes(claim, isAbsorbed ? votes : votesAfterLease(votes, lease, nowMs));
    return isAbsorbed;
  }

  /** Returns an appearance that didn't suit the request, which must then run without it. */
  findUnsuitable(effects: readonly Effect[]): Appearance | undefined {
    if (!this.hasAlteredKeys) return undefined;
    // A key that only appears held protects nothing, so the request must not write anything.
    const hasWritten = effects.some((effect) => this.#isWrite(effect));
    for (const { appearance, isSettled } of this.#used.values()) {
      if (appearance === undefined) continue;
      if (!isSettled || (appearance === 'held' && hasWritten)) return appearance;
    }
    return undefined;
  }

  extendsLostLock(effects: readonly Effect[]): boolean {
    return effects.some((effect) => {
      if (effect.kind !== 'set-expiry' || !this.#isNamed(effect.lease)) return false;
      const votes = this.#keyspace.findVotes(claimOf(effect.lease)) ?? NO_VOTES;
      return isOutvoted(votes, this.#options.nodeId);
    });
  }

  /** Updates the votes for the keys that the request has changed since the savepoint. */
  count(effects: readonly Effect[], savepoint: Savepoint): void {
    for (const effect of effects) {
      if (!isKeyEffect(effect) || effect.kind === 'expire') continue;
      const { db, key } = keyOf(effect);
      const used = this.#used.get(idOf({ db, key }));
      if (used === undefined) continue;
      this.#used.delete(idOf({ db, key }));
      const lease = this.#keyspace.peek(db, key);
      if (lease !== undefined && this.#isNamed(lease)) this.#countOwner(lease, used);
      else if (this.#writesOnly(effects, { db, key })) {
        this.#countMember(used.before, lease, savepoint);
      }
    }
  }

  #countOwner(lease: Lease, { before, appearance }: UsedKey): void {
    const { nodeId } = this.#options;
    const keyspace = this.#keyspace;
    const claim = claimOf(lease);
    const votes = this.#findVotes(claim);
    if (votes === undefined) return;
    if (lease.token !== before?.token) {
      return keyspace.putVotes(claim, withVote(votesOfNewLease(votes, keyspace.nowMs), nodeId));
    }
    const usedNodes = usedNodesOf(votes);
    // A library counts extensions as it counts acquisitions. But a client with one address sends
    // only one release, whichever nodes its extensions have passed.
    const isVote = appearance === 'free' || usedNodes.length > 1;
    if (isVote && !votes.held.includes(nodeId)) keyspace.putVotes(claim, withVote(votes, nodeId));
    // Only the requests through one node arrive in order.
    if (usedNodes.some((each) => each !== nodeId)) keyspace.restoreExpiry(lease, before);
  }

  /** The request may be rolled back although it succeeds, so it must have changed no other key. */
  #countMember(before: Lease | undefined, after: Lease | undefined, savepoint: Savepoint): void {
    const { nodeId, owners, context } = this.#options;
    const keyspace = this.#keyspace;
    const set = after ?? before;
    if (set?.type !== 'zset') return;
    const owner = owners.findLast((each) => isHeldBy(before, each) || isHeldBy(after, each));
    if (owner === undefined) return;
    const claim = { db: set.db, key: set.key, owner };
    const votes = this.#findVotes(claim);
    if (votes === undefined) return;
    const wasHeld = before !== undefined && isHeldBy(before, owner);
    if (!wasHeld || isHeldBy(after, owner)) {
      const earlier = wasHeld ? votes : votesOfNewLease(votes, keyspace.nowMs);
      return keyspace.putVotes(claim, withVote(earlier, nodeId));
    }
    const left = withoutVote(votes, nodeId);
    const isEarly = hasMajority(left) && hasOnlyShrunk(before, after, context.meter);
    if (isEarly) keyspace.rollback(savepoint);
    const ended = { ...votesAfterLease(left, before, keyspace.nowMs), isReleased: false };
    keyspace.putVotes(claim, isEarly ? left : ended);
  }

  #use(db: number, key: ByteString, lease: Lease | undefined): UsedKey {
    const { allowed, context } = this.#options;
    context.meter.step(stepsPerKey);
    const isOwn = lease !== undefined && this.#isNamed(lease);
    const appearsFree = isOwn && allowed.has('free') && this.#lacksVote(lease);
    const shown = !isOwn && allowed.has('held') ? this.#findReleased(db, key) : undefined;
    const appearance = appearsFree ? 'free' : shown && 'held';
    const used: UsedKey = { before: lease, appearance, shown, current: lease, isSettled: false };
    this.#used.set(idOf({ db, key }), used);
    if (appearance !== undefined) this.hasAlteredKeys = true;
    return used;
  }

  /** A lease without any vote wasn't acquired under the rule, so its node is unknown. */
  #lacksVote(lease: Lease): boolean {
    const { held } = this.#keyspace.findVotes(claimOf(lease)) ?? NO_VOTES;
    return held.length > 0 && !held.includes(this.#options.nodeId);
  }

  /** Returns a stand-in for a lease that its owner has released, but not through this node. */
  #findReleased(db: number, key: ByteString): Lease | undefined {
    const { nowMs } = this.#keyspace;
    const value = this.#options.owners.findLast((owner) => {
      const votes = this.#keyspace.findVotes({ db, key, owner });
      return votes?.isReleased === true && !votes.withdrawn.includes(this.#options.nodeId);
    });
    if (value === undefined) return undefined;
    const expiry = { expiresAtMs: nowMs + 1, serverExpiresAtMs: nowMs + 1 };
    return leaseOf({ db, key, type: 'string', value, token: tokenOf(0), ...expiry, grant: '' });
  }

  /** Returns undefined if the rule doesn't apply to the key. */
  #findVotes(claim: Claim): Votes | undefined {
    const { context, request } = this.#options;
    const votes = this.#keyspace.findVotes(claim);
    return votes ?? (startsVotes(context, request, claim.key) ? NO_VOTES : undefined);
  }

  #isNamed({ type, value }: Lease): boolean {
    return type === 'string' && this.#options.owners.includes(value);
  }

  #writesOnly(effects: readonly Effect[], at: Pick<Lease, 'db' | 'key'>): boolean {
    return effects.every((effect) => {
      return !this.#isWrite(effect) || (isKeyEffect(effect) && idOf(keyOf(effect)) === idOf(at));
    });
  }

  #isWrite(effect: Effect): boolean {
    if (!isKeyEffect(effect)) return effect.kind === 'flush';
    return effect.kind !== 'expire' && !isVoteRecord(this.#keyspace.committed, keyOf(effect));
  }
}

/** Returns whether a sorted set has only lost members, so that a rollback discards no write. */
function hasOnlyShrunk(before: Lease, after: Lease | undefined, meter: Meter): boolean {
  if (after === undefined) return true;
  const earlier = collectionOf(before);
  const members = collectionOf(after).slice();
  meter.step(members.length);
  return members.every(({ name, score }) => earlier.find(name)?.score === score);
}

function claimOf({ db, key, value }: Lease): Claim {
  return { db, key, owner: value };
}

function idOf({ db, key }: Pick<Lease, 'db' | 'key'>): ByteString {
  return `${db} ${key}`;
}
