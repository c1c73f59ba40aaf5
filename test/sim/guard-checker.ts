import { limits } from '../../src/base/limits.ts';
import type { Finding } from '../../src/doctor/finding.ts';
import { type AppliedEffect, isKeyEffect, keyOf, leaseAfter } from '../../src/keyspace/effect.ts';
import { holderOf } from '../../src/keyspace/grant.ts';
import { type Lease, NEVER } from '../../src/keyspace/lease.ts';
import type { Entry } from '../../src/raft/types.ts';
import type { Reply } from '../../src/resp/reply.ts';
import type { LeaseBook } from './lease-book.ts';
import type { Span } from './reply-checker.ts';
import type { Scheduler } from './scheduler.ts';
import { check } from './violation.ts';

/** The locks of `WorkerClient`. Only the second one is sometimes acquired without an expiry. */
export const carelessKeys = ['careless:0', 'careless:1'] as const;

/** The name of the workers that the server can't tell apart. */
export const twinName = 'twin';

export function isCarelessKey(key: string): boolean {
  return key.startsWith('careless:');
}

/** One attempt of a worker to acquire a lock, and its requests until it releases the lock. */
export interface Job {
  readonly key: string;
  readonly owner: string;
  /** The name of its client. */
  readonly name: string;
  readonly begunAtMicros: number;
  /** Set if its lease has ended without its release. */
  lapse: Lapse | undefined;
  hasSentRelease: boolean;
  /** Whether its lease comes from a `SET XX`, so that only the guard knows it as a lock. */
  hasReplaced: boolean;
  /** Whether a twin's release of its lease was withheld. Its lapse inherits that older doubt. */
  isDoubted: boolean;
  /** When a node answered its release, if the doctor has seen that as one. */
  releasedAtMicros: number;
}

interface Lapse {
  readonly index: number;
  /** The log time at which the lease ended, or would have expired if that is earlier. */
  readonly timeMs: number;
  readonly isExpiry: boolean;
  /** Whether the leader couldn't know that it ended a lease against its holder's will. */
  readonly isUnnoticed: boolean;
}

export interface GuardCheckerOptions {
  readonly scheduler: Scheduler;
  readonly book: LeaseBook;
  readonly isGuarded: boolean;
  /** Whether a dry run may run out of time, so that the doctor can't judge a script. */
  readonly abortsDryRuns: boolean;
  readonly wasFlawlessSince: (sinceMicros: number) => boolean;
}

/** A change of a lease by a worker that doesn't hold it. */
interface Intrusion {
  readonly job: Job;
  readonly holder: Job;
  readonly lease: Lease;
  readonly entry: Entry;
  /** See `GuardChecker.committed`. */
  readonly memoryIndex: number;
}

/** In a cluster without faults, a lease expires within this time after its deadline. */
const expiryMicrosMax = 3_000_000;

/**
 * Follows the leases of careless workers in the committed log. Checks that the guard protects each
 * lease from late holders and withholds nothing else, and that the doctor misses no late holder.
 */
export class GuardChecker {
  /** Changes of another worker's lease, and those of them that the guard couldn't prevent. */
  takenCount = 0;
  unguardedCount = 0;
  withheldCount = 0;
  readonly #options: GuardCheckerOptions;
  readonly #byOwner = new Map<string, Job>();
  /** The job that has last used each connection. */
  readonly #byAddress = new Map<string, Job>();
  /** The jobs that have lost a lease, by client name and key. */
  readonly #lapsed = new Map<string, Job[]>();
  readonly #leases = new Map<string, Lease | undefined>();
  /** The time of the last finding, by kind, client name and key. */
  readonly #foundAtMicros = new Map<string, number>();
  /** The index of the entry with the last intrusion, by client name and key. */
  readonly #intrusions = new Map<string, number>();

  constructor(options: GuardCheckerOptions) {
    this.#options = options;
  }

  begin(claim: Pick<Job, 'key' | 'owner' | 'name'>): Job {
    const job: Job = {
      ...claim,
      begunAtMicros: this.#options.scheduler.nowMicros,
      lapse: undefined,
      hasSentRelease: false,
      hasReplaced: false,
      isDoubted: false,
      releasedAtMicros: Number.POSITIVE_INFINITY,
    };
    this.#byOwner.set(job.owner, job);
    return job;
  }

  sent(job: Job, args: readonly string[], address: string): void {
    this.#byAddress.set(address, job);
    job.hasSentRelease ||= isRelease(args);
  }

