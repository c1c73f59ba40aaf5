import type { Savepoint } from '../keyspace/effect-recorder.ts';
import type { KeyContext } from './context.ts';

/**
 * Lets a command run several times, so that the log, the statistics, `MONITOR` and the doctor get
 * only its last run. Call `end` in any case.
 */
export class Attempt {
  readonly #context: KeyContext;
  readonly #savepoint: Savepoint;
  readonly #hitCount: number;
  readonly #missCount: number;
  readonly #refusalCount: number;
  readonly #postponedCount: number;

  constructor(context: KeyContext) {
    const { keyspace, server } = context;
    this.#context = context;
    this.#savepoint = keyspace.savepoint();
    this.#hitCount = keyspace.counts.hitCount;
    this.#missCount = keyspace.counts.missCount;
    this.#refusalCount = keyspace.history.counts.refusalCount;
    this.#postponedCount = server.timeLimit.beginAttempt();
  }

  /** The position of the run's first effect among those of the turn. */
  get firstEffect(): number {
    return this.#savepoint.effectCount;
  }

  /** Undoes the changes of the run. It still counts in the statistics. */
  rollback(): void {
    this.#context.keyspace.rollback(this.#savepoint);
  }

  /** Removes every trace of the run, before the next one. */
  discard(): void {
    const { keyspace, server } = this.#context;
    this.rollback();
    keyspace.counts.hitCount = this.#hitCount;
    keyspace.counts.missCount = this.#missCount;
    keyspace.history.counts.refusalCount = this.#refusalCount;
    server.timeLimit.discardPostponed(this.#postponedCount);
  }

  end(): void {
    this.#context.server.timeLimit.endAttempt();
  }
}
