import { hasImpliedExpiry } from './grant.ts';
import type { Hold } from './hold.ts';
import { NEVER } from './lease.ts';

export interface ExpiryOptions {
  /** The margin for clock drift, as a percentage of a lease's remaining time (`lease-guard`). */
  readonly leaseGuardPercent: number | 'auto';
  /** The longest time to live of a lease, in ms (`max-ttl`); 0, the default, allows any. */
  readonly ttlMsMax?: (() => number) | undefined;
}

/**
 * The family of the command that sets an expiry: Redis' commands, or Fencepost's own lock commands.
 * It decides the default margin. A lease stores only the resulting time.
 */
export type CommandFamily = 'redis' | 'fencepost';

export interface Expiry extends Pick<Hold, 'expiresAtMs' | 'serverExpiresAtMs'> {
  /** Whether the client asked for no expiry, but `max-ttl` sets one. */
  readonly isImplied: boolean;
}

export const WITHOUT_EXPIRY: Expiry = {
  expiresAtMs: NEVER,
  serverExpiresAtMs: NEVER,
  isImplied: false,
};

/** Decides when leases expire. All times are log times. */
export class ExpiryRules {
  readonly #guardPercent: ExpiryOptions['leaseGuardPercent'];
  readonly #ttlMsMax: () => number;

  constructor({ leaseGuardPercent, ttlMsMax = () => 0 }: ExpiryOptions) {
    this.#guardPercent = leaseGuardPercent;
    this.#ttlMsMax = ttlMsMax;
  }

  get ttlMsMax(): number {
    return this.#ttlMsMax() || Number.POSITIVE_INFINITY;
  }

  /** Applies the longest time to live (`max-ttl`), and adds the margin for clock drift. */
  at(requestedMs: number, nowMs: number, family: CommandFamily): Expiry {
    const latestMs = nowMs + this.ttlMsMax;
    const isImplied = requestedMs === NEVER;
    if (isImplied && latestMs === Number.POSITIVE_INFINITY) return WITHOUT_EXPIRY;
    const expiresAtMs = isImplied ? latestMs : Math.min(requestedMs, latestMs);
    const remainingMs = Math.max(0, expiresAtMs - nowMs);
    const guardMs = Math.ceil(this.#guardMs(remainingMs, family));
    return { expiresAtMs, serverExpiresAtMs: expiresAtMs + guardMs, isImplied };
  }

  /** Like `at`, for a lease or hold that already has an expiry. */
  move(hold: Hold, requestedMs: number, nowMs: number, family: CommandFamily): Expiry {
    const moved = this.at(requestedMs, nowMs, family);
    // A repeated KLOCK writes the old expiry again, which a lowered `max-ttl` must not shorten.
    const isKept = family === 'fencepost' && requestedMs === hold.expiresAtMs;
    if (isKept && moved.expiresAtMs !== requestedMs) {
      return {
        expiresAtMs: requestedMs,
        serverExpiresAtMs: hold.serverExpiresAtMs,
        isImplied: false,
      };
    }
    // The owner may still rely on the margin of its earlier request, unless it gives up that time.
    const isExtension = hold.expiresAtMs !== NEVER && moved.expiresAtMs >= hold.expiresAtMs;
    if (!isExtension || moved.serverExpiresAtMs >= hold.serverExpiresAtMs) return moved;
    return { ...moved, serverExpiresAtMs: hold.serverExpiresAtMs };
  }

  /**
   * Returns the expiry of a value that changes without a new one.
   *
   * @param isCounter whether a number is incremented. `max-ttl` then doesn't apply, because
   *   libraries count their own fencing tokens, which must never start again.
   */
  keep(existing: Hold | undefined, nowMs: number, isCounter: boolean): Expiry {
    if (existing === undefined) return isCounter ? WITHOUT_EXPIRY : this.at(NEVER, nowMs, 'redis');
    const { expiresAtMs, serverExpiresAtMs } = existing;
    const isImplied = hasImpliedExpiry(existing);
    return isImplied && isCounter ? WITHOUT_EXPIRY : { expiresAtMs, serverExpiresAtMs, isImplied };
  }

  /**
   * Returns the margin, which by default is 1 % up to 100 ms. Fencepost's commands get 0.1 % if
   * that is more. Redis' commands don't, because programs count on Redis' punctual expiry: an
   * hourly job that locks with `SET NX EX 3599` would skip every second run.
   */
  #guardMs(remainingMs: number, family: CommandFamily): number {
    const percent = this.#guardPercent;
    if (percent !== 'auto') return (remainingMs * percent) / 100;
    const cappedMs = Math.min(remainingMs / 100, 100);
    return family === 'redis' ? cappedMs : Math.max(cappedMs, remainingMs / 1_000);
  }
}
