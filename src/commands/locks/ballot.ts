import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { stepsPerKey } from '../../base/meter.ts';
import { type AppliedKeyEffect, isKeyEffect, keyOf, leaseAfter } from '../../keyspace/effect.ts';
import type { KeyMask } from '../../keyspace/effect-recorder.ts';
import { idWithNode, nodeOfGrant } from '../../keyspace/grant.ts';
import { type Lease, leaseOf } from '../../keyspace/lease.ts';
import type { Library } from '../../script/known-scripts.ts';
import type { KeyContext } from '../context.ts';
import {
  copyMembers,
  findStakeAfter,
  isHeldBy,
  levelOf,
  scoreIn,
  standInFor,
  withoutStake,
  writeLevel,
} from './levels.ts';
import {
  findRecord,
  findTally,
  isVoteRecord,
  mayHaveRecords,
  storeTally,
  type Tally,
} from './vote-record.ts';
import {
  type Arrival,
  awaitsRelease,
  cast,
  confirm,
  exceeds,
  hasVote,
  isHold,
  isSameLevel,
  type Level,
  mayBeLate,
  mustHaveVote,
  NO_HOLD,
  NO_VOTES,
} from './votes.ts';

/** A command or script that may acquire, extend or release locks. */
export interface LockRequest {
  readonly context: KeyContext;
  /** The node through which it has come. */
  readonly nodeId: number;
  readonly values: readonly ByteString[];
  /** The last values that may be its owner. */
  readonly owners: readonly ByteString[];
  readonly library: Library | undefined;
}

/**
 * How a run sees the keys. Its changes of a key that isn't real go to a copy.
 *
 *   real    as they are
 *   own     as a separate server at the request's node would have them: without the owner if the
 *           node has no vote, and with it if the node still awaits the owner's release
 *   taken   those in `copied` belong to a rival
 */
export interface View {
  readonly kind: 'real' | 'own' | 'taken';
  /** These keys are copies even if they appear as they are. */
  readonly copied?: ReadonlySet<ByteString>;
}

/** How a request behaves on the keys that separate servers would disagree about. */
export interface Known {
  readonly acquiresFreeKey: boolean;
  readonly leavesHeldKey: boolean;
}

export const NOTHING_KNOWN: Known = { acquiresFreeKey: false, leavesHeldKey: false };

/** A key that the run has used. */
interface UsedKey extends Pick<Lease, 'db' | 'key'> {
  /** The real lease before the run. */
  readonly real: Lease | undefined;
  /** Undefined unless votes may matter. */
  readonly tally: Tally | undefined;
  /** Whether a separate server would disagree about whether the owner holds the key. */
  readonly isDisputed: boolean;
  readonly isCopy: boolean;
  /** The lease that the run saw first. */
  readonly shown: Lease | undefined;
  copy: Lease | undefined;
  isWritten: boolean;
}

/** The result of a run for one owner. */
interface Outcome {
  readonly used: UsedKey;
  /** What the run has made of the key, and the owner's level there. */
  readonly after: Lease | undefined;
  readonly asked: Level;
  readonly earlier: Tally;
  readonly tally: Tally;
  /** Whether the run has stored something that no level describes. */
  readonly isReplaced: boolean;
}

/** Returns whether the owners of a key are unique. */
export function startsVotes({ context, library }: LockRequest, key: ByteString): boolean {
  if (key.length > limits.uniqueKeyBytesMax) return false;
  return library !== undefined || context.server.uniqueOwners?.(key, context.meter) === true;
}

/** One run of a request: the keys as it sees them, and the votes that follow from its changes. */
export class Ballot implements KeyMask {
  readonly view: View;
  readonly #request: LockRequest;
  readonly #arrival: Arrival;
  readonly #used: UsedKey[] = [];
  /** Most requests have one key, and need no index. */
  #byId: Map<ByteString, UsedKey> | undefined = undefined;
  #outcomes: readonly Outcome[] = [];
  readonly #first: Ballot | undefined;
  readonly #forced: ReadonlySet<ByteString> | undefined;

