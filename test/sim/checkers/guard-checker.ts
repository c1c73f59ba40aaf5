import { splitAddress } from '../../../src/base/address.ts';
import { limits } from '../../../src/base/limits.ts';
import { timing } from '../../../src/base/timing.ts';
import {
  type AppliedEffect,
  isKeyEffect,
  keyOf,
  leaseAfter,
  noteChannel,
} from '../../../src/keyspace/effect.ts';
import { holderOf } from '../../../src/keyspace/grant.ts';
import { type Lease, NEVER } from '../../../src/keyspace/lease.ts';
import type { Client } from '../../../src/policies/doctor/client.ts';
import { type Finding, isSerious } from '../../../src/policies/doctor/finding.ts';
import { decodeNote, type Note } from '../../../src/policies/doctor/note.ts';
import type { Entry } from '../../../src/raft/types.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import {
  isCarelessKey,
  isCounterKey,
  isProgramKey,
  keyOfJob,
  type ProgramName,
} from '../clients/programs.ts';
import type { Scheduler } from '../world/scheduler.ts';
import type { Invariant } from './invariants.ts';
import type { LeaseBook } from './lease-book.ts';
import type { Span } from './reply-checker.ts';
import { check, couldFail } from './violation.ts';

export interface GuardCheckerOptions {
  readonly scheduler: Scheduler;
  readonly book: LeaseBook;
  /** The simulated nodes' tick, which can be longer than the real one. */
  readonly tickMs: number;
  readonly isGuarded: boolean;
  /** Whether a dry run may run out of time, so that the doctor can't judge a script. */
  readonly abortsDryRuns: boolean;
  readonly wasFlawlessSince: (sinceMicros: number) => boolean;
}

/** One run of a program: its attempt to acquire a lock, and its requests until it releases it. */
export interface Job {
  readonly key: string;
  readonly owner: string;
  readonly begunAtMicros: number;
  /** Its latest request and lease. */
  request?: Request;
  hold?: Hold;
  /**
   * Whether a fault has cost it the lease, which makes any program late: the lease has expired
   * while its request was delayed, or another such job has ended or shortened the lease.
   */
  isDelayed?: boolean;
}

export interface Request extends Sender {
  readonly job: Job;
  readonly args: readonly string[];
  answeredAtMicros: number;
}

interface Sender {
  readonly address: string;
  /** Its host and name. */
  readonly client: string;
}

/** The life of one lease. */
interface Hold extends Sender {
  readonly job: Job;
  lease: Lease;
  /** The guard's first rule: it began on a free key, or replaced such a lease with an expiry. */
  readonly isAcquired: boolean;
  isShortened: boolean;
  /** Whether another job has shortened it, so that its holder is a victim rather than late. */
  isCut?: boolean;
  /** Whether the log shows that the guard has withheld a change of it. */
  isProtected: boolean;
  /** Whether a reply shows that the guard has blocked its release, or a shorter expiry. */
  isProlonged: boolean;
  /** Whether it is the reason for a prolonged lease. */
  isSpent: boolean;
  /** The first later lease that the guard has protected from its client. */
  met?: Hold;
  /** Set if it expired or was forced. */
  lapse?: { readonly entry: Entry; readonly atMicros: number; readonly isExpiry: boolean };
  /** The client of another job that has ended it. */
  takenBy?: string;
}

interface Lock {
  readonly pattern: Pattern;
  readonly jobs: Job[];
  /** Oldest first. */
  readonly holds: Hold[];
  current: Hold | undefined;
}

/** Bounds on what the server can have learned about a key pattern. It counts differently. */
interface Pattern {
  /** Everything that may count as a handover between clients, or between connections. */
  handoverCount: number;
  poolCount: number;
  /** Handovers and increments, less the releases by the holder's client. */
  surplus: number;
  /** Whether the doctor has reported that the guard doesn't fit. */
  isMisfit: boolean;
}

/** With this surplus, the leases of a pattern are regularly handed over by any standard. */
export const regularSurplus = 12;
const surplusMax = 24;
const surplusPerIncrement = 6;

/** In a cluster without faults, the entry that expires a lease is committed within this time. */
const commitMsMax = 500;

