import { FencepostError } from '../../../src/base/errors.ts';
import { ReplyError } from '../../../src/client/errors.ts';
import { isTemporary } from '../../../src/client/routing/failures.ts';
import { pause } from '../../../src/client/timers.ts';
import { type FencepostClient, type Lock, LockTimeoutError } from '../../../src/index.ts';
import { elapse } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import type { Prng } from '../../harness/prng.ts';
import type { Hold, Holds } from './holds.ts';
import type { NamedClient, Service } from './service.ts';

/** The events that every run must have. */
export const requiredEvents = [
  'exclusive',
  'shared',
  'semaphore',
  'several names',
  'chosen owner',
  'short lease',
  'aborted',
  'timed out',
  'call',
] as const;

export type CallerEvent =
  | (typeof requiredEvents)[number]
  | 'started'
  | 'closed while waiting'
  | 'closed while holding'
  | 'blocked by its own lease'
  | 'no reply'
  | 'release rejected';

/** The state that all callers share. */
export interface Stage {
  readonly holds: Holds;
  /** A client that is never closed, and whose links are never cut. */
  readonly witness: FencepostClient;
  readonly events: Map<CallerEvent, number>;
  readonly violations: string[];
  /** How often each chosen owner has asked for a lock. */
  readonly callCounts: Map<string, number>;
  /** How many increments of `counterName` have certainly run, and how many were asked for. */
  readonly increments: { confirmed: number; asked: number };
  /** Returns whether a fault may have left an earlier lease of a chosen owner. */
  mayBeLeft(owner: string, names: readonly string[]): boolean;
}

export interface Round {
  /** Each round has its own locks, so a lock that is left behind stays until the last check. */
  readonly number: number;
  /** Ends the round. Most waits share this signal, as they would that of a shutdown. */
  readonly signal: AbortSignal;
}

export const counterName = 'increments';

/** No test runs for so long, so a lease that is left behind can't expire. */
const longTtlMs = 3_600_000;

/** A few leases are so short that their releases race with extensions. */
const shortTtlMs = 600;

const lockGroupCount = 6;

/** A caller pauses for longer after an outage. Otherwise, a busy machine would never catch up. */
const pauseMsMax = { usual: 400, afterOutage: 4_000 };

const replyMsMax = 60_000;

/** One task of an application. It takes one lock after another, in random ways. */
export class Caller {
  readonly #id: number;
  readonly #service: Service;
  readonly #stage: Stage;
  readonly #prng: Prng;

  constructor(id: number, service: Service, stage: Stage, prng: Prng) {
    this.#id = id;
    this.#service = service;
    this.#stage = stage;
    this.#prng = prng;
  }

  async run(round: Round): Promise<void> {
    for (let hasFailed = false; ;) {
      const { usual, afterOutage } = pauseMsMax;
      await pause(this.#prng.below(hasFailed ? afterOutage : usual), round.signal);
      const named = await this.#service.current;
      if (round.signal.aborted) return;
      this.#note('started');
      const step = this.#prng.oneIn(8) ? this.#call(named.client) : this.#lock(named, round);
      hasFailed = false;
      try {
        await step;
      } catch (failure) {
        this.#noteFailure(failure, named.client);
        hasFailed = isOutage(failure);
      }
    }
  }

  async #call(client: FencepostClient): Promise<void> {
    const { increments } = this.#stage;
    // A blocking call takes a connection, so only the first callers make them.
    if (this.#id < 4) await client.call('BLPOP', 'empty', '0.05');
    increments.asked += 1;
    await client.call('INCR', counterName);
    increments.confirmed += 1;
    this.#note('call');
  }

  async #lock({ client, name }: NamedClient, round: Round): Promise<void> {
    const { holds, callCounts } = this.#stage;
    const prng = this.#prng;
    const { kind, names, mode } = this.#chooseLock(round);
    // The caller uses its owner again and again, which a delayed release could harm.
    const owner = this.#id % 5 === 0 ? `${name}:caller-${this.#id}` : undefined;
    const isShort = owner === undefined && prng.oneIn(20);
    const holdMs = isShort ? prng.between(150, 250) : prng.below(20);
    if (owner !== undefined) callCounts.set(owner, (callCounts.get(owner) ?? 0) + 1);
    const tokenBefore = holds.tokenOf(names);
    const mayContinue = () => owner !== undefined && this.#stage.mayBeLeft(owner, names);
    const acquired = client.acquire(names, {
      ttlMs: isShort ? shortTtlMs : longTtlMs,
      waitMs: prng.pick([0, prng.between(1, 100), prng.between(100, 1_000), 10_000]),
      signal: prng.oneIn(3) ? abortAfter(prng.below(prng.pick([5, 100, 1_500]))) : round.signal,
      ...(mode === 'shared' && { shared: true }),
      ...(typeof mode === 'number' && { limit: mode }),
      ...(owner !== undefined && { owner }),
    });
    const lock = await acquired.catch((failure: unknown) => {
      // The server refuses an owner whose earlier lease on the lock has another mode.
      if (failure instanceof ReplyError && failure.code === 'ERR' && mayContinue()) return;
      throw failure;
    });
    if (lock === undefined) return this.#note('blocked by its own lease');
    const hold: Hold = {
      names,
      mode,
      owner: lock.owner,
      token: lock.token,
      mayContinue: mayContinue(),
      isTrusted: () => !isShort || lock.trustedMs > 0,
    };
    holds.begin(hold, tokenBefore);
    this.#note(kind);
    if (owner !== undefined) this.#note('chosen owner');
    if (isShort) this.#note('short lease');
    await elapse(holdMs);
    holds.end(hold);
    if (!client.isClosed) await this.#release(lock, hold, isShort);
    else if (!isShort) await this.#releaseAbandoned(hold);
  }

