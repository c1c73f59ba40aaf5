import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { stepsPerKey } from '../../base/meter.ts';
import type { KeyContext } from '../../commands/context.ts';
import { type AppliedKeyEffect, keyOf, leaseAfter } from '../../keyspace/effect.ts';
import type { KeyMask } from '../../keyspace/effect-recorder.ts';
import { idWithNode, nodeOfGrant } from '../../keyspace/grant.ts';
import { type Lease, leaseOf } from '../../keyspace/lease.ts';
import { isHeldBy, standInFor, withoutStake } from './levels.ts';
import type { Library } from './library-scripts.ts';
import { findRecord, findTally, type Tally } from './vote-record.ts';
import { type Arrival, awaitsRelease, hasVote, isHold } from './votes.ts';

/*
 * Shows the keys to one run of a request, and notes which ones it uses and writes.
 *
 * Each library has its own scripts and replies, so the only way to get the reply of a separate
 * server is to run the request on the keys that such a server would have. These are *copies*, whose
 * changes stay in the mask. Suppose that Redsync sends SET NX through nodes 1 and 2. The second one
 * finds the real key taken, by its own owner. A server at node 2 would have no key, so the key is
 * *disputed*. A second run sees it as missing, and replies OK.
 */

/** A command or script that may acquire, extend or release locks. */
export interface LockRequest {
  readonly context: KeyContext;
  /** The node through which it has come. */
  readonly nodeId: number;
  /** The keys that it declares. */
  readonly keys: readonly ByteString[];
  readonly values: readonly ByteString[];
  /** The last values that may be its owner. */
  readonly owners: readonly ByteString[];
  readonly library: Library | undefined;
}

/**
 * How a run sees the keys.
 *
 *   real    as they are
 *   own     as a separate server at the request's node would have them: without the owner if the
 *           node has no vote, and with it if the node still awaits the owner's release
 *   taken   those in `copied` belong to a rival
 *   free    those in `copied` don't exist
 */
export interface View {
  readonly kind: 'real' | 'own' | 'taken' | 'free';
  /** The ids of keys that are copies even if they appear as they are. */
  readonly copied?: ReadonlySet<ByteString>;
}

/** A key that the run has used. */
export interface UsedKey extends Pick<Lease, 'db' | 'key'> {
  /** The real lease before the run. */
  readonly real: Lease | undefined;
  /** The votes of the request's owner before the run. Undefined if there are none to count. */
  readonly tally: Tally | undefined;
  /** Whether a separate server would disagree about whether the owner holds the key. */
  readonly isDisputed: boolean;
  readonly isCopy: boolean;
  /** The lease that the run saw first. */
  readonly shown: Lease | undefined;
  /** The current state of a copy. */
  copy: Lease | undefined;
  isWritten: boolean;
}

/** Returns whether the owners of a key are unique: by the port, the library or the setting. */
export function startsVotes({ context, library }: LockRequest, key: ByteString): boolean {
  if (key.length > limits.uniqueKeyBytesMax) return false;
  if (context.caller.usesRedlockPort === true) return true;
  const createsOwner = library === 'unique' || library === 'one-hold';
  return createsOwner || context.server.uniqueOwners?.(key, context.meter) === true;
}

/** The keys as one run of a request sees them. */
export class VoteMask implements KeyMask {
  readonly request: LockRequest;
  readonly view: View;
  readonly arrival: Arrival;
  usedKeys: UsedKey[] = [];
  /** Most requests have one key, and need no index. */
  #byId: Map<ByteString, UsedKey> | undefined = undefined;
  readonly #first: VoteMask | undefined;
  readonly #forced: ReadonlySet<ByteString> | undefined;

  /**
   * @param first the request's first run, which has already read the votes of its keys
   * @param forced the ids of the keys whose votes KFORCE overrides. The mask ignores these keys.
   */
  constructor(
    request: LockRequest,
    view: View,
    first?: VoteMask,
    forced?: ReadonlySet<ByteString>,
  ) {
    this.request = request;
    this.view = view;
    this.arrival = { nodeId: request.nodeId, nowMs: request.context.keyspace.nowMs };
    this.#first = first;
    this.#forced = forced;
  }

