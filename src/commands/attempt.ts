import { truncate } from '../base/truncate.ts';
import type { Savepoint } from '../keyspace/effect-recorder.ts';
import type { KeyContext } from './context.ts';

/**
 * A run that may be undone: a request, a script, or one of the runs that a policy compares. No
 * other code rolls a command back. A run leaves three kinds of traces:
 *
 *   effects    `rollback` removes them from the turn
 *   counters   such as `keyspace_hits`; `discard` also restores those
 *   events     for the statistics, the log and MONITOR; `discard` drops the postponed ones
 *
 * So a run that is refused is rolled back, and one that is repeated is discarded. Attempts nest,
 * and an object can be used for one run after another.
 */
export class Attempt {
  readonly #context: KeyContext;
  #savepoint: Savepoint | undefined;
  #hitCount = 0;
  #missCount = 0;
  #refusalCount = 0;
  #eventCount = 0;

  constructor(context: KeyContext) {
    this.#context = context;
  }

  /** @returns the position of the run's first effect among those of the turn */
  begin(): number {
    const { keyspace, server } = this.#context;
    this.#savepoint = keyspace.savepoint(this.#savepoint);
    this.#hitCount = keyspace.counts.hitCount;
    this.#missCount = keyspace.counts.missCount;
    this.#refusalCount = keyspace.history.counts.refusalCount;
    this.#eventCount = server.timeLimit.postponed.length;
    return this.#savepoint.effectCount;
  }

  /** Postpones the events of these runs, as a trial does, until the last one is over. */
  postponing<Result>(runs: () => Result): Result {
    const { timeLimit } = this.#context.server;
    timeLimit.beginAttempt();
    try {
      return runs();
    } finally {
      timeLimit.endAttempt();
    }
  }

  rollback(): void {
    if (this.#savepoint !== undefined) this.#context.keyspace.rollback(this.#savepoint);
  }

  discard(): void {
    const { keyspace, server } = this.#context;
    // An exception that has interrupted a write leaves an effect without an undo record.
    if (!keyspace.isIntact) keyspace.rebuild(this.#savepoint?.effectCount);
    this.rollback();
    keyspace.counts.hitCount = this.#hitCount;
    keyspace.counts.missCount = this.#missCount;
    keyspace.history.counts.refusalCount = this.#refusalCount;
    truncate(server.timeLimit.postponed, this.#eventCount);
  }
}
