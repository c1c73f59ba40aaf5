import {
  type Entry,
  type HardState,
  type Index,
  NO_REPLICA,
  type ReplicaId,
  type Term,
} from '../../../src/raft/types.ts';
import type { Append } from '../../../src/store/log-format.ts';
import { check } from '../checkers/violation.ts';

/** The log and hard state that a process recovered from its disk. */
export interface RecoveredLog {
  readonly hardState: HardState | undefined;
  readonly baseIndex: number;
  readonly entries: readonly Entry[];
  /** The replica's id after the restart. */
  readonly self: ReplicaId;
}

/**
 * The log of one replica, reconstructed from its disk writes and their completions. It outlives the
 * process: durable entries must still exist when the next process starts.
 */
export class ReplicaLog {
  /** The index of the last entry that only a checkpoint contains. */
  #baseIndex = 0;
  #terms: number[] = [];
  #durableIndex = 0;
  #durableTerm = 0;
  #durableVote = 0;
  /** The last index of a snapshot that is being written. The log may continue after it. */
  #installingIndex = 0;

  get lastIndex(): number {
    return this.#baseIndex + this.#terms.length;
  }

  get durableIndex(): number {
    return this.#durableIndex;
  }

  get baseIndex(): number {
    return this.#baseIndex;
  }

  /** Returns the term of an entry, or undefined if the log doesn't contain the entry. */
  findTerm(index: number): number | undefined {
    return this.#terms[index - this.#baseIndex - 1];
  }

  /** Returns whether the entry is known to be on disk, in the log or in a checkpoint. */
  hasDurable(index: Index, term: Term): boolean {
    if (index <= this.#baseIndex) return true;
    return index <= this.#durableIndex && this.findTerm(index) === term;
  }

  /** Records entries that the replica is writing. */
  written(entries: readonly Entry[]): void {
    const [first] = entries;
    if (first === undefined) return;
    const at = first.index - this.#baseIndex - 1;
    check(at >= 0 && at <= this.#terms.length, 'the log has no gaps', () => {
      return `entry ${first.index} after ${this.lastIndex}`;
    });
    this.#terms.length = at;
    this.#durableIndex = Math.min(this.#durableIndex, first.index - 1);
    for (const entry of entries) this.#terms.push(entry.term);
  }

  /** Records that the disk reported entries as durable. */
  durable({ hardState, entries }: Append): void {
    if (hardState !== undefined) {
      this.#durableTerm = hardState.term;
      this.#durableVote = hardState.votedFor;
    }
    const last = entries.at(-1);
    if (last === undefined || this.findTerm(last.index) !== last.term) return;
    this.#durableIndex = Math.max(this.#durableIndex, last.index);
  }

  /**
   * Records that a snapshot is being written. A crash may now leave either the old data or the
   * snapshot.
   */
  installing(index: number): void {
    this.#installingIndex = index;
  }

  /** Records that a snapshot is durable and the log continues after it. */
  restart(baseIndex: number): void {
    this.#baseIndex = baseIndex;
    this.#terms = [];
    this.#durableIndex = baseIndex;
  }

  /**
   * Records the log that a process recovered, and checks that no durable entry is missing.
   */
  recovered({ hardState, baseIndex, entries }: RecoveredLog): void {
    this.#checkEntries(baseIndex, entries);
    this.#checkVote(hardState);
    this.#baseIndex = baseIndex;
    this.#terms = entries.map(({ term }) => term);
    // Opening the log syncs all of it.
    this.#durableIndex = entries.at(-1)?.index ?? baseIndex;
  }

  #checkEntries(baseIndex: number, entries: readonly Entry[]): void {
    const durableIndex = this.#durableIndex;
    const isInstalled = baseIndex > 0 && baseIndex === this.#installingIndex;
    if (durableIndex === 0 || isInstalled) return;
    const lastIndex = entries.at(-1)?.index ?? baseIndex;
    check(lastIndex >= durableIndex, 'durable entries survive a restart', () => {
      return `the log ends at ${lastIndex}, ${durableIndex} was durable`;
    });
    const known = this.findTerm(durableIndex);
    if (durableIndex <= baseIndex || known === undefined) return;
    const found = entries.find(({ index }) => index === durableIndex)?.term;
    check(found === known, 'durable entries survive a restart', () => {
      return `entry ${durableIndex} has term ${found}, ${known} was durable`;
    });
  }

  #checkVote(hardState: HardState | undefined): void {
    if (this.#durableTerm === 0) return;
    const term = hardState?.term ?? 0;
    const vote = hardState?.votedFor ?? NO_REPLICA;
    const kept = this.#durableVote === NO_REPLICA || vote === this.#durableVote;
    check(
      term > this.#durableTerm || (term === this.#durableTerm && kept),
      'votes survive a restart',
      () => {
        return (
          `term ${term} with the vote ${vote} was recovered, ` +
          `${this.#durableTerm} with ${this.#durableVote} was durable`
        );
      },
    );
  }
}