  #chooseLock({ number }: Round): Pick<Hold, 'names' | 'mode'> & { readonly kind: CallerEvent } {
    // Some calls take a free lock, so a round ends even if excused leases block the busy ones.
    const group = this.#prng.oneIn(5) ? this.#prng.u32() : this.#prng.below(lockGroupCount);
    const prefix = `{${number}.${group}}`;
    const [one, other] = this.#prng.pick(['ab', 'bc', 'ca']);
    const names = [`${prefix}${one}`];
    return this.#prng.pick([
      { kind: 'exclusive', names, mode: 'exclusive' },
      { kind: 'shared', names, mode: 'shared' },
      { kind: 'semaphore', names: [`${prefix}permits`], mode: 3 },
      { kind: 'several names', names: [...names, `${prefix}${other}`], mode: 'exclusive' },
    ] as const);
  }

  async #release(lock: Lock, { owner, names }: Hold, isShort: boolean): Promise<void> {
    const { violations } = this.#stage;
    try {
      const wasHeld = await lock.release();
      if (!wasHeld && !isShort) violations.push(`${owner} lost ${names.join()} while it held it`);
    } catch (failure) {
      this.#note('release rejected');
      throw failure;
    }
  }

  /** `close` leaves a caller's lock to expire. The witness does that, so that others get a turn. */
  async #releaseAbandoned({ owner, names }: Hold): Promise<void> {
    const { witness, violations } = this.#stage;
    const ask = (command: string, ...args: readonly string[]) =>
      eventually(`a reply to ${command}`, replyMsMax, () =>
        witness.call(command, ...args).catch(() => undefined),
      );
    this.#note('closed while holding');
    for (const name of names) {
      const lease = await ask('KGET', name, 'OWNER', owner);
      if (lease === null) violations.push(`close() released ${name}, which ${owner} held`);
      await ask('KUNLOCK', name, owner);
    }
  }

  #noteFailure(failure: unknown, client: FencepostClient): void {
    if (failure instanceof Aborted) this.#note('aborted');
    else if (failure instanceof LockTimeoutError) this.#note('timed out');
    else if (isOutage(failure)) this.#note('no reply');
    else if (client.isClosed && !(failure instanceof ReplyError))
      this.#note('closed while waiting');
    else this.#stage.violations.push(`caller ${this.#id} got an unexpected error: ${failure}`);
  }

  #note(event: CallerEvent): void {
    this.#stage.events.set(event, (this.#stage.events.get(event) ?? 0) + 1);
  }
}

/** The reason of the callers' signals. */
export class Aborted extends Error {}

function abortAfter(ms: number): AbortSignal {
  const aborter = new AbortController();
  setTimeout(() => aborter.abort(new Aborted()), ms).unref();
  return aborter.signal;
}

function isOutage(failure: unknown): boolean {
  if (failure instanceof ReplyError) return isTemporary(failure);
  return failure instanceof FencepostError && failure.code === 'NO_REPLY';
}
