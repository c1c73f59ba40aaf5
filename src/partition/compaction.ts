import { limits } from '../base/limits.ts';
import type { Raft } from '../raft/raft.ts';
import { type Index, indexOf } from '../raft/types.ts';

/** Decides how much of the applied log a replica keeps in memory (thesis 5). */
export class Compaction {
  readonly #raft: Raft;
  #compactedIndex: Index;
  /**
   * The indexes of the latest checkpoints. Once the list is full, entries before the oldest one
   * aren't kept for any follower.
   */
  readonly #checkpoints: Index[] = [];

  /** @param compactedIndex the index of the last entry that is no longer in memory */
  constructor(raft: Raft, compactedIndex: Index) {
    this.#raft = raft;
    this.#compactedIndex = compactedIndex;
  }

  /** Starts over after a snapshot up to `index` has replaced the log. */
  restart(index: Index): void {
    this.#compactedIndex = index;
    this.#checkpoints.length = 0;
  }

  /**
   * Compacts the log after a checkpoint up to `index` is durable. Keeps the entries that slightly
   * lagging followers still need. A follower whose disk or link can't keep up with the writes gets
   * a snapshot instead; otherwise, the leader's memory would fill up.
   */
  upTo(index: Index, appliedIndex: Index): void {
    let keepAfter = Math.min(index, appliedIndex);
    this.#checkpoints.push(indexOf(keepAfter));
    if (this.#checkpoints.length > limits.lagCheckpointCountMax) this.#checkpoints.shift();
    const [oldest = 0] = this.#checkpoints;
    const isFull = this.#checkpoints.length === limits.lagCheckpointCountMax;
    const neededMin = isFull ? Math.min(oldest, keepAfter) : 0;
    for (const { state, isActive, matchIndex } of this.#raft.progress()) {
      if (!isActive || state !== 'replicate') continue;
      keepAfter = Math.min(keepAfter, Math.max(matchIndex, neededMin));
    }
    if (keepAfter > this.#compactedIndex) this.#compact(indexOf(keepAfter));
  }

  /** Returns whether a follower can still continue from the log, but lacks the entry at `index`. */
  hasFollowerBefore(index: Index): boolean {
    return this.#raft.progress().some(({ matchIndex, nextIndex }) => {
      // A former leader that is paused hasn't answered in this term.
      const lastIndex = matchIndex || nextIndex - 1;
      return lastIndex >= this.#compactedIndex && lastIndex < index;
    });
  }

  /**
   * Removes the applied entries from memory on a single node. A cluster must keep them even while
   * it has only one member: a new member continues from a checkpoint, so it needs all later
   * entries.
   */
  maybeDropApplied(appliedIndex: Index): void {
    const count = appliedIndex - this.#compactedIndex;
    const isShort = this.#raft.logBytes < limits.appliedEntryBytesMax;
    if (count === 0 || (count < limits.appliedEntryCountMax && isShort)) return;
    this.#compact(appliedIndex);
  }

  #compact(index: Index): void {
    this.#raft.compact(index);
    this.#compactedIndex = index;
  }
}
