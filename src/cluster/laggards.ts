import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import type { Raft } from '../raft/raft.ts';
import type { ReplicaId } from '../raft/types.ts';

/** The state of a leader's log at one check. */
interface Mark {
  readonly commitIndex: number;
  readonly lastIndex: number;
}

export type LedLog = Pick<
  Raft,
  'self' | 'term' | 'commitIndex' | 'lastIndex' | 'durableIndex' | 'progress'
>;

/**
 * Finds the replicas of one partition that don't acknowledge the entries of its leader in time.
 *
 * A replica is compared with the majority, so equally slow disks or distant nodes make none of them
 * lag. Only if an entry stays uncommitted until its clients time out can a majority lag.
 */
export class LagWatch {
  #term = 0;
  /** The latest is first. */
  #marks: Mark[] = [];

  /**
   * Called on the leader, every `timing.healthMs`.
   *
   * @param wasLagging the last verdict, which may be that of the previous leader
   */
  check(raft: LedLog, wasLagging: (id: ReplicaId) => boolean): readonly ReplicaId[] {
    const { self, term, commitIndex, lastIndex, durableIndex } = raft;
    if (term !== this.#term) this.#marks = [];
    this.#term = term;
    this.#marks.unshift({ commitIndex, lastIndex });
    this.#marks.length = Math.min(this.#marks.length, limits.leaderWaitMs / timing.healthMs + 1);
    const dueIndex = Math.max(
      this.#findMark(timing.lagMs)?.commitIndex ?? 0,
      this.#findMark(limits.leaderWaitMs)?.lastIndex ?? 0,
    );
    // In a new term, the first acknowledgement shows a recovery.
    const recentIndex = Math.max(dueIndex, this.#findMark(timing.caughtUpMs)?.commitIndex ?? 0, 1);
    return [{ id: self, matchIndex: durableIndex }, ...raft.progress()]
      .filter(({ id, matchIndex }) => matchIndex < (wasLagging(id) ? recentIndex : dueIndex))
      .map(({ id }) => id);
  }

  #findMark(ageMs: number): Mark | undefined {
    return this.#marks[ageMs / timing.healthMs];
  }
}
