import type { ByteString } from '../../base/byte-string.ts';
import { assert } from '../../base/errors.ts';
import { type Effect, isKeyEffect, keyOf } from '../../keyspace/effect.ts';
import { nodeOfGrant } from '../../keyspace/grant.ts';
import type { Lease } from '../../keyspace/lease.ts';
import { copyMembers, isHeldBy, scoreIn, writeLevel } from './levels.ts';
import { idOf, ownerHolds, type View, type VoteMask } from './vote-mask.ts';
import { findOutcomes, type Outcome } from './vote-outcome.ts';
import { isVoteRecord, storeTally } from './vote-record.ts';
import { exceeds, isHold, isSameLevel, mayBeOutdated, mustHaveVote } from './votes.ts';

/*
 * A ballot is one finished run of a request. `counting-votes.ts` asks it whether the run may stand,
 * or whether the request has to run again on another view of its keys. It then calls `count` on the
 * one ballot that stands, which stores the votes.
 *
 * `vote-mask.ts` has shown the keys to the run. `vote-outcome.ts` works out the new votes, and
 * defines the words: list, level, vote, tally, copy and disputed.
 */

export class Ballot {
  readonly view: View;
  readonly #mask: VoteMask;
  readonly #outcomes: readonly Outcome[];
  readonly #acquiresFreeKey: boolean;

  /** @param acquiresFreeKey whether `addsVote` was true for an earlier run of the request */
  constructor(mask: VoteMask, acquiresFreeKey: boolean) {
    this.view = mask.view;
    this.#mask = mask;
    this.#acquiresFreeKey = acquiresFreeKey;
    this.#outcomes = findOutcomes(mask, acquiresFreeKey);
  }

  get mask(): VoteMask {
    return this.#mask;
  }

  /** Whether the run stands as it is, and no votes have to be stored. */
  get isPlain(): boolean {
    return this.#outcomes.length === 0;
  }

