import type { PipelineChecker } from '../checkers/pipeline-checker.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';
import { requestsOf, type Step, type StepKind } from './pipeline-step.ts';

export interface PipelineClientOptions extends ConnectionOptions {
  readonly checker: PipelineChecker;
  /** Crashes or isolates nodes, so that faults hit commands in flight. */
  readonly strikeNow: () => void;
  readonly thinkMs: number;
}

const reconnectMicros = 300_000;
const stepCountMax = 8;
const strikeOneIn = 12;
/** The time over which a pipeline is sent: at once, or across a round trip or an election. */
const spansMicros = [0, 0, 3_000, 50_000, 1_000_000];
/** Keeps the history of a connection short, because the checker searches it. */
const reconnectOneIn = 10;

const kinds: readonly StepKind[] = [
  ...(['append', 'getset', 'incr', 'push', 'push', 'script', 'large-script', 'exec'] as const),
  ...(['set-nx', 'set-nx', 'lock', 'lock', 'pop', 'wait-pop', 'wait-pop', 'wait-lock'] as const),
  ...(['get-trail', 'get-trail', 'get-count', 'length', 'large-read'] as const),
];

/** Sends several commands on one connection without waiting for their replies. */
export class PipelineClient {
  readonly #options: PipelineClientOptions;
  readonly #connection: ClientConnection;
  #epoch = 0;
  /** The connection of the last pipeline. */
  #sendingOn = 0;

  constructor(options: PipelineClientOptions) {
    this.#options = options;
    this.#connection = new ClientConnection(options, {
      lost: () => {
        options.checker.lost(this.#sendingOn);
        this.#continue(reconnectMicros);
      },
    });
  }

  start(): void {
    this.#think();
  }

  nodeDied(nodeId: number): void {
    this.#connection.nodeDied(nodeId);
  }

  #think(): void {
    const { prng, thinkMs } = this.#options;
    if (prng.oneIn(reconnectOneIn)) this.#connection.disconnect();
    this.#continue(prng.below(thinkMs * 1_000));
  }

  #continue(delayMicros: number): void {
    this.#epoch += 1;
    const epoch = this.#epoch;
    this.#options.scheduler.after(delayMicros, () => {
      if (epoch !== this.#epoch) return;
      if (this.#connection.connect()) this.#send(this.#drawSteps());
      else this.#continue(reconnectMicros);
    });
  }

  #send(steps: readonly Step[]): void {
    const { checker, prng, scheduler, strikeNow } = this.#options;
    const connection = this.#connection;
    this.#sendingOn = connection.id;
    const spanMicros = prng.pick(spansMicros);
    // The node then closes the connection, and `lost` continues.
    const halfCloses = prng.oneIn(reconnectOneIn);
    if (prng.oneIn(8)) connection.socket?.delayReading(prng.below(3_000_000));
    for (const step of steps) {
      checker.sent(connection.id, step);
      const requests = requestsOf(step);
      for (const args of requests.slice(0, -1)) connection.ask(args, () => undefined);
      connection.socket?.delaySending(prng.below(Math.ceil(spanMicros / steps.length) + 1));
      connection.ask(
        requests.at(-1) ?? [],
        (reply, span) => {
          checker.answered(step.id, reply, span);
          if (step === steps.at(-1) && !halfCloses) this.#think();
        },
        (find) => checker.read(step.id, find),
      );
    }
    if (halfCloses) connection.socket?.halfClose();
    if (prng.oneIn(strikeOneIn)) scheduler.after(prng.below(spanMicros + 5_000), strikeNow);
  }

  #drawSteps(): readonly Step[] {
    const { checker, prng } = this.#options;
    const steps: Step[] = [];
    const add = (kind: StepKind, isEphemeral = false): void => {
      steps.push({ id: checker.nextId(), kind, isEphemeral });
    };
    for (let left = prng.between(1, stepCountMax); left > 0; left -= 1) {
      const kind = prng.pick(kinds);
      add(kind, kind === 'lock' && prng.oneIn(2));
      if (kind === 'lock') add('unlock', prng.oneIn(2));
    }
    return steps;
  }
}