  show(db: number, key: ByteString, lease: Lease | undefined): Lease | undefined {
    if (this.#forced?.has(idOf({ db, key })) === true) return lease;
    const used = this.find(db, key) ?? this.#use(db, key, lease);
    return used.isCopy ? used.copy : lease;
  }

  takes(effect: AppliedKeyEffect): boolean {
    const { db, key } = keyOf(effect);
    const used = this.find(db, key);
    // An expiry is no change by the request, and always concerns the real key.
    if (used === undefined || effect.kind === 'expire') return false;
    used.isWritten = true;
    if (!used.isCopy) return false;
    const lease = leaseAfter(effect);
    const { real } = used;
    // A script may return the token, so a copy must never have one that wasn't granted.
    used.copy = lease && real ? leaseOf({ ...lease, token: real.token }) : lease;
    return true;
  }

  /**
   * Counts an expiry that changes nothing as a write. Symfony sends the same PEXPIREAT through each
   * node, and the last node asks for the shorter expiry that the others have already set.
   */
  repeatsExpiry({ db, key }: Lease): void {
    const used = this.find(db, key);
    if (used !== undefined && ownerHolds(used)) used.isWritten = true;
  }

  /** Stores a string's first vote in its grant, so that a client with one address has no record. */
  grantIdOf(key: ByteString, value: ByteString, id: ByteString): ByteString {
    const { request } = this;
    const isVote = request.owners.includes(value) && startsVotes(request, key);
    return isVote ? idWithNode(id, request.nodeId) : id;
  }

  find(db: number, key: ByteString): UsedKey | undefined {
    const last = this.usedKeys.at(-1);
    return last?.key === key && last.db === db ? last : this.#byId?.get(idOf({ db, key }));
  }

  /** Returns what the run has made of a key. */
  leaseAfterRun({ db, key, isCopy, copy }: UsedKey): Lease | undefined {
    return isCopy ? copy : this.request.context.keyspace.peek(db, key);
  }

  /** Returns whether the run saw the key without its owner, although the owner holds it. */
  appearsFree(used: UsedKey): boolean {
    return this.view.kind === 'own' && used.isDisputed && ownerHolds(used);
  }

  /** Decides how the run sees a key, when it first looks at it. */
  #use(db: number, key: ByteString, real: Lease | undefined): UsedKey {
    const { view, arrival } = this;
    this.request.context.meter.step(stepsPerKey);
    const seen = this.#first?.find(db, key);
    // The first run's votes don't apply to another lease, as when only one run calls FLUSHDB.
    const isSame = seen !== undefined && seen.real?.token === real?.token;
    const tally = isSame ? seen.tally : this.#findTally(db, key, real);
    const isDisputed = tally !== undefined && wouldDisagree(tally, arrival);
    let isCopy = view.copied?.has(idOf({ db, key })) === true;
    let shown = real;
    if (isCopy && view.kind === 'taken') {
      shown = standInFor({ db, key, owner: '', markers: undefined }, arrival.nowMs);
    } else if (isCopy && view.kind === 'free') {
      shown = undefined;
    } else if (isDisputed && view.kind === 'own') {
      isCopy = true;
      shown = leaseOnOwnServer(tally, real, arrival);
    }
    const copy = isCopy ? shown : undefined;
    const used = { db, key, real, tally, isDisputed, isCopy, shown, copy, isWritten: false };
    if (this.usedKeys.length === 1) this.#byId = new Map(this.usedKeys.map((it) => [idOf(it), it]));
    this.#byId?.set(idOf(used), used);
    // The first `push` would reserve room for 17 keys.
    if (this.usedKeys.length === 0) this.usedKeys = [used];
    else this.usedKeys.push(used);
    return used;
  }

  /** Returns the votes of the named owner that holds the key, or else of any named owner. */
  #findTally(db: number, key: ByteString, real: Lease | undefined): Tally | undefined {
    const { context, owners, nodeId } = this.request;
    const { keyspace } = context;
    const holder = real && owners.findLast((owner) => isHeldBy(real, owner));
    if (real !== undefined && holder !== undefined) {
      const subject = { db, key, owner: holder };
      // The ordinary case: redis-py releases through the node of its SET NX, which is the only one.
      const isAlone = nodeOfGrant(real) === nodeId && findRecord(keyspace, subject) === undefined;
      return isAlone ? undefined : findTally(keyspace, subject, real);
    }
    // Votes outlive their lease: Redsync's third release arrives after the second has ended it.
    context.meter.step(owners.length);
    for (const owner of owners) {
      const tally = findTally(keyspace, { db, key, owner }, real);
      if (tally !== undefined) return tally;
    }
    return undefined;
  }
}

/** Returns whether the owner with the votes really held the key before the run. */
export function ownerHolds({ tally }: UsedKey): boolean {
  return tally !== undefined && isHold(tally.votes.lease);
}

export function idOf({ db, key }: Pick<Lease, 'db' | 'key'>): ByteString {
  return `${db} ${key}`;
}

/** Returns whether a separate server at this node would disagree that the owner holds the key. */
function wouldDisagree(tally: Tally, arrival: Arrival): boolean {
  // The owner holds the lock, but hasn't acquired it through this node.
  if (isHold(tally.votes.lease)) return !hasVote(tally.votes, arrival);
  // The owner has released the lock, but not through this node.
  return awaitsRelease(tally.votes, arrival);
}

/** Returns a disputed key as the separate server would have it. */
function leaseOnOwnServer(tally: Tally, real: Lease | undefined, at: Arrival): Lease | undefined {
  if (isHold(tally.votes.lease)) return real && withoutStake(real, tally);
  return standInFor(tally, at.nowMs);
}