const noSeriousFinding = 'correct programs cause no serious finding';
const fitsNoHandovers = 'the guard suspects no client on keys that are handed over';
const survivesHandover = 'one handover leaves the guard on';
const allowsReplacement = "the guard never refuses the holder's SET XX";
const allowsHolder = 'the guard lets a holder use its lease';
const allowsExtension = 'the guard never blocks a longer expiry';

/**
 * Follows the leases of `WorkerClient` in the committed log and in its replies, and reads none of
 * the guard's records. Checks the guard's four promises, that it protects leases from late holders,
 * that serious findings are true, and that the doctor misses no late holder.
 */
export class GuardChecker {
  /** Changes of another job's lease, and those that the guard doesn't promise to prevent. */
  takenCount = 0;
  unguardedCount = 0;
  blockedCount = 0;
  readonly #options: GuardCheckerOptions;
  readonly #jobCounts = new Map<ProgramName, number>();
  readonly #locks = new Map<string, Lock>();
  readonly #patterns = new Map<string, Pattern>();
  /** The job that has last used each connection. */
  readonly #byAddress = new Map<string, Job>();
  /** The time of the last finding, by kind, client and key. */
  readonly #foundAtMicros = new Map<string, number>();
  /** The index of the entry with the last change of another job's lease, by client and key. */
  readonly #intrusions = new Map<string, number>();

  constructor(options: GuardCheckerOptions) {
    this.#options = options;
  }

  begin(program: ProgramName, at: 0 | 1): Job {
    const count = this.#jobCounts.get(program) ?? 0;
    this.#jobCounts.set(program, count + 1);
    const key = keyOfJob(program, count, at);
    // The doctor treats constant owners differently, so this one has to look random.
    const job = { key, owner: `randomowner${count}job`, begunAtMicros: this.#nowMicros };
    this.#lockOf(key).jobs.push(job);
    return job;
  }

  sent(job: Job, args: readonly string[], from: Connection): Request {
    this.#byAddress.set(from.peerAddress, job);
    job.request = { job, args, ...senderOf(from), answeredAtMicros: Number.POSITIVE_INFINITY };
    return job.request;
  }

  /** Checks that a correct program has the lock while it relies on it. */
  relies(job: Job): void {
    if (job.isDelayed) return;
    const { current } = this.#lockOf(job.key);
    check(current?.job === job, 'correct programs never overlap', () => {
      return `${job.owner} relies on ${job.key}, which ${current?.job.owner ?? 'no job'} holds`;
    });
  }

  committed(entry: Entry, effects: readonly AppliedEffect[]): void {
    const notes = new Map(effects.map((effect) => [effect, findNote(effect)]));
    for (const note of notes.values()) {
      if (note?.finding === undefined) continue;
      const { kind, client, key } = note.finding;
      this.#foundAtMicros.set(`${kind} ${clientOf(client)} ${key}`, this.#nowMicros);
    }
    let cause: AppliedEffect | undefined;
    for (const effect of effects) {
      const note = notes.get(effect);
      if (note !== undefined && isProgramKey(note.key)) this.#noted(note, entry);
      if (effect.kind === 'force' || (effect.kind === 'actor' && cause === undefined))
        cause = effect;
      if (effect.kind === 'flush') cause = undefined;
      if (!isKeyEffect(effect)) continue;
      const { key } = keyOf(effect);
      const by = effect.kind === 'expire' ? effect : cause;
      if (isProgramKey(key)) this.#changed(this.#lockOf(key), leaseAfter(effect), by, entry);
      cause = undefined;
    }
  }

  /** Checks the reply to a request that has run. */
  answered(request: Request, reply: Reply, span: Span): void {
    const { job, args } = request;
    request.answeredAtMicros = span.answeredAtMicros;
    const isError = reply.kind === 'error';
    // On Redis, a SET XX that a fault has delayed beyond its lease would replace the next holder.
    const isLate = job.hold?.lapse !== undefined && job.isDelayed;
    const mayFail = isCarelessKey(job.key) || (isLate && args.includes('XX'));
    if (!mayFail) check(!isError, 'correct programs get no error', () => show(request));
    if (!mayFail && !job.isDelayed) couldFail(noSeriousFinding);
    const isDone = reply.kind === 'simple' || (reply.kind === 'integer' && reply.value === 1);
    const isChange = isRelease(args) || args[0] === 'PEXPIRE' || args.includes('XX');
    if (isChange && !isDone) this.#checkRefusal(request, isError, span);
  }

  get #nowMicros(): number {
    return this.#options.scheduler.nowMicros;
  }

