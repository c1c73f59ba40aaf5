import { FencepostError } from '../base/errors.ts';
import { quoted } from './errors.ts';
import { runtime } from './runtime.ts';

/** Fewer late tokens may be due to a failover, or to a pause of this process. */
const countMax = 3;
const patienceMs = 5_000;

/**
 * The tokens in a row that have arrived too late to be trusted. Each repetition renews the lease,
 * so a call on a slow link would otherwise keep its lock without ever running its job.
 */
export class LateTokens {
  readonly #name: string;
  readonly #sinceMs = runtime.nowMs();
  #count = 0;

  constructor(name: string) {
    this.#name = name;
  }

  /** @throws FencepostError NO_REPLY once the call should give up */
  add(): void {
    this.#count += 1;
    if (this.#count < countMax || runtime.nowMs() - this.#sinceMs <= patienceMs) return;
    const problem = `each reply for the lock ${quoted(this.#name)} takes most of its time to live`;
    throw new FencepostError('NO_REPLY', `${problem}; raise ttlMs`);
  }
}
