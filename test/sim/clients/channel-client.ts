import type { Reply } from '../../../src/resp/reply.ts';
import type { Listener, MessageChecker } from '../checkers/message-checker.ts';
import type { Span } from '../checkers/reply-checker.ts';
import { check, Violation } from '../checkers/violation.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';

export interface ChannelClientOptions extends ConnectionOptions {
  readonly thinkMs: number;
  readonly channels: readonly string[];
  readonly checker: MessageChecker;
}

const reconnectMicros = 300_000;

/** Subscribes to a channel on one node, and publishes to random channels through the same node. */
export class ChannelClient {
  readonly #options: ChannelClientOptions;
  readonly #connection: ClientConnection;
  #listener: Listener | undefined;
  #messageCount = 0;
  /** The number of the current connection. Events from earlier connections are ignored. */
  #epoch = 0;

  constructor(options: ChannelClientOptions) {
    this.#options = options;
    this.#connection = new ClientConnection(options, {
      lost: () => this.#begin(reconnectMicros),
      pushed: (reply) => this.#pushed(reply),
    });
  }

  start(): void {
    this.#begin(this.#options.prng.below(this.#options.thinkMs * 1_000));
  }

  nodeDied(nodeId: number): void {
    this.#connection.nodeDied(nodeId);
  }

  #begin(delayMicros: number): void {
    const { checker } = this.#options;
    if (this.#listener !== undefined) checker.ends(this.#listener);
    this.#listener = undefined;
    this.#epoch += 1;
    this.#after(delayMicros, () => {
      if (this.#connection.connect()) this.#subscribe();
      else this.#begin(reconnectMicros);
    });
  }

  #subscribe(): void {
    const { prng, channels, checker } = this.#options;
    const channel = prng.pick(channels);
    const { nodeId } = this.#connection;
    if (nodeId === undefined) return;
    // Messages can arrive before the confirmation, as soon as the node has processed SUBSCRIBE.
    this.#listener = checker.listens(nodeId, channel);
    this.#connection.ask(['SUBSCRIBE', channel], (reply) => {
      check(reply.kind === 'push', 'a reply matches its request', () => {
        return `SUBSCRIBE got ${reply.kind}`;
      });
      this.#think();
    });
  }

  #think(): void {
    const { prng, thinkMs } = this.#options;
    this.#after(prng.below(thinkMs * 1_000), () => {
      if (prng.oneIn(12)) {
        this.#connection.disconnect();
        this.#begin(reconnectMicros);
      } else {
        if (prng.oneIn(8)) this.#connection.socket?.delayReading(prng.below(5_000_000));
        this.#publish();
      }
    });
  }

  #publish(): void {
    const { id, prng, channels } = this.#options;
    const channel = prng.pick(channels);
    this.#messageCount += 1;
    const message = `${id}.${this.#messageCount}`;
    this.#connection.ask(['PUBLISH', channel, message], (reply, span) => {
      this.#published(channel, message, reply, span);
      this.#think();
    });
  }

  #published(channel: string, message: string, reply: Reply, span: Span): void {
    const { checker } = this.#options;
    if (reply.kind === 'integer') {
      return checker.acknowledged(channel, message, span.answeredAtMicros);
    }
    const text = reply.kind === 'error' ? reply.text : reply.kind;
    if (text.startsWith('CLUSTERDOWN ')) return checker.refused(channel, message);
    if (text.startsWith('UNCERTAIN ')) return;
    throw new Violation('only documented errors occur', `PUBLISH got ${text}`);
  }

  #pushed(reply: Reply): void {
    const listener = this.#listener;
    if (listener === undefined || reply.kind !== 'push') return;
    const [word, channel, message] = reply.items.map((item) =>
      item.kind === 'bulk' ? item.value : '',
    );
    const known = word === 'message' && channel === listener.channel && message !== undefined;
    check(known, 'a message arrives on its own channel', () => JSON.stringify(reply));
    this.#options.checker.heard(listener, message);
  }

  #after(delayMicros: number, act: () => void): void {
    const epoch = this.#epoch;
    this.#options.scheduler.after(delayMicros, () => {
      if (epoch === this.#epoch) act();
    });
  }
}