  /** How long a new leader pauses log time. */
  get #graceMs(): number {
    return 2 * timing.electionTimeoutTicks * this.#options.tickMs;
  }

  #lockOf(key: string): Lock {
    const known = this.#locks.get(key);
    if (known !== undefined) return known;
    const [name = ''] = key.split(':');
    const fresh = { handoverCount: 0, poolCount: 0, surplus: 0, isMisfit: false };
    const pattern = this.#patterns.get(name) ?? fresh;
    const lock = { pattern, jobs: [], holds: [], current: undefined };
    this.#patterns.set(name, pattern);
    this.#locks.set(key, lock);
    return lock;
  }

  #jobAt(address: string): Job {
    const job = this.#byAddress.get(address);
    if (job === undefined) throw new RangeError(`no worker has the address ${address}`);
    return job;
  }

  #noted({ key, client, isBlocked, finding, update }: Note, entry: Entry): void {
    const lock = this.#lockOf(key);
    const { pattern, holds, current } = lock;
    if (finding !== undefined) this.#checkFinding(lock, finding, update?.token, entry);
    if (!isBlocked || current === undefined) return;
    this.blockedCount += 1;
    const describe = (): string => `${clientOf(client)} on ${key} in entry ${entry.index}`;
    const isGuardable = this.#options.isGuarded && current.lease.expiresAtMs !== NEVER;
    check(isGuardable, 'the guard keeps only guarded leases that expire', describe);
    // The late releases of careless workers can follow each other for any length of time.
    if (!isCarelessKey(key)) check(pattern.surplus < regularSurplus, fitsNoHandovers, describe);
    current.isProtected = true;
    // A refused SET counts once the lease has expired.
    pattern[current.client === clientOf(client) ? 'poolCount' : 'handoverCount'] += 1;
    for (const hold of holds) {
      if (hold.lapse === undefined || hold.client !== clientOf(client)) continue;
      if (hold.met === undefined) couldFail(protectionOf(hold.lapse, entry));
      hold.met ??= current;
    }
  }

  /** @param token that of the lease which the finding's request has lost */
  #checkFinding(lock: Lock, finding: Finding, token: number | undefined, entry: Entry): void {
    const { kind, key, message } = finding;
    const describe = (): string => `${message} (entry ${entry.index})`;
    lock.pattern.isMisfit ||= kind === 'guard-does-not-fit';
    if (kind === 'guard-does-not-fit' && !isCounterKey(key)) {
      check(lock.pattern.handoverCount > 1, survivesHandover, describe);
    }
    if (!isSerious(finding)) return;
    if (!isCarelessKey(key)) check(concernsDelay(lock, finding, token), noSeriousFinding, describe);
    if (kind !== 'lock-taken-away') return;
    const client = clientOf(finding.client);
    const isTrue =
      this.#intrusions.get(`${client} ${key}`) === entry.index ||
      lock.holds.some(({ lease, takenBy }) => lease.token === token && takenBy === client);
    check(isTrue, 'a taken lock was taken', describe);
  }

  #changed(
    lock: Lock,
    after: Lease | undefined,
    by: AppliedEffect | undefined,
    entry: Entry,
  ): void {
    const { current: hold } = lock;
    if (hold !== undefined && (by?.kind === 'expire' || by?.kind === 'force')) {
      hold.lapse = { entry, atMicros: this.#nowMicros, isExpiry: by.kind === 'expire' };
      const { request } = hold.job;
      const isWaiting = request?.answeredAtMicros === Number.POSITIVE_INFINITY;
      hold.job.isDelayed ||= isWaiting && needsLock(request);
    } else if (hold !== undefined) {
      // The log names no actor for the connection that acquired the lease.
      this.#used(hold, after, by?.kind === 'actor' ? senderOf(by) : hold, entry);
    }
    if (after === undefined) lock.current = undefined;
    else if (after.token === hold?.lease.token) hold.lease = after;
    else {
      const sender = senderOf(holderOf(after) ?? { peerAddress: '', name: '' });
      const job = this.#jobAt(sender.address);
      const { isShortened = false, isProtected = false } = hold ?? {};
      const marks = { isShortened, isProtected, isProlonged: false, isSpent: false };
      const isAcquired = !hold || (hold.isAcquired && hold.lease.expiresAtMs !== NEVER);
      job.hold = { ...sender, ...marks, job, lease: after, isAcquired };
      lock.current = job.hold;
      lock.holds.push(job.hold);
    }
    if (after !== undefined) this.#watchDeadline(lock, after, entry);
  }

  /** Follows a change that a request has made. */
  #used(hold: Hold, after: Lease | undefined, sender: Sender, entry: Entry): void {
    const { lease } = hold;
    const { pattern } = this.#lockOf(lease.key);
    const job = this.#jobAt(sender.address);
    const isEnded = after?.token !== lease.token;
    const isShorter = lease.expiresAtMs !== NEVER && (after?.expiresAtMs ?? 0) < lease.expiresAtMs;
    if (job !== hold.job) {
      this.#intrusions.set(`${sender.client} ${job.key}`, entry.index);
      if (isEnded) hold.takenBy = sender.client;
      else hold.isCut ||= isShorter;
      if (job.isDelayed && (isEnded || isShorter)) hold.job.isDelayed = true;
      const change = after !== undefined && isEnded ? 'replace' : 'release';
      if (isCarelessKey(job.key) && (isEnded || isShorter)) {
        this.#checkIntrusion({ job, sender, hold, change, entry });
      }
    }
    hold.isShortened ||= isShorter && after !== undefined && after.expiresAtMs !== NEVER;
    const isHandover = sender.client !== hold.client;
    if (this.#options.isGuarded) countAllowedChange({ job, hold, after, isHandover }, pattern);
    if (after === undefined) {
      pattern.handoverCount += Number(isHandover);
      pattern.poolCount += Number(!isHandover && sender.address !== hold.address);
      pattern.surplus = Math.max(pattern.surplus + (isHandover ? 1 : -1), 0);
    } else if (job.request?.args[0] === 'INCR') pattern.surplus += surplusPerIncrement;
    pattern.surplus = Math.min(pattern.surplus, surplusMax);
  }

  /** Checks a change with which a careless job has ended or shortened the lease of another. */
  #checkIntrusion(intrusion: Intrusion): void {
    const { job, sender, hold, change, entry } = intrusion;
    const { pattern } = this.#lockOf(job.key);
    const describe = (): string =>
      `${job.owner} of ${sender.client} changes the lease of ${hold.job.owner} (${entry.index})`;
    this.takenCount += 1;
    const lapse = this.#findOpenLapse(intrusion);
    const isOwnClient = sender.client === hold.client;
    if (!this.#options.isGuarded || hold.lease.expiresAtMs === NEVER) {
      const isEvident = lapse !== undefined && !isOwnClient && pattern.handoverCount < 2;
      if (isEvident) this.#expectFinding('lock-taken-away', job, sender, describe);
      return;
    }
    // Only its connection distinguishes a late holder from its own client, and a pool blurs that.
    const isDistinct =
      sender.address === job.hold?.address &&
      sender.address !== hold.address &&
      pattern.poolCount < 2;
    const isSuspect = lapse !== undefined && job.hold?.isAcquired === true;
    const isPromised =
      change === 'replace' ? !isOwnClient : isSuspect && (!isOwnClient || isDistinct);
    if (isPromised && hold.isAcquired && !pattern.isMisfit)
      check(false, protectionOf(lapse, entry), describe);
    this.unguardedCount += 1;
  }

  /** Returns the end of the job's own lease, if that makes it a suspect for this one. */
  #findOpenLapse({ job, sender, hold, entry }: Intrusion): Hold['lapse'] {
    const lost = job.hold;
    if (lost?.lapse === undefined || lost.lease.expiresAtMs === NEVER) return undefined;
    const { lapse, lease, isShortened, isProtected, met = hold } = lost;
    if (isShortened || isProtected || met !== hold) return undefined;
    const endMs = Math.min(lapse.entry.timeMs, lease.expiresAtMs);
    // The release of another job of its client may have been taken for the one that it owed.
    const mayBeSettled = this.#hasOtherRelease(job, sender, lapse.atMicros);
    return mayBeSettled || entry.timeMs - endMs > limits.lapseMsMin ? undefined : lapse;
  }

  #hasOtherRelease(job: Job, { client }: Sender, sinceMicros: number): boolean {
    return this.#lockOf(job.key).jobs.some(({ request }) => {
      if (request === undefined || request.job === job || request.client !== client) return false;
      return isRelease(request.args) && request.answeredAtMicros >= sinceMicros;
    });
  }

  /** Checks a release or extension that has changed nothing. */
  #checkRefusal(request: Request, isError: boolean, span: Span): void {
    const { job, args, client, address } = request;
    const { book, abortsDryRuns, tickMs } = this.#options;
    const { holds } = this.#lockOf(job.key);
    const describe = (): string => show(request);
    const versions = book.versionsBetween(job.key, span.readAtMicros, span.answeredAtMicros);
    const leases = versions.flatMap(({ lease }) => lease ?? []);
    const met = holds.filter(({ lease }) => leases.some(({ token }) => token === lease.token));
    if (args.includes('XX') && isError) {
      const isOwn = met.every((hold) => hold.client === client);
      return check(!isOwn, allowsReplacement, describe);
    }
    const lapse = job.hold?.lapse;
    if (args[0] === 'EVAL' && lapse?.isExpiry && !job.hold?.isCut && !abortsDryRuns) {
      const isOpen = !this.#hasOtherRelease(job, request, lapse.atMicros);
      // A node dates a request by its earliest possible arrival, which may be a tick ago.
      const isSurelyLate = span.readAtMicros >= lapse.atMicros + 1_000 * tickMs;
      if (isOpen && isSurelyLate) this.#expectFinding('late-holder', job, request, describe);
    }
    if (leases.length < versions.length) return;
    const isOwn = (hold: Hold): boolean =>
      args[0] === 'EVAL' ? hold.job === job : hold.address === address;
    check(!met.every(isOwn), allowsHolder, describe);
    if (args[0] === 'EVAL') return;
    if (!isRelease(args)) {
      // The request ran after the first of these states was committed.
      const untilMs = (versions[0]?.timeMs ?? 0) + Number(args.at(-1));
      const isLonger = leases.every(({ expiresAtMs }) => expiresAtMs <= untilMs);
      check(!isLonger, allowsExtension, describe);
    }
    const [hold, other] = met;
    if (hold !== undefined && other === undefined) this.#checkProlonged(hold, request);
  }

  /** Finds the expired lease that justifies a blocked change, and uses it up. */
  #checkProlonged(hold: Hold, request: Request): void {
    const describe = (): string => show(request);
    check(hold.isProtected, 'the log shows each blocked change', describe);
    if (hold.isProlonged) return;
    hold.isProlonged = true;
    const reason = this.#lockOf(hold.lease.key).holds.findLast((each) => {
      const isReleased = each.lapse === undefined || each.isShortened || each.isProlonged;
      const isEarlier = each.lease.token < hold.lease.token;
      return isEarlier && !isReleased && !each.isSpent && each.client === request.client;
    });
    check(reason !== undefined, 'an expired lease prolongs at most one later lease', describe);
    reason.isSpent = true;
  }

  #expectFinding(
    kind: 'lock-taken-away' | 'late-holder',
    job: Job,
    from: Sender,
    describe: () => string,
  ): void {
    // A failover excuses the leases that began before log time ran again.
    if (!this.#options.wasFlawlessSince(job.begunAtMicros - 1_000 * this.#graceMs)) return;
    const findAt = (each: Finding['kind']): number =>
      this.#foundAtMicros.get(`${each} ${from.client} ${job.key}`) ?? -1;
    // A holder that has taken a lock away isn't also reported as late.
    const foundAtMicros = Math.max(findAt(kind), findAt('lock-taken-away'));
    check(foundAtMicros >= job.begunAtMicros, `the doctor misses no ${kind}`, describe);
  }

  /**
   * Without faults, three things delay an expiry: a new leader's pause of log time may not be over,
   * an overloaded node holds the horizon back, and the leader needs up to two ticks to notice.
   */
  #watchDeadline(lock: Lock, lease: Lease, { timeMs }: Entry): void {
    const { scheduler, book, tickMs, wasFlawlessSince } = this.#options;
    if (lease.expiresAtMs === NEVER) return;
    const sinceMicros = scheduler.nowMicros;
    const delayMs = this.#graceMs + timing.expiryDelayMsMax + 2 * tickMs;
    const leftMs = (lease.serverExpiresAtMs - timeMs + delayMs) / (2 - book.rateMax);
    scheduler.after(Math.ceil(1_000 * (leftMs + commitMsMax)), () => {
      if (!wasFlawlessSince(sinceMicros)) return;
      const isKept = lock.current?.lease === lease;
      check(!isKept, 'no lease outlives its deadline', () => `${lease.key} of ${lease.value}`);
    });
  }
}

