import { messageOf } from '../../src/base/errors.ts';
import type { HeldLock } from '../adapters/lock-client.ts';

/*
 * The rule for tests with faults: if a client has waited for the reply to its release, the lock
 * must be free. After a timeout or a closed connection, a lock can stay on Redis too.
 *
 * A short lease would expire before its test ends, so `ReleaseCheck` looks after every release.
 * For long leases, `node-faults/jobs.ts` explains the locks that are left at the end.
 */

/** Returns whether a library's error quotes the reply with which the server drops a command. */
export function isLateReply(failure: unknown): boolean {
  return /\bLATE\b/.test(messageOf(failure));
}

export interface ReleaseCheckOptions {
  /** Asks a healthy node for the token or owner of the lock. Returns undefined if it is free. */
  readonly findLease: () => Promise<number | string | undefined>;
  /** A slower release isn't checked, because some libraries report success after a timeout. */
  readonly releaseMsMax?: number;
}

/** Checks the releases of one lock. */
export class ReleaseCheck {
  readonly lost: string[] = [];
  readonly #options: ReleaseCheckOptions;

  constructor(options: ReleaseCheckOptions) {
    this.#options = options;
  }

  /**
   * Releases the lock, and passes on the library's result or error.
   *
   * @param validUntilMs after this time, the lease on the server may be that of the next holder
   */
  async release(held: HeldLock, validUntilMs: number): Promise<boolean | undefined> {
    const { releaseMsMax = Number.POSITIVE_INFINITY } = this.#options;
    const lease = await this.#findLease();
    const sentAtMs = performance.now();
    const releasing = held.release();
    const hasWaited = await releasing.then(
      (result) => result === true && performance.now() - sentAtMs < releaseMsMax,
      isLateReply,
    );
    const isOwnLease = lease !== undefined && sentAtMs < validUntilMs;
    if (hasWaited && isOwnLease && (await this.#findLease()) === lease) {
      this.lost.push(`lease ${lease} is still held after its release`);
    }
    return await releasing;
  }

  /** A read can fail during an election, which must not keep the client from releasing. */
  #findLease(): Promise<number | string | undefined> {
    return this.#options.findLease().catch(() => undefined);
  }
}
