import { randomUUID } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import { fencepostCommand } from '../../test/harness/product.ts';
import { RunningProcess } from '../../test/harness/running-process.ts';
import { database, type Witness } from './witness.ts';
import { type Login, recoverMsMax } from './worker.ts';

/** A long-lived `fencepost watch`. */
export class Watcher {
  readonly name: string;
  readonly #process: RunningProcess;

  constructor(ports: readonly number[], login?: Login) {
    const user = login === undefined ? '' : `${login.user}:${login.password}@`;
    const nodes = ports.flatMap((port) => [
      '--node',
      `redis://${user}127.0.0.1:${port}/${database}`,
    ]);
    this.name = `fencepost watch (${ports.length === 1 ? 'one node' : 'all nodes'})`;
    this.#process = new RunningProcess({
      command: [process.execPath, fencepostCommand, 'watch', 'watched:*', ...nodes],
    });
  }

  /** Takes new locks until the command prints one of them. Returns the reason if it doesn't. */
  async findProblem(witness: Witness): Promise<string | undefined> {
    const prefix = `watched:${randomUUID()}`;
    const deadlineMs = performance.now() + recoverMsMax;
    for (let count = 1; !this.#process.output.includes(prefix); count += 1) {
      const output = this.#process.output.slice(-300);
      if (!this.#process.isRunning) return `exited: ${output}`;
      if (performance.now() > deadlineMs) return `prints no new events: ${output}`;
      // The next attempt makes up for one that meets an election.
      await witness.ask('SET', `${prefix}:${count}`, 'me', 'NX', 'EX', '10').catch(() => {});
      await delay(1_000);
    }
    return undefined;
  }

  stop(): void {
    this.#process.signal('SIGKILL');
  }
}
