import { FencepostClient } from '../../../src/client/client.ts';
import { check } from '../checkers/violation.ts';
import type { AppProcess } from './app-process.ts';

/** A standby asks after five seconds, and waits as long for the reply. */
const reportMs = 10_100;

/** A standby whose address reaches no node. */
export class Stray {
  readonly #process: AppProcess;
  readonly #client: FencepostClient;
  readonly #startMs: number;
  #errorCount = 0;

  constructor(process: AppProcess, address: string) {
    this.#process = process;
    this.#client = new FencepostClient({ nodes: [address] });
    this.#startMs = process.options.scheduler.nowMs;
    const onError = (): void => {
      this.#errorCount += 1;
    };
    // A rejection ends the run, as an unhandled one.
    const campaign = () => void this.#client.elect('leader', { onElected() {}, onError });
    process.schedule(0, 'poll', campaign);
  }

  finish(): void {
    const passedMs = this.#process.options.scheduler.nowMs - this.#startMs;
    this.#process.schedule(0, 'poll', () => void this.#client.close());
    if (passedMs < reportMs) return;
    check(this.#errorCount === 1, 'a standby reports each outage once', () => {
      return `${this.#errorCount} reports in ${passedMs} ms without a server`;
    });
  }
}
