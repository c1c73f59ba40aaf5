import { hasImpliedExpiry } from './grant.ts';
import type { Hold } from './hold.ts';
import { NEVER } from './lease.ts';

export interface ExpiryOptions {
  /** The margin for clock drift, as a percentage of a lease's remaining time (`lease-guard`). */
  readonly leaseGuardPercent: number | 'auto';
  /** The longest time to live of a lease, in ms (`max-ttl`); 0, the default, allows any. */
  readonly ttlMsMax?: (() => number) | undefined;
}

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
  at(requestedMs: number, nowMs: number): Expiry {
    const latestMs = nowMs + this.ttlMsMax;
    const isImplied = requestedMs === NEVER;
    if (isImplied && latestMs === Number.POSITIVE_INFINITY) return WITHOUT_EXPIRY;
    const expiresAtMs = isImplied ? latestMs : Math.min(requestedMs, latestMs);
    const remainingMs = Math.max(0, expiresAtMs - nowMs);
    const guardMs = Math.ceil(this.#guardMs(remainingMs));
    return { expiresAtMs, serverExpiresAtMs: expiresAtMs + guardMs, isImplied };
  }

  /** Like `at`, for a lease or hold that already has an expiry. */
  move(hold: Hold, requestedMs: number, nowMs: number): Expiry {
    const moved = this.at(requestedMs, nowMs);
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
    if (existing === undefined) return isCounter ? WITHOUT_EXPIRY : this.at(NEVER, nowMs);
    const { expiresAtMs, serverExpiresAtMs } = existing;
    const isImplied = hasImpliedExpiry(existing);
    return isImplied && isCounter ? WITHOUT_EXPIRY : { expiresAtMs, serverExpiresAtMs, isImplied };
  }

  /** By default 1 % up to 100 ms, or 0.1 % if that is more: 1 % of a day would be 14 minutes. */
  #guardMs(remainingMs: number): number {
    const percent = this.#guardPercent;
    if (percent !== 'auto') return (remainingMs * percent) / 100;
    return Math.max(Math.min(remainingMs / 100, 100), remainingMs / 1_000);
  }
}