  /**
   * @param first the request's first run, which has already read the votes of its keys
   * @param forced the ids of the keys whose votes KFORCE overrides. The ballot ignores these keys.
   */
  constructor(request: LockRequest, view: View, first?: Ballot, forced?: ReadonlySet<ByteString>) {
    this.#forced = forced;
    this.view = view;
    this.#first = first;
    this.#request = request;
    this.#arrival = { nodeId: request.nodeId, nowMs: request.context.keyspace.nowMs };
  }

  show(db: number, key: ByteString, lease: Lease | undefined): Lease | undefined {
    if (this.#forced?.has(idOf({ db, key })) === true) return lease;
    const used = this.#find(db, key) ?? this.#use(db, key, lease);
    return used.isCopy ? used.copy : lease;
  }

  takes(effect: AppliedKeyEffect): boolean {
    const { db, key } = keyOf(effect);
    const used = this.#find(db, key);
    if (used === undefined || effect.kind === 'expire') return false;
    used.isWritten = true;
    if (!used.isCopy) return false;
    const lease = leaseAfter(effect);
    const { real } = used;
    // A script may return the token, so a copy must never have one that wasn't granted.
    used.copy = lease && real ? leaseOf({ ...lease, token: real.token }) : lease;
    return true;
  }

  /** The last node of a list may ask for the shorter expiry that the others have already set. */
  repeatsExpiry({ db, key }: Lease): void {
    const used = this.#find(db, key);
    if (used !== undefined && this.#holds(used)) used.isWritten = true;
  }

  grantIdOf(key: ByteString, value: ByteString, id: ByteString): ByteString {
    const request = this.#request;
    const isVote = request.owners.includes(value) && startsVotes(request, key);
    return isVote ? idWithNode(id, request.nodeId) : id;
  }

  /**
   * Works out the votes, after the run.
   *
   * @param known what earlier runs have shown about the request
   */
  judge(known: Known): void {
    const outcomes: Outcome[] = [];
    for (const used of this.#used) {
      const outcome = this.#findOutcome(used, known);
      if (outcome !== undefined) outcomes.push(outcome);
      if (used.isWritten && used.real?.type === 'zset') this.#judgeOtherOwners(used, outcomes);
    }
    this.#outcomes = outcomes;
  }

  /** Whether the run stands as it is, and no votes have to be stored. */
  get isPlain(): boolean {
    return this.#outcomes.length === 0;
  }

  /** Whether the reply may differ on a separate server. A release succeeds through any node. */
  get isDisputed(): boolean {
    return this.#outcomes.some(({ used, asked }) => {
      return used.isDisputed && (!used.isWritten || (isHold(asked) && this.#holds(used)));
    });
  }

  /** Whether the run has left every disputed key alone. */
  get isIdle(): boolean {
    return !this.#used.some(({ isDisputed, isWritten }) => isDisputed && isWritten);
  }

  /** Whether the run has acquired a key that appeared free although its owner holds it. */
  get addsVote(): boolean {
    return this.#outcomes.some(({ used, asked }) => this.#appearsFree(used) && isHold(asked));
  }

  /** Whether the run has failed on a key that appeared free, and that reply has to stand. */
  get lacksVote(): boolean {
    const isStrict = ({ used, earlier }: Outcome): boolean =>
      this.#appearsFree(used) && mustHaveVote(earlier.votes, this.#arrival);
    const hasWritten = this.#used.some(({ isCopy, isWritten }) => isCopy && isWritten);
    return !hasWritten && this.#outcomes.some(isStrict);
  }

  /** Whether the run has left an owner in a key that appeared taken. */
  get ignoresRival(): boolean {
    const { owners } = this.#request;
    return this.#used.some(({ copy }) => owners.some((owner) => isHeldBy(copy, owner)));
  }

  /** Returns the keys that the run has acquired, if its client may no longer want them. */
  findLate(): ReadonlySet<ByteString> | undefined {
    const { context, library } = this.#request;
    return this.#findIds(({ used, asked, earlier: { owner, votes } }) => {
      if (!isHold(asked) || isHeldBy(used.shown, owner)) return false;
      if (context.caller.isAbandoned === true) return true;
      return library === 'one-hold' ? votes.isReleased : mayBeLate(votes, this.#arrival);
    });
  }

  /** Returns the keys that the run has weakened by more than a majority allows. */
  findOverruled(): ReadonlySet<ByteString> | undefined {
    return this.#findIds(({ used, asked, tally: { votes } }) => {
      return !used.isCopy && used.isWritten && !isSameLevel(votes.lease, asked);
    });
  }

  /**
   * Returns whether the run has done what its copies are for, so that its reply is right.
   *
   * @param firstEffect the position of its first effect in the turn
   */
  isValid(firstEffect: number): boolean {
    const { keyspace } = this.#request.context;
    const effects = keyspace.effects.slice(firstEffect);
    // RENAME describes a large collection by its source, which no replica has if that is a copy.
    const movesCopy = effects.some((effect) => {
      return effect.kind === 'edit' && this.#find(effect.db, effect.source ?? effect.key)?.isCopy;
    });
    // A key that only appears held protects nothing, so the request must not write anything.
    const hasWritten = effects.some((effect) => {
      if (!isKeyEffect(effect)) return effect.kind === 'flush';
      return effect.kind !== 'expire' && !isVoteRecord(keyspace.committed, keyOf(effect));
    });
    const held = new Set(this.#findHolding().map(({ used }) => used.real));
    const isSuitable = ({ used, after, asked, isReplaced }: Outcome): boolean => {
      if (!used.isCopy) return true;
      if (!this.#holds(used)) return after === undefined && !hasWritten;
      return !isReplaced && (this.#appearsFree(used) ? isHold(asked) : held.has(used.real));
    };
    return !movesCopy && this.#outcomes.every(isSuitable);
  }

  /** Stores the votes, and gives each lease that was copied its level. */
  count(): void {
    const { keyspace } = this.#request.context;
    if (this.view.kind !== 'real' || this.view.copied !== undefined) this.#writeCopies();
    for (const { after, asked, earlier, tally } of this.#outcomes) {
      const { votes } = tally;
      if (votes === earlier.votes) continue;
      // The lease stands for its first vote, unless a request through another node has weakened it.
      const isImplied =
        !earlier.isStored &&
        votes.nodes.length === 1 &&
        !exceeds(votes.nodes[0]?.level ?? NO_HOLD, asked) &&
        after !== undefined &&
        nodeOfGrant(after) === votes.nodes[0]?.nodeId;
      if (!isImplied) storeTally(keyspace, tally);
    }
  }

  /** Gives the owners of copied keys their levels, and applies changes of other named members. */
  #writeCopies(): void {
    const { context, values } = this.#request;
    const holding = this.#findHolding();
    const kept = new Map<Lease | undefined, Set<ByteString>>();
    for (const { used, tally } of holding) {
      const names = kept.get(used.real) ?? new Set();
      for (const name of [tally.owner, ...(tally.markers ?? [])]) names.add(name);
      kept.set(used.real, names);
    }
    for (const { real, shown, copy } of this.#used) {
      const names = real?.type === 'zset' ? kept.get(real) : undefined;
      if (real === undefined || names === undefined) continue;
      context.meter.step(values.length);
      const changed = values.filter(
        (it) => !names.has(it) && scoreIn(shown, it) !== scoreIn(copy, it),
      );
      copyMembers(context.keyspace, { real, copy }, changed);
    }
    // The owners of one set share its expiry, so the latest one is written last.
    const endOf = ({ tally }: Outcome): number => Math.min(tally.votes.lease[0] ?? 0, 2 ** 53);
    holding.sort((one, other) => endOf(one) - endOf(other));
    for (const { tally, after, asked } of holding) {
      const { keyspace } = context;
      const { effectCount } = keyspace;
      writeLevel(keyspace, tally, tally.votes.lease, after);
      const hasWritten = keyspace.effectCount > effectCount;
      if (!hasWritten && this.addsVote) keyspace.markWritten(tally);
      if (hasWritten && !isHold(asked)) keyspace.outvotedKeys.add(tally.key);
    }
  }

  /** Returns the outcomes of the owners that keep a key which the run saw as a copy. */
  #findHolding(): Outcome[] {
    return this.#outcomes.filter(({ used, tally }) => used.isCopy && isHold(tally.votes.lease));
  }

  /** Counts the request for every further member with votes that it names and has changed. */
  #judgeOtherOwners(used: UsedKey, outcomes: Outcome[]): void {
    const { context, values } = this.#request;
    const { keyspace, meter } = context;
    const { db, key, real, shown } = used;
    if (!mayHaveRecords(keyspace, db)) return;
    const after = used.isCopy ? used.copy : keyspace.peek(db, key);
    meter.step(values.length);
    for (const owner of new Set(values)) {
      if (owner === used.tally?.owner || !isHeldBy(shown, owner)) continue;
      const tally = findTally(keyspace, { db, key, owner }, real);
      if (tally === undefined || isSameLevel(levelOf(shown, tally), levelOf(after, tally)))
        continue;
      meter.step(stepsPerKey);
      const outcome = this.#findOutcome({ ...used, tally, isDisputed: false }, NOTHING_KNOWN);
      if (outcome !== undefined) outcomes.push(outcome);
    }
  }

  #findOutcome(used: UsedKey, known: Known): Outcome | undefined {
    const { context, library, values } = this.#request;
    if (used.tally === undefined && !used.isWritten) return undefined;
    const after = used.isCopy ? used.copy : context.keyspace.peek(used.db, used.key);
    const earlier = this.#findEarlier(used, after);
    if (earlier === undefined) return undefined;
    const unchanged = { used, after, asked: NO_HOLD, earlier, tally: earlier, isReplaced: false };
    if (!used.isWritten) {
      if (used.isCopy || !this.#holds(used)) return unchanged;
      return { ...unchanged, tally: { ...earlier, votes: confirm(earlier.votes, this.#arrival) } };
    }
    const wasHeld = isHeldBy(used.shown, earlier.owner);
    if (!wasHeld && !isHeldBy(after, earlier.owner)) return unchanged;
    const stake = findStakeAfter(earlier, { before: used.shown, after, values }, context.meter);
    const isReplaced = stake === undefined;
    const asked = levelOf(after, stake ?? earlier);
    const isAcquisition = isHold(asked) && (!wasHeld || known.acquiresFreeKey);
    const isFinal = isReplaced || (library === 'one-hold' && !isHold(asked));
    const onlyAddsVote = known.leavesHeldKey && this.#appearsFree(used);
    const wish = { level: asked, isAcquisition, onlyAddsVote, isFinal };
    const votes = cast(earlier.votes, this.#arrival, wish);
    const [askedMs = 0] = asked;
    const { nowMs } = this.#arrival;
    const isOutvoted = !isAcquisition && askedMs < (votes.lease[0] ?? 0);
    // A list acquires again through several nodes, and the second request clears this.
    const followsRelease = isAcquisition && earlier.votes.isList && earlier.votes.isReleased;
    const outvotedMs = isOutvoted ? Math.max(askedMs, nowMs) : followsRelease ? nowMs : 0;
    const { db, key, owner, isStored } = earlier;
    const { markers } = stake ?? earlier;
    const tally = { db, key, owner, markers, votes, isStored, outvotedMs };
    return { used, after, asked, earlier, tally, isReplaced };
  }

  /** Returns the votes from before the run. An owner that has just acquired the key has none. */
  #findEarlier(used: UsedKey, after: Lease | undefined): Tally | undefined {
    const { db, key, real, tally } = used;
    const request = this.#request;
    if (after === undefined || this.#holds(used)) return tally;
    const owner = request.owners.findLast((each) => isHeldBy(after, each) && !isHeldBy(real, each));
    if (owner === undefined || owner === tally?.owner) return tally;
    const isInGrant = nodeOfGrant(after) !== 0 && after.type === 'string';
    if (isInGrant ? request.context.caller.isAbandoned !== true : !startsVotes(request, key)) {
      return undefined;
    }
    return { db, key, owner, markers: undefined, votes: NO_VOTES, isStored: false, outvotedMs: 0 };
  }

  #use(db: number, key: ByteString, real: Lease | undefined): UsedKey {
    const { view } = this;
    const arrival = this.#arrival;
    this.#request.context.meter.step(stepsPerKey);
    const seen = this.#first === undefined ? undefined : this.#first.#find(db, key);
    const isSame = seen !== undefined && seen.real?.token === real?.token;
    const tally = isSame ? seen.tally : this.#findTally(db, key, real);
    const isHeld = tally !== undefined && isHold(tally.votes.lease);
    const isDisputed =
      tally !== undefined &&
      (isHeld ? !hasVote(tally.votes, arrival) : awaitsRelease(tally.votes, arrival));
    let isCopy = view.copied?.has(idOf({ db, key })) === true;
    let shown = real;
    if (isCopy && view.kind === 'taken') {
      shown = standInFor({ db, key, owner: '', markers: undefined }, arrival.nowMs);
    } else if (isDisputed && view.kind === 'own') {
      isCopy = true;
      shown = isHeld ? real && withoutStake(real, tally) : standInFor(tally, arrival.nowMs);
    }
    const copy = isCopy ? shown : undefined;
    const used = { db, key, real, tally, isDisputed, isCopy, shown, copy, isWritten: false };
    if (this.#used.length === 1) this.#byId = new Map(this.#used.map((it) => [idOf(it), it]));
    this.#byId?.set(idOf(used), used);
    this.#used.push(used);
    return used;
  }

  #findTally(db: number, key: ByteString, real: Lease | undefined): Tally | undefined {
    const { context, owners, nodeId } = this.#request;
    const { keyspace } = context;
    const holder = real && owners.findLast((owner) => isHeldBy(real, owner));
    if (real !== undefined && holder !== undefined) {
      const subject = { db, key, owner: holder };
      const isAlone = nodeOfGrant(real) === nodeId && findRecord(keyspace, subject) === undefined;
      return isAlone ? undefined : findTally(keyspace, subject, real);
    }
    context.meter.step(owners.length);
    for (const owner of owners) {
      const tally = findTally(keyspace, { db, key, owner }, real);
      if (tally !== undefined) return tally;
    }
    return undefined;
  }

  #find(db: number, key: ByteString): UsedKey | undefined {
    const last = this.#used.at(-1);
    return last?.key === key && last.db === db ? last : this.#byId?.get(idOf({ db, key }));
  }

  #findIds(test: (outcome: Outcome) => boolean): ReadonlySet<ByteString> | undefined {
    const found = this.#outcomes.filter(test);
    return found.length === 0 ? undefined : new Set(found.map(({ used }) => idOf(used)));
  }

  /** Whether the owner with the votes really held the key before the run. */
  #holds({ tally }: UsedKey): boolean {
    return tally !== undefined && isHold(tally.votes.lease);
  }

  #appearsFree(used: UsedKey): boolean {
    return this.view.kind === 'own' && used.isDisputed && this.#holds(used);
  }
}

export function idOf({ db, key }: Pick<Lease, 'db' | 'key'>): ByteString {
  return `${db} ${key}`;
}