  /** Call this before `committed` for the same entry. */
  found({ kind, client, key }: Pick<Finding, 'kind' | 'client' | 'key'>): void {
    this.#foundAtMicros.set(`${kind} ${client.name} ${key}`, this.#options.scheduler.nowMicros);
  }

  /** Returns whether the client has changed another worker's lease in this entry. */
  hasIntruded({ client, key }: Pick<Finding, 'client' | 'key'>, { index }: Entry): boolean {
    return this.#intrusions.get(`${client.name} ${key}`) === index;
  }

  /**
   * @param memoryIndex the index of the checkpoint or snapshot from which the entry's leader has
   *   started. It knows no lapse up to this index.
   */
  committed(entry: Entry, effects: readonly AppliedEffect[], memoryIndex: number): void {
    let cause: AppliedEffect | undefined;
    for (const effect of effects) {
      if (effect.kind === 'force' || (effect.kind === 'actor' && cause === undefined))
        cause = effect;
      if (effect.kind === 'flush') cause = undefined;
      if (!isKeyEffect(effect)) continue;
      const { key } = keyOf(effect);
      if (isCarelessKey(key)) {
        const before = this.#leases.get(key);
        const after = leaseAfter(effect);
        this.#leases.set(key, after);
        const by = effect.kind === 'expire' ? effect : cause;
        if (before !== undefined) this.#changed(before, after, by, { entry, memoryIndex });
        if (after !== undefined) this.#watchDeadline(after, entry);
      }
      cause = undefined;
    }
  }

  /** Checks the reply to a request that has run. */
  answered(job: Job, args: readonly string[], reply: Reply, span: Span): void {
    if (args[0] === 'KFORCE' || args.includes('NX')) return;
    const isDone = reply.kind === 'simple' || (reply.kind === 'integer' && reply.value === 1);
    if (!isDone) this.#checkRefusal(job, args, span);
    const isUnderstood = args[0] !== 'EVAL' || !this.#options.abortsDryRuns;
    if (isRelease(args) && isUnderstood) job.releasedAtMicros = span.answeredAtMicros;
  }