/** Returns the doctor's note, if the effect is one. */
export function findNote(effect: AppliedEffect): Note | undefined {
  const isNote = effect.kind === 'spublish' && effect.channel === noteChannel;
  return isNote ? decodeNote(effect.message) : undefined;
}

interface Connection {
  readonly peerAddress: string;
  readonly name: string;
}

/** A change of a lease by a job that doesn't hold it. A shorter expiry counts as a release. */
interface Intrusion {
  readonly job: Job;
  readonly sender: Sender;
  readonly hold: Hold;
  readonly change: 'release' | 'replace';
  readonly entry: Entry;
}

function protectionOf(lapse: Hold['lapse'], { term }: Entry): Invariant {
  return lapse === undefined || lapse.entry.term === term
    ? 'the guard protects a lease from late holders'
    : 'every leader protects a lease from late holders';
}

/** Records the promises that the guard would have broken by blocking or reporting this change. */
function countAllowedChange(
  change: { job: Job; hold: Hold; after: Lease | undefined; isHandover: boolean },
  { surplus, handoverCount }: Pattern,
): void {
  const { job, hold, after, isHandover } = change;
  if (job === hold.job) couldFail(allowsHolder);
  if (!isHandover && job.request?.args.includes('XX')) couldFail(allowsReplacement);
  if (after !== undefined && after.expiresAtMs > hold.lease.expiresAtMs) couldFail(allowsExtension);
  if (!isHandover || after !== undefined) return;
  if (handoverCount === 0) couldFail(survivesHandover);
  if (surplus >= regularSurplus && !isCarelessKey(job.key)) couldFail(fitsNoHandovers);
}

