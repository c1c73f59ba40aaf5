import type { Reply } from '../../../src/resp/reply.ts';
import { check, couldFail, Violation } from '../checkers/violation.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';

export interface HeartbeatClientOptions extends ConnectionOptions {
  /** How much faster or slower than real time the clock of a node can run. */
  readonly drift: number;
}

/** One connection, from its request for the lock until it closes. */
interface Tenure {
  readonly owner: string;
  readonly ttlMs: number;
  /** When the client last sent a request, or the node last sent a reply. */
  activeAtMicros: number;
  /** False once the client's machine has died. */
  isAlive: boolean;
}

const key = 'leader';
const reconnectMicros = 300_000;

/** The time for the ticks that notice a heartbeat and the silence, and for long turns. */
const noticeMs = 1_000;

const silenceEndsLock = 'a silent holder loses its lock after the time to live';

/**
 * Competes for a lock with `SESSION HEARTBEAT` in database 10, sends heartbeats for a while, and
 * then dies without closing its connection. Like most clients, it sends nothing while it waits for
 * a reply. It checks that the lock is neither taken from a live holder nor kept for a dead one.
 */
export class HeartbeatClient {
  readonly #options: HeartbeatClientOptions;
  readonly #connection: ClientConnection;
  #tenure: Tenure | undefined;

  constructor(options: HeartbeatClientOptions) {
    this.#options = options;
    this.#connection = new ClientConnection(options, {
      closing: (reason) => {
        if (reason.includes('HEARTBEAT')) this.#checkSilence();
      },
      lost: () => this.start(),
    });
  }

  start(): void {
    const { prng, scheduler } = this.#options;
    const owner = `beat-${this.#connection.id}`;
    const tenure = { owner, ttlMs: prng.between(1_000, 4_000), activeAtMicros: 0, isAlive: true };
    this.#tenure = tenure;
    scheduler.after(reconnectMicros, () => {
      if (tenure !== this.#tenure) return;
      if (!this.#connection.connect()) return this.start();
      this.#ask(tenure, ['SELECT', '10'], () => this.#acquire(tenure));
    });
  }

  nodeDied(nodeId: number): void {
    this.#connection.nodeDied(nodeId);
  }

  #acquire(tenure: Tenure): void {
    const { prng } = this.#options;
    const options = ['WAIT', `${prng.between(1, 8_000)}`, 'SESSION', 'HEARTBEAT'];
    this.#ask(tenure, ['KLOCK', key, tenure.owner, `${tenure.ttlMs}`, ...options], ({ kind }) => {
      if (kind === 'integer') return this.#hold(tenure);
      this.#connection.disconnect();
      this.start();
    });
  }

  #hold(tenure: Tenure): void {
    const { prng, drift } = this.#options;
    if (prng.oneIn(6)) return this.#die(tenure);
    // Up to just below the limit, by the fastest clock and after the delays of two messages.
    const pauseMsMax = Math.floor(tenure.ttlMs / (1 + drift)) - 10;
    const pauseMs = prng.oneIn(3) ? pauseMsMax : prng.below(pauseMsMax);
    this.#after(tenure, pauseMs, () => {
      const wait = ['BLPOP', `{${key}}:empty`, `${(1.5 * tenure.ttlMs) / 1_000}`];
      this.#ask(tenure, prng.oneIn(8) ? wait : ['KGET', key], () => this.#hold(tenure));
    });
  }

  /** The node must close the connection, which ends the lock, unless it is disturbed itself. */
  #die(tenure: Tenure): void {
    const { port, drift, scheduler } = this.#options;
    tenure.isAlive = false;
    // After a reply, the connection waits for its turn to read on. An overload prolongs that wait,
    // and the node counts no silence meanwhile, because a heartbeat may be among the unread bytes.
    const unreadMs = Math.max(0, port.overloadedUntilMicros() - scheduler.nowMicros) / 1_000;
    this.#after(tenure, Math.ceil(unreadMs + tenure.ttlMs / (1 - drift)) + noticeMs, () => {
      const { nodeId = 0 } = this.#connection;
      if (port.wasHealthySince(nodeId, tenure.activeAtMicros)) {
        throw new Violation(
          silenceEndsLock,
          `${tenure.owner} still holds ${key} at node ${nodeId}`,
        );
      }
      this.#connection.disconnect();
      this.start();
    });
  }

  #checkSilence(): void {
    const { scheduler, drift, port } = this.#options;
    if (this.#tenure === undefined) return;
    const { owner, ttlMs, activeAtMicros, isAlive } = this.#tenure;
    const silenceMs = (scheduler.nowMicros - activeAtMicros) / 1_000;
    // Node clocks return whole milliseconds.
    const isDue = !isAlive && silenceMs >= ttlMs / (1 + drift) - 1;
    check(isDue, 'a holder keeps its lock for the time to live after a heartbeat', () => {
      return `${owner} loses ${key} after ${silenceMs} ms, not ${ttlMs}`;
    });
    const { nodeId } = this.#connection;
    if (nodeId !== undefined && port.wasHealthySince(nodeId, activeAtMicros)) {
      couldFail(silenceEndsLock);
    }
  }

  #ask(tenure: Tenure, args: readonly string[], then: (reply: Reply) => void): void {
    tenure.activeAtMicros = this.#options.scheduler.nowMicros;
    this.#connection.ask(args, (reply, { answeredAtMicros }) => {
      if (reply.kind === 'error') {
        const isDocumented = /^(CLUSTERDOWN|LATE|UNCERTAIN|UNBLOCKED) /.test(reply.text);
        check(isDocumented, 'only documented errors occur', () => JSON.stringify(reply));
      }
      tenure.activeAtMicros = answeredAtMicros;
      then(reply);
    });
  }

  #after(tenure: Tenure, delayMs: number, act: () => void): void {
    this.#options.scheduler.after(delayMs * 1_000, () => {
      if (tenure === this.#tenure) act();
    });
  }
}
