import type { Prng } from '../../src/base/prng.ts';
import type { CloseReason } from '../../src/commands/connection/session.ts';
import type { Reply } from '../../src/resp/reply.ts';
import type { OnRead } from './certainty.ts';
import type { Span } from './reply-checker.ts';
import type { Scheduler } from './scheduler.ts';
import type { ClientPort } from './sim-client.ts';
import type { OnReply } from './sim-process.ts';
import { SimSession } from './sim-session.ts';
import { Violation } from './violation.ts';

export interface ConnectionOptions {
  readonly id: number;
  readonly prng: Prng;
  readonly scheduler: Scheduler;
  readonly port: ClientPort;
  readonly trace: (line: () => string) => void;
}

/** The time after which a client abandons a request. */
const patienceMicros = 20_000_000;
const delayMicrosMax = 2_000;
const sessionsPerClientMax = 1_000_000;

/** The events of a client's connection. */
export interface ConnectionEvents {
  /** The node crashed or doesn't reply. Pending requests may or may not have taken effect. */
  lost(): void;
  pushed(reply: Reply): void;
  /** The node is closing the connection. `lost` follows. */
  closing?(reason: CloseReason | undefined): void;
}

/** A client's connection. It can switch to another node. Requests and replies stay in order. */
export class ClientConnection {
  readonly #options: ConnectionOptions;
  readonly #events: ConnectionEvents;
  #session: SimSession;
  #nodeId: number | undefined;
  #sessionCount = 0;
  /** When the last request arrives at the node, and the last reply at the client. */
  #requestAtMicros = 0;
  #replyAtMicros = 0;

  constructor(options: ConnectionOptions, events: ConnectionEvents) {
    this.#options = options;
    this.#events = events;
    this.#session = this.#newSession();
  }

  /** The node to which the client is connected, if any. */
  get nodeId(): number | undefined {
    return this.#nodeId;
  }

  /** Identifies the current connection. */
  get id(): number {
    return this.#session.id;
  }

  /** Returns false if no node accepts connections. By default, the node is a random one. */
  connect(nodeId?: number): boolean {
    const { prng, port } = this.#options;
    this.#nodeId ??= nodeId ?? port.pickNode(prng);
    return this.#nodeId !== undefined;
  }

  /** Sends a request. The reply is lost if the connection breaks first. */
  ask(args: readonly string[], heard: (reply: Reply, span: Span) => void, onRead?: OnRead): void {
    const { scheduler, port } = this.#options;
    const nodeId = this.#nodeId;
    const session = this.#session;
    if (nodeId === undefined) return;
    let isAnswered = false;
    const reply: OnReply = (value, readAtMicros) => {
      if (session !== this.#session) return;
      const span = { readAtMicros, answeredAtMicros: scheduler.nowMicros };
      this.#tell(nodeId, args, value);
      this.#replyAtMicros = this.#deliverAfter(this.#replyAtMicros, () => {
        isAnswered = true;
        heard(value, span);
      });
    };
    this.#requestAtMicros = this.#deliverAfter(this.#requestAtMicros, () => {
      if (!port.execute(nodeId, session, args, reply, onRead)) this.#lose();
    });
    const watch = (sinceMicros: number): void => {
      scheduler.after(sinceMicros + patienceMicros - scheduler.nowMicros, () => {
        if (session !== this.#session || isAnswered) return;
        // A request may wait for the earlier ones of its pipeline.
        if (this.#replyAtMicros > sinceMicros) return watch(this.#replyAtMicros);
        if (port.wasHealthySince(nodeId, sinceMicros)) {
          throw new Violation('no request hangs', `${args.join(' ')} at node ${nodeId}`);
        }
        this.#lose();
      });
    };
    watch(scheduler.nowMicros);
  }

  /** Delays the next request. */
  pause(micros: number): void {
    const { nowMicros } = this.#options.scheduler;
    this.#requestAtMicros = Math.max(this.#requestAtMicros, nowMicros) + micros;
  }

  /** Reports that the process at the other end has ended. */
  nodeDied(nodeId: number): void {
    if (nodeId === this.#nodeId) this.#lose();
  }

  disconnect(): void {
    this.#session.close();
    this.#session = this.#newSession();
    this.#nodeId = undefined;
  }

  /** Delivers a request or reply after the previous one, and returns when it arrives. */
  #deliverAfter(previousMicros: number, deliver: () => void): number {
    const { prng, scheduler } = this.#options;
    const session = this.#session;
    const delayMicros = Math.max(
      previousMicros + 1 - scheduler.nowMicros,
      prng.below(delayMicrosMax),
    );
    scheduler.after(delayMicros, () => {
      if (session === this.#session) deliver();
    });
    return scheduler.nowMicros + delayMicros;
  }

  #lose(): void {
    this.disconnect();
    this.#events.lost();
  }

  #newSession(): SimSession {
    this.#sessionCount += 1;
    const session: SimSession = new SimSession(
      this.#options.id * sessionsPerClientMax + this.#sessionCount,
      (reply) => {
        if (session === this.#session) this.#events.pushed(reply);
      },
      (reason) => {
        if (session === this.#session) this.#events.closing?.(reason);
        this.#options.scheduler.after(0, () => {
          if (session === this.#session) this.#lose();
        });
      },
    );
    return session;
  }

  #tell(nodeId: number, args: readonly string[], reply: Reply): void {
    this.#options.trace(() => {
      const who = `client ${this.#options.id} at node ${nodeId}`;
      return `${who}: ${args.join(' ')}: ${JSON.stringify(reply).slice(0, 400)}`;
    });
  }
}
