import { limits } from '../base/limits.ts';
import type { CommittedState } from '../keyspace/committed-state.ts';
import type { PendingDigest } from '../keyspace/digest.ts';
import type { Entry } from '../raft/types.ts';

/** The hash of a replica's state after one entry. */
export interface StateSample {
  readonly index: number;
  readonly term: number;
  readonly fingerprint: string;
}

/** Returns whether an entry is the first one of an interval between comparisons. */
export function beginsPeriod(previousTimeMs: number, timeMs: number): boolean {
  const { comparisonMs } = limits;
  return Math.floor(timeMs / comparisonMs) > Math.floor(previousTimeMs / comparisonMs);
}

/**
 * The latest samples of a replica, for `cluster/state-comparison.ts`. The first entry of each
 * period and of each term is sampled, so all replicas choose the same entries without a message.
 */
export class StateSamples {
  #finished: readonly StateSample[] = [];
  #pending: (Omit<StateSample, 'fingerprint'> & { readonly digest: PendingDigest })[] = [];

  /** The oldest comes first. */
  get finished(): readonly StateSample[] {
    return this.#finished;
  }

  get isHashing(): boolean {
    return this.#pending.length > 0;
  }

  /** @param lastTimeMs the time at the log's end. No peer has kept a sample from long before it */
  take({ index, term, timeMs }: Entry, state: CommittedState, lastTimeMs: number): void {
    if (lastTimeMs - timeMs >= limits.sampleCountMax * limits.comparisonMs) return;
    const sample = { index, term, digest: state.takeDigest() };
    this.#pending = [...this.#pending, sample].slice(-limits.sampleCountMax);
  }

  /** See `PendingDigest.advance`. */
  advance(count: number): number {
    const [first] = this.#pending;
    if (first === undefined) return count;
    const { index, term, digest } = first;
    const leftCount = digest.advance(count);
    if (!digest.isComplete) return leftCount;
    this.#pending.shift();
    const sample = { index, term, fingerprint: digest.finish().fingerprint };
    this.#finished = [...this.#finished, sample].slice(-limits.sampleCountMax);
    return leftCount;
  }
}