  #changed(
    lease: Lease,
    after: Lease | undefined,
    cause: AppliedEffect | undefined,
    place: Pick<Intrusion, 'entry' | 'memoryIndex'>,
  ): void {
    const holder = this.#byOwner.get(lease.value);
    if (holder === undefined) throw new RangeError(`no worker has the owner ${lease.value}`);
    const { index, timeMs } = place.entry;
    const isUnknown = holder.hasReplaced && !this.#options.isGuarded;
    if (cause?.kind === 'expire' || cause?.kind === 'force') {
      const isExpiry = cause.kind === 'expire';
      const endMs = isExpiry ? lease.expiresAtMs : timeMs;
      return this.#lose(holder, { index, timeMs: endMs, isExpiry, isUnnoticed: isUnknown });
    }
    // The log names no actor for the connection that acquired the lease.
    const address = cause?.kind === 'actor' ? cause.peerAddress : holderOf(lease)?.peerAddress;
    const job = this.#byAddress.get(address ?? '');
    if (job === undefined) throw new RangeError(`no worker has the address ${address}`);
    if (job === holder) return;
    const intrusion = { job, holder, lease, ...place };
    const isUnnoticed = this.#isUnnoticed(intrusion);
    this.#checkIntrusion(intrusion, isUnnoticed, after);
    if (after?.value === lease.value) return;
    job.hasReplaced ||= after !== undefined;
    this.#lose(holder, { index, timeMs, isExpiry: false, isUnnoticed });
  }

  #lose(job: Job, lapse: Lapse): void {
    job.lapse = lapse;
    const id = `${job.name} ${job.key}`;
    this.#lapsed.set(id, [...this.#lapsedLike(job), job]);
  }

  /** Returns the jobs of the same client that have lost a lease on the same key. */
  #lapsedLike({ name, key }: Job): readonly Job[] {
    return this.#lapsed.get(`${name} ${key}`) ?? [];
  }

  /** Returns whether the leader can't attribute the request to the lapse of the intruder. */
  #isUnnoticed({ job, holder, entry, memoryIndex }: Intrusion): boolean {
    const { lapse, name, begunAtMicros } = job;
    if (lapse === undefined) return false;
    const lateMs = entry.timeMs - lapse.timeMs;
    if (lapse.isUnnoticed || lapse.index <= memoryIndex || lateMs > limits.lapseMsMin) return true;
    if (name !== holder.name) return false;
    // A lapse casts doubt on its client's own lease only briefly, and until a connection closes.
    if (job.isDoubted) return true;
    return lateMs > limits.doubtMsMin || !this.#options.wasFlawlessSince(begunAtMicros);
  }

  #checkIntrusion(intrusion: Intrusion, isUnnoticed: boolean, after: Lease | undefined): void {
    const { isGuarded } = this.#options;
    const { job, holder, lease, entry } = intrusion;
    const describe = (): string =>
      `${job.owner} of ${job.name} changes the lease of ${holder.owner} in entry ${entry.index}`;
    this.takenCount += 1;
    this.#intrusions.set(`${job.name} ${job.key}`, entry.index);
    const isTwin = job.name === holder.name;
    if (isGuarded && lease.expiresAtMs !== NEVER) {
      // Of two requests that look the same, the guard withholds the first release. It withholds no
      // extension, which may be the holder's.
      const isLonger = after?.value === lease.value && after.expiresAtMs >= lease.expiresAtMs;
      if (isTwin && (holder.hasSentRelease || isLonger)) return;
      check(isUnnoticed, 'the guard protects a lease from late holders', describe);
      this.unguardedCount += 1;
    } else if (!isTwin && !isUnnoticed && after?.value !== lease.value) {
      this.#expectFinding('lock-taken-away', job, describe);
    }
  }

  /** Checks a release or extension that has changed nothing. */
  #checkRefusal(job: Job, args: readonly string[], span: Span): void {
    const { book, isGuarded, abortsDryRuns } = this.#options;
    const describe = (): string => `${args.join(' ')} of ${job.owner} from ${job.name}`;
    const versions = book.versionsBetween(job.key, span.readAtMicros, span.answeredAtMicros);
    const leases = versions.flatMap(({ lease }) => lease ?? []);
    const isOwn = ({ value }: Lease): boolean => value === job.owner;
    // The DEL of a twin may have settled the lapse.
    const wasLate = job.lapse?.isExpiry === true && !leases.some(isOwn) && job.name !== twinName;
    if (args[0] === 'EVAL' && wasLate && !abortsDryRuns)
      this.#expectFinding('late-holder', job, describe);
    if (leases.length < versions.length) return;
    if (args[0] === 'EVAL') {
      return check(!leases.every(isOwn), 'the guard lets a holder use its lease', describe);
    }
    this.withheldCount += 1;
    for (const { value } of isRelease(args) ? leases : []) {
      const holder = this.#byOwner.get(value);
      if (holder?.name === job.name) holder.isDoubted = true;
    }
    const expires = leases.some(({ expiresAtMs }) => expiresAtMs !== NEVER);
    check(isGuarded && expires, 'the guard keeps only guarded leases that expire', describe);
    const isOpen = (other: Job): boolean => other.releasedAtMicros >= span.readAtMicros;
    const isSuspect = !leases.every(isOwn) || this.#lapsedLike(job).some(isOpen);
    check(isSuspect, 'the guard lets a holder use its lease', describe);
  }

  #expectFinding(kind: Finding['kind'], job: Job, describe: () => string): void {
    const { wasFlawlessSince, scheduler } = this.#options;
    // A failover excuses late requests for some time.
    if (!wasFlawlessSince(job.begunAtMicros - limits.retryMsMax * 1_000)) return;
    const findAt = (each: Finding['kind']): number =>
      this.#foundAtMicros.get(`${each} ${job.name} ${job.key}`) ?? -1;
    // A holder that has taken a lock away isn't also reported as late.
    const foundAtMicros = Math.max(findAt(kind), findAt('lock-taken-away'));
    check(foundAtMicros >= job.begunAtMicros, `the doctor misses no ${kind}`, () => {
      return `${describe()} at ${scheduler.nowMs} ms`;
    });
  }

  #watchDeadline(lease: Lease, { timeMs }: Entry): void {
    const { scheduler, book, wasFlawlessSince } = this.#options;
    if (lease.expiresAtMs === NEVER) return;
    const sinceMicros = scheduler.nowMicros;
    const leftMicros = (1_000 * (lease.serverExpiresAtMs - timeMs)) / (2 - book.rateMax);
    scheduler.after(Math.ceil(leftMicros) + expiryMicrosMax, () => {
      const isKept = this.#leases.get(lease.key) === lease && wasFlawlessSince(sinceMicros);
      check(!isKept, 'no lease outlives its deadline', () => `${lease.key} of ${lease.value}`);
    });
  }
}

function isRelease([name]: readonly string[]): boolean {
  return name === 'DEL' || name === 'UNLINK' || name === 'EVAL';
}