/** Returns whether a finding concerns the lease of a delayed job, or else its open request. */
function concernsDelay({ holds }: Lock, { client }: Finding, token: number | undefined): boolean {
  return holds.some(({ lease, job: { isDelayed, request } }) => {
    if (!isDelayed) return false;
    if (token !== undefined) return lease.token === token;
    const isOpen = request?.answeredAtMicros === Number.POSITIVE_INFINITY;
    return isOpen && request.client === clientOf(client);
  });
}

function senderOf({ peerAddress, name }: Connection): Sender {
  // In the log, the name of the user precedes the address of an actor.
  const address = peerAddress.slice(peerAddress.lastIndexOf('@') + 1);
  return { address, client: clientOf({ host: splitAddress(address).host, name }) };
}

function clientOf({ host, name }: Pick<Client, 'host' | 'name'>): string {
  return `${host}/${name}`;
}

function isRelease([name]: readonly string[]): boolean {
  return name === 'DEL' || name === 'UNLINK' || name === 'EVAL';
}

/** Returns whether the request is correct only while its job holds the lock. */
function needsLock({ job, args }: Request): boolean {
  return job.hold?.lease.value === job.owner && !args.includes('NX');
}

function show({ job, args, client }: Request): string {
  return `${args.join(' ')} of ${job.owner} from ${client}`;
}
