import { setTimeout as delay } from 'node:timers/promises';
import { messageOf } from '../../src/base/errors.ts';
import { eventually } from '../../test/harness/eventually.ts';
import { expectRealTimeBelow } from '../../test/harness/real-time.ts';
import { type HeldLock, type LockSession, pollMs } from '../adapters/lock-client.ts';
import type { ReleaseCheck } from '../suites/lost-releases.ts';

/*
 * Clients that compete for one lock while nodes fail. Their leases are short, because a lost
 * release keeps the lock until it expires. On a busy machine, a lease may therefore expire while
 * its holder works. So only the time in which a client may rely on its lock counts.
 */

export const rivalTtlMs = 2_000;

/** A time in which a client relied on its lock. */
export interface Claim {
  /** The same for the claims after an acquisition and after its extension. */
  readonly holder: string;
  readonly fromMs: number;
  readonly untilMs: number;
  /** The token that the server reported for the client's owner, if any. */
  readonly token: number | undefined;
}

export interface RivalOptions {
  readonly name: string;
  /** Sessions that request the lock from every node. */
  readonly lists: readonly LockSession[];
  /** A session that uses only a node that never fails. */
  readonly oneAddress: LockSession;
  readonly extendsLocks: boolean;
  readonly releases: ReleaseCheck;
}

/** Ends a test in which the lock is stuck. In the stage `timing`, it bounds all turns together. */
const turnMsMax = 60_000;
const waitMs = 1_000;
/** Client and server both truncate times to milliseconds. */
const roundingMs = 2;

export class Rivals {
  /** The extensions and releases that failed although the lease was valid. */
  readonly failures: string[] = [];
  readonly #options: RivalOptions;
  readonly #claims: Claim[] = [];
  readonly #running: readonly Promise<void>[];
  /** The number of turns in which the acquisition, the extension and the release succeeded. */
  readonly #turns = { lists: 0, oneAddress: 0 };
  #attempts = 0;
  #isStopping = false;

  constructor(options: RivalOptions) {
    this.#options = options;
    this.#running = [
      // Most libraries keep their owner while they wait, so a late request meets a later attempt.
      ...options.lists.map((session, at) => this.#compete(session, 'lists', at > 0)),
      this.#compete(options.oneAddress, 'oneAddress', false),
    ];
  }

  get violations(): readonly string[] {
    return [...violationsOf(this.#claims), ...this.#options.releases.lost];
  }

  /** Waits for further turns of the clients with a list. */
  untilServed(count = 3): Promise<void> {
    return this.#untilTurns('lists', count);
  }

  untilOneAddressIsServed(): Promise<void> {
    return this.#untilTurns('oneAddress', 3);
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#running);
  }

  async #untilTurns(kind: RivalKind, count: number): Promise<void> {
    const startMs = performance.now();
    const before = this.#turns[kind];
    for (let turn = 1; turn <= count; turn += 1) {
      const look = () => this.#turns[kind] >= before + turn || undefined;
      await eventually(`turn ${turn} of ${count} (${kind})`, turnMsMax, look);
    }
    expectRealTimeBelow(performance.now() - startMs, turnMsMax);
  }

  async #compete(session: LockSession, kind: RivalKind, waits: boolean): Promise<void> {
    const { name } = this.#options;
    while (!this.#isStopping) {
      this.#attempts += 1;
      const holder = `attempt ${this.#attempts} (${kind})`;
      const sentAtMs = performance.now();
      const acquiring = waits
        ? session.acquire(name, { ttlMs: rivalTtlMs, waitMs })
        : session.tryAcquire(name, rivalTtlMs);
      // After an error, the outcome is unknown. If the lock was acquired, it expires.
      const held = await acquiring.catch(() => undefined);
      if (held !== undefined && (await this.#takeTurn(held, holder, sentAtMs))) {
        this.#turns[kind] += 1;
      }
      // One request is faster than a list, so without a longer pause it would win every time.
      await delay(kind === 'lists' ? pollMs : 10 * pollMs);
    }
  }

  /** Works, extends the lock, works again and releases it. Returns whether all steps succeeded. */
  async #takeTurn(held: HeldLock, holder: string, acquiredAtMs: number): Promise<boolean> {
    let validUntilMs = acquiredAtMs + rivalTtlMs - roundingMs;
    const succeeds = async (step: string, run: () => Promise<unknown>): Promise<boolean> => {
      const outcome = await run().then((result) => result !== false, messageOf);
      if (outcome !== true && performance.now() < validUntilMs) {
        this.failures.push(`the ${step} of ${holder}: ${outcome}`);
      }
      return outcome === true;
    };
    const work = async (): Promise<void> => {
      const fromMs = performance.now();
      await delay(pollMs);
      const token = await held.readToken?.();
      const untilMs = performance.now();
      if (untilMs < validUntilMs) this.#claims.push({ holder, fromMs, untilMs, token });
    };
    const extend = async (): Promise<boolean> => {
      const sentAtMs = performance.now();
      if (!(await held.extend(rivalTtlMs))) return false;
      validUntilMs = sentAtMs + rivalTtlMs - roundingMs;
      await work();
      return true;
    };
    const hasWorked = await succeeds('work', work);
    const isExtended = !this.#options.extendsLocks || (await succeeds('extension', extend));
    const isReleased = await succeeds('release', () =>
      this.#options.releases.release(held, validUntilMs),
    );
    return hasWorked && isExtended && isReleased;
  }
}

type RivalKind = 'lists' | 'oneAddress';

/** Returns the claims that overlap, that the server didn't confirm, or whose token didn't grow. */
export function violationsOf(claims: readonly Claim[]): readonly string[] {
  const sorted = [...claims].sort((left, right) => left.fromMs - right.fromMs);
  return sorted.flatMap(({ holder, fromMs, token }, at) => {
    const previous = sorted[at - 1];
    if (token === undefined) return [`${holder} lost the lock before it expired`];
    if (previous === undefined || previous.holder === holder) return [];
    if (fromMs < previous.untilMs) return [`${holder} overlaps with ${previous.holder}`];
    if (token > (previous.token ?? 0)) return [];
    return [`${holder} has token ${token}, which is not larger than ${previous.token}`];
  });
}
