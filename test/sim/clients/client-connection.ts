import type { CloseReason } from '../../../src/commands/connection/session.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import type { Prng } from '../../harness/prng.ts';
import type { OnRead } from '../checkers/certainty.ts';
import { check } from '../checkers/violation.ts';
import type { Scheduled, Scheduler } from '../world/scheduler.ts';
import type { OnReply, SentRequest, SimSocket } from '../world/sim-socket.ts';
import type { ClientPort } from './sim-client.ts';

export interface ConnectionOptions {
  readonly id: number;
  readonly prng: Prng;
  readonly scheduler: Scheduler;
  readonly port: ClientPort;
  /** The client's machine. By default, each connection comes from a random one. */
  readonly host?: string;
  readonly usesRedlockPort?: boolean;
}

/** A node answers within this time, not counting its pauses, however slow its disk is. */
const patienceMicros = 20_000_000;
const connectionsPerClientMax = 1_000_000;

/** The events of a client's connection. */
export interface ConnectionEvents {
  /**
   * The connection has ended. Pending requests may or may not have taken effect.
   *
   * @param isOrderly whether the node closed it, and the client has read everything before that
   */
  lost(isOrderly: boolean): void;
  pushed?(reply: Reply): void;
  /** The node is closing the connection. `lost` follows. */
  closing?(reason: CloseReason): void;
}

/** A client's connection. It can switch to another node, and checks that no request hangs. */
export class ClientConnection {
  readonly #options: ConnectionOptions;
  readonly #events: ConnectionEvents;
  #socket: SimSocket | undefined;
  #nodeId: number | undefined;
  #count = 1;
  #repliedAtMicros = 0;

  constructor(options: ConnectionOptions, events: ConnectionEvents) {
    this.#options = options;
    this.#events = events;
  }

  /** The node to which the client is connected, if any. */
  get nodeId(): number | undefined {
    return this.#nodeId;
  }

  get socket(): SimSocket | undefined {
    return this.#socket;
  }

  /** Identifies the current connection. */
  get id(): number {
    return this.#options.id * connectionsPerClientMax + this.#count;
  }

  /** The address of the current connection, if the client has a `host`. */
  get address(): string | undefined {
    const { host, id } = this.#options;
    return host && `${host}:${id}${String(this.#count).padStart(5, '0')}`;
  }

  /** Returns false if no node accepts connections. By default, the node is a random one. */
  connect(nodeId?: number): boolean {
    const { id, prng, port, usesRedlockPort } = this.#options;
    this.#nodeId ??= nodeId ?? port.pickNode(prng);
    if (this.#nodeId === undefined) return false;
    this.#socket ??= port.open({ id, prng, address: this.address, usesRedlockPort }, this.#nodeId, {
      ...this.#events,
      ended: (isOrderly) => this.#lose(isOrderly),
    });
    return true;
  }

  /** Sends a request. The reply is lost if the connection breaks first. */
  ask(args: readonly string[], heard: OnReply, onRead?: OnRead): SentRequest | undefined {
    const { scheduler, port } = this.#options;
    const nodeId = this.#nodeId;
    const socket = this.#socket;
    if (nodeId === undefined || socket === undefined) return undefined;
    const watch = (sinceMicros: number, pausedMicros = 0): void => {
      const dueMicros = sinceMicros + patienceMicros + pausedMicros;
      timer = scheduler.after(dueMicros - scheduler.nowMicros, () => {
        if (socket !== this.#socket) return;
        // A request may wait for the earlier ones of its pipeline.
        if (this.#repliedAtMicros > sinceMicros) return watch(this.#repliedAtMicros);
        const micros = port.findPausedMicros(nodeId, sinceMicros);
        if (micros === undefined) return watch(scheduler.nowMicros);
        check(
          micros > pausedMicros,
          'no request hangs',
          () => `${args.join(' ')} at node ${nodeId}`,
        );
        watch(sinceMicros, micros);
      });
    };
    let timer: Scheduled | undefined;
    watch(scheduler.nowMicros);
    const onReply: OnReply = (reply, span) => {
      timer?.cancel();
      this.#repliedAtMicros = scheduler.nowMicros;
      heard(reply, span);
    };
    return socket.send(args, onReply, onRead);
  }

  /** Reports that the process at the other end has ended. */
  nodeDied(nodeId: number): void {
    if (nodeId === this.#nodeId) this.#lose(false);
  }

  disconnect(): void {
    const socket = this.#socket;
    this.#socket = undefined;
    this.#nodeId = undefined;
    this.#count += 1;
    socket?.close();
  }

  #lose(isOrderly: boolean): void {
    this.disconnect();
    this.#events.lost(isOrderly);
  }
}