  /** Whether a separate server might give another reply than this run on the real keys. */
  get isDisputed(): boolean {
    return this.#outcomes.some(({ used, asked }) => {
      if (!used.isDisputed) return false;
      // The request has failed: Redsync's second SET NX, or its third release.
      if (!used.isWritten) return true;
      // It has kept the owner's lease through a node without a vote, so it may be an extension or
      // an acquisition. A release needs no second look, because it succeeds through any node.
      return isHold(asked) && ownerHolds(used);
    });
  }

  /** Whether the run has left every disputed key alone. */
  get isIdle(): boolean {
    return !this.#mask.usedKeys.some(({ isDisputed, isWritten }) => isDisputed && isWritten);
  }

  /** Whether the run has acquired a key that appeared free although its owner holds it. */
  get addsVote(): boolean {
    return this.#outcomes.some(({ used, asked }) => this.#mask.appearsFree(used) && isHold(asked));
  }

  /**
   * Whether the run has failed on a key that appeared free, and that reply has to stand.
   *
   * Suppose that worker A's lease expires, worker B takes and releases the lock, and an old SET NX
   * of A then arrives through node 3. If A could extend that lease through nodes 1 and 2, it would
   * never learn that it had lost the lock.
   */
  get lacksVote(): boolean {
    const mask = this.#mask;
    if (mask.usedKeys.some(({ isCopy, isWritten }) => isCopy && isWritten)) return false;
    return this.#outcomes.some(({ used, earlier }) => {
      return mask.appearsFree(used) && mustHaveVote(earlier.votes, mask.arrival);
    });
  }

  /** Whether the run has stored its owner in a key that only appeared taken or free. */
  get storesOwnerInCopy(): boolean {
    const { request, usedKeys } = this.#mask;
    return usedKeys.some(({ copy }) => request.owners.some((owner) => isHeldBy(copy, owner)));
  }

  /** Returns the keys that the run has acquired, if its owner may have finished with them. */
  findOutdated(): ReadonlySet<ByteString> | undefined {
    const { request, arrival } = this.#mask;
    return this.#findIds((outcome) => {
      if (!hasAcquired(outcome)) return false;
      const { votes } = outcome.earlier;
      // node-redlock 5 never acquires after a release, so this request is older than the release.
      if (request.library === 'one-hold') return votes.isReleased;
      // Redsync has released through nodes 1 and 2, and its SET NX only now arrives through node 3.
      return mayBeOutdated(votes, arrival);
    });
  }

  /** Returns the real keys that the run has left at another level than the votes allow. */
  findOverruled(): ReadonlySet<ByteString> | undefined {
    return this.#findIds(({ used, asked, tally }) => {
      const hasChangedRealKey = used.isWritten && !used.isCopy;
      return hasChangedRealKey && !isSameLevel(tally.votes.lease, asked);
    });
  }

  /**
   * Returns whether the run has done what its copies are for, so that its reply is right. If not,
   * the request has to run on the real keys.
   *
   * @param firstEffect the position of its first effect in the turn
   */
  isValid(firstEffect: number): boolean {
    const effects = this.#mask.request.context.keyspace.effects.slice(firstEffect);
    if (effects.some((effect) => this.#movesCopy(effect))) return false;
    if (effects.some((effect) => this.#flushesCopy(effect))) return false;
    const writesData = effects.some((effect) => this.#writesData(effect));
    let stillHeld: ReadonlySet<Lease | undefined> | undefined;
    return this.#outcomes.every(({ used, after, asked, isReplaced }) => {
      if (!used.isCopy) return true;
      // The key only appeared held, so that Redsync's third release succeeds. Worker B may have the
      // real lock by now, so the script must delete the copy, and write nothing under that lock.
      if (!ownerHolds(used)) return after === undefined && !writesData;
      // Only a level can be carried over to the real key, and another owner or type has none.
      if (isReplaced) return false;
      // The key appeared free, so that Redsync's second SET NX acquires it.
      if (this.#mask.appearsFree(used)) return isHold(asked);
      // The key was copied to keep a lease from an outvoted release, so that lease has to remain.
      stillHeld ??= new Set(this.#findHolding().map((each) => each.used.real));
      return stillHeld.has(used.real);
    });
  }

  /** Stores the votes, and gives each lease that was copied its level. */
  count(): void {
    const { request, view } = this.#mask;
    assert(view.kind !== 'taken', 'a run against an imagined rival never counts');
    const mayHaveCopies = view.kind === 'own' || view.copied !== undefined;
    if (mayHaveCopies) {
      const holding = this.#findHolding();
      const keepsSet = holding.some(({ used }) => used.real?.type === 'zset');
      if (keepsSet) this.#writeOtherMembers(holding);
      this.#writeLevels(holding);
    }
    for (const outcome of this.#outcomes) {
      const { earlier, tally } = outcome;
      // Symfony's acquisition through a second node changes the real key like an extension.
      const isVote = this.#acquiresFreeKey ? isHold(outcome.asked) : hasAcquired(outcome);
      if (isVote) request.context.keyspace.intents.set(tally.key, 'acquire');
      if (tally.votes === earlier.votes || isImpliedByGrant(outcome)) continue;
      storeTally(request.context.keyspace, tally);
    }
  }

  #findIds(test: (outcome: Outcome) => boolean): ReadonlySet<ByteString> | undefined {
    const found = this.#outcomes.filter(test);
    return found.length === 0 ? undefined : new Set(found.map(({ used }) => idOf(used)));
  }

  /** RENAME describes a large collection by its source, which no replica has if that is a copy. */
  #movesCopy(effect: Effect): boolean {
    if (effect.kind !== 'edit') return false;
    return this.#mask.find(effect.db, effect.source ?? effect.key)?.isCopy === true;
  }

  /** FLUSHDB deletes the real key but not its copy, so a later SET of that key would be lost. */
  #flushesCopy(effect: Effect): boolean {
    if (effect.kind !== 'flush') return false;
    return this.#mask.usedKeys.some(({ db, isCopy }) => isCopy && db === effect.db);
  }

  /** Returns false if a mere read has expired a key, or renewed a vote record that was due. */
  #writesData(effect: Effect): boolean {
    if (!isKeyEffect(effect)) return effect.kind === 'flush';
    const { committed } = this.#mask.request.context.keyspace;
    return effect.kind !== 'expire' && !isVoteRecord(committed, keyOf(effect));
  }

  /** Returns the outcomes of the owners that keep a key which the run saw as a copy. */
  #findHolding(): Outcome[] {
    return this.#outcomes.filter(({ used, tally }) => used.isCopy && isHold(tally.votes.lease));
  }

  /**
   * Applies a copy's changes of the named members that no majority keeps. If A's votes outvote
   * `ZREM key A B`, B is removed all the same.
   */
  #writeOtherMembers(holding: readonly Outcome[]): void {
    const { context, values } = this.#mask.request;
    const kept = new Map<Lease | undefined, Set<ByteString>>();
    for (const { used, tally } of holding) {
      const names = kept.get(used.real) ?? new Set();
      for (const name of [tally.owner, ...(tally.markers ?? [])]) names.add(name);
      kept.set(used.real, names);
    }
    for (const { real, shown, copy } of this.#mask.usedKeys) {
      const names = kept.get(real);
      if (real?.type !== 'zset' || names === undefined) continue;
      context.meter.step(values.length);
      const changed = values.filter(
        (it) => !names.has(it) && scoreIn(shown, it) !== scoreIn(copy, it),
      );
      copyMembers(context.keyspace, { real, copy }, changed);
    }
  }

  /** Gives the real keys the levels that the votes have decided. */
  #writeLevels(holding: Outcome[]): void {
    const { keyspace } = this.#mask.request.context;
    // The owners of one set share its expiry, so the latest one is written last.
    const endOf = ({ tally }: Outcome): number => Math.min(tally.votes.lease[0] ?? 0, 2 ** 53);
    holding.sort((one, other) => endOf(one) - endOf(other));
    for (const { tally, after, asked } of holding) {
      const { effectCount } = keyspace;
      writeLevel(keyspace, tally, tally.votes.lease, after);
      if (keyspace.effectCount > effectCount) {
        // A late release is dropped if its key was written during its delay. An outvoted release
        // that has only shortened the lease mustn't count as that write, or the lock would stay.
        if (!isHold(asked)) keyspace.intents.set(tally.key, 'partial-release');
      } else if (this.addsVote) {
        // An acquisition must count as that write, even if the lease already had its level.
        keyspace.markWritten(tally);
      }
    }
  }
}

function hasAcquired({ used, asked, earlier }: Outcome): boolean {
  return isHold(asked) && !isHeldBy(used.shown, earlier.owner);
}

/** Returns whether the lease alone says all that a record would: one vote, at the lease's level. */
function isImpliedByGrant({ after, asked, earlier, tally }: Outcome): boolean {
  if (earlier.isStored) return false;
  const { nodes } = tally.votes;
  const vote = nodes.length === 1 ? nodes[0] : undefined;
  if (vote === undefined || after === undefined) return false;
  // A client with one address has shortened its lease through another node, which keeps the vote.
  if (exceeds(vote.level, asked)) return false;
  return nodeOfGrant(after) === vote.nodeId;
}
