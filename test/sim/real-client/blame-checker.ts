import type { OwnedHold } from '../../../src/keyspace/hold.ts';
import { isSerious } from '../../../src/policies/doctor/finding.ts';
import type { Note } from '../../../src/policies/doctor/note.ts';
import { check, couldFail } from '../checkers/violation.ts';
import type { Scheduler } from '../world/scheduler.ts';
import type { SentRequest } from '../world/sim-socket.ts';
import type { ExcuseCounts } from './excuses.ts';
import { type Hold, placeOf } from './hold-checker.ts';

export interface BlameCheckerOptions {
  readonly scheduler: Pick<Scheduler, 'nowMicros'>;
  readonly excuses: ExcuseCounts;
  /** Whether the seed reads the clock so often that the dry run of a KMUNLOCK may time out. */
  readonly abortsDryRuns: boolean;
  /** Returns whether the cluster has had no fault since then. */
  readonly wasFlawlessSince: (sinceMicros: number) => boolean;
  /** Returns whether the application of this owner has had no fault since then. */
  readonly wasSparedSince: (owner: string, sinceMicros: number) => boolean;
}

/** A lease that has ended in the committed log. */
interface Ended extends OwnedHold {
  readonly key: string;
  readonly atMicros: number;
  readonly isForced: boolean;
  hasSuccessor: boolean;
}

const blamesNoOther = 'the doctor blames only a holder that has outlived its lease';

/** Checks the doctor's serious findings about the callers of the real client. */
export class BlameChecker {
  /** The holders that the doctor has rightly blamed. */
  blamedCount = 0;
  readonly #options: BlameCheckerOptions;
  readonly #ended: Ended[] = [];
  readonly #grantedAtMicros = new Map<string, number>();
  /** By owner: when its caller began to release the lock; infinite if it hasn't in time. */
  readonly #heldUntilMicros = new Map<string, number>();
  /** The holders that were still working when another client got their lock. */
  readonly #overlapping = new Map<Hold, Ended>();
  readonly #sent: SentRequest[] = [];
  /** A handover that fails releases the lock, so its caller can't outlive the lease. */
  readonly #handingOver = new Set<Hold>();
  readonly #due: (Ended & { readonly wasGrantedAgain: boolean })[] = [];
  readonly #blamedOwners = new Set<string>();

  constructor(options: BlameCheckerOptions) {
    this.#options = options;
  }

  sent(request: SentRequest): void {
    this.#sent.push(request);
  }

  granted(key: string, owner: string): void {
    this.#grantedAtMicros.set(owner, this.#options.scheduler.nowMicros);
    for (const each of this.#ended) each.hasSuccessor ||= each.key === key && each.owner !== owner;
  }

  ended(key: string, hold: OwnedHold, isForced: boolean): void {
    const atMicros = this.#options.scheduler.nowMicros;
    this.#ended.push({ ...hold, key, atMicros, isForced, hasSuccessor: false });
  }

  acquired({ lock }: Hold): void {
    couldFail(blamesNoOther);
    this.#heldUntilMicros.set(lock.owner, Number.POSITIVE_INFINITY);
  }

  ending(hold: Hold): void {
    const { lock, options } = hold;
    // A holder that has outlived its trust may as well outlive its lease.
    if (lock.trustedMs > 0)
      this.#heldUntilMicros.set(lock.owner, this.#options.scheduler.nowMicros);
    const ended = this.#ended.findLast(
      ({ owner, token }) => owner === lock.owner && token === lock.token,
    );
    // Another reader, or the holder of another permit, is no rival.
    const isExclusive = options.shared === undefined && options.limit === undefined;
    if (hold.state === 'handing-over') this.#handingOver.add(hold);
    if (ended?.hasSuccessor && !ended.isForced && isExclusive && !this.#handingOver.has(hold)) {
      this.#overlapping.set(hold, ended);
    }
  }

  /** The doctor has seen the release. After a fault in the lease, it may assume a delay. */
  released(hold: Hold): void {
    const ended = this.#overlapping.get(hold);
    if (ended === undefined || (this.#options.abortsDryRuns && hold.names.length > 1)) return;
    const grantedAtMicros = this.#grantedAtMicros.get(ended.owner) ?? 0;
    if (!this.#options.wasFlawlessSince(grantedAtMicros)) return;
    this.#due.push({ ...ended, wasGrantedAgain: grantedAtMicros >= ended.atMicros });
  }

  noted({ finding, update, ...named }: Note): void {
    const key = placeOf(named);
    if (finding === undefined || !isSerious(finding)) return;
    const ended = this.#ended.findLast((each) => {
      return each.key === key && each.token === update?.token && each.grant === update.grant;
    });
    const describe = (): string => `${ended?.owner}: ${finding.message}`;
    check(ended !== undefined, blamesNoOther, describe);
    this.#blamedOwners.add(ended.owner);
    if (ended.isForced) return;
    const { wasFlawlessSince, wasSparedSince } = this.#options;
    const heldUntilMicros = this.#heldUntilMicros.get(ended.owner);
    if ((heldUntilMicros ?? 0) >= ended.atMicros) {
      this.blamedCount += 1;
      return;
    }
    const requests = this.#sent.filter(({ args }) => args.includes(ended.owner));
    // A fault can hide a grant from its caller until the lease has expired. The release, which has
    // to cancel the wait, then looks exactly like that of a holder.
    const isUnaware =
      heldUntilMicros === undefined &&
      (!wasSparedSince(ended.owner, ended.atMicros) ||
        (!wasFlawlessSince(ended.atMicros) && requests.filter(isAcquisition).length === 1));
    if (isUnaware) {
      this.#options.excuses.callersBlamedUnaware += 1;
      return;
    }
    // One commit can both end the lease and answer the request.
    const wasInFlight = requests.some(({ sentAtMicros, settledAtMicros }) => {
      return sentAtMicros < ended.atMicros && settledAtMicros >= ended.atMicros;
    });
    // The release of a chosen owner can't ask first, because it might then find a later lease.
    // Neither can one that must stop a copy of the wait on a connection that has broken.
    const hasLostWait = requests.filter(({ args }) => args.includes('WAIT')).length > 1;
    const cannotAsk = ended.owner.endsWith(':chosen') || hasLostWait;
    const mayBeSentLate = cannotAsk && heldUntilMicros !== undefined;
    const sinceMicros = heldUntilMicros ?? ended.atMicros;
    const hadFault = !wasFlawlessSince(sinceMicros) || !wasSparedSince(ended.owner, sinceMicros);
    check(hadFault && (wasInFlight || mayBeSentLate), blamesNoOther, describe);
    // No leader can know that a fault has delayed a timely command past the expiry.
    this.#options.excuses.callersBlamedForNetwork += 1;
  }

  finish(): void {
    for (const { key, owner, wasGrantedAgain } of this.#due) {
      const invariant = 'the doctor blames a holder that has outlived its lease';
      const isBlamed = this.#blamedOwners.has(owner);
      // A delayed copy of the acquisition has begun a second lease, which the release ends in time.
      if (!isBlamed && wasGrantedAgain) this.#options.excuses.unblamedAfterSecondGrant += 1;
      else check(isBlamed, invariant, () => `${owner} on ${key}`);
    }
  }
}

/** A waiter that asks again finds out about the expiry, and the doctor sees that. */
function isAcquisition({ args }: SentRequest): boolean {
  return args[0] === 'KLOCK' || args[0] === 'KMLOCK';
}
