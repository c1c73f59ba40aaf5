import type { ByteString } from '../../src/base/byte-string.ts';
import type { Session } from '../../src/commands/connection/session.ts';
import { Connection } from '../../src/connection/connection.ts';
import { Request } from '../../src/execution/request.ts';
import { NONE, type Reply } from '../../src/resp/reply.ts';
import { requestOf } from './request.ts';
import type { SmallNode } from './small-node.ts';

/** What has become of a command that a client has sent. */
export class Answer {
  readonly client: Client;
  /** Undefined until the node has dispatched the command. */
  request: Request | undefined;

  constructor(client: Client) {
    this.client = client;
  }

  get isDone(): boolean {
    return this.request?.isDone === true;
  }

  /** It may be known before the command is done; see `Request.reply`. */
  get reply(): Reply {
    return this.request?.reply ?? NONE;
  }
}

/** Sends commands as bytes through the product's `Connection`. */
export class Client {
  readonly node: SmallNode;
  readonly connection: Connection;
  /** The bytes that the node has written. */
  received: ByteString = '';
  isOpen = true;
  #isDeaf = false;
  readonly #socket: { unsentBytes: number };
  readonly #undispatched: Answer[] = [];

  constructor(node: SmallNode, peerAddress: string, usesRedlockPort = false) {
    this.node = node;
    const socket = {
      unsentBytes: 0,
      write: (text: ByteString): boolean => {
        this.received += text;
        if (this.#isDeaf) socket.unsentBytes = node.services.limits.outputPauseBytes + 1;
        return !this.#isDeaf;
      },
      pause: () => undefined,
      resume: () => undefined,
      end: (onSent: () => void) => onSent(),
      destroy: () => {
        this.isOpen = false;
      },
    };
    this.#socket = socket;
    const connection = new Connection(socket, { peerAddress, usesRedlockPort }, node.services);
    const { reply, replyLater } = connection;
    connection.reply = (value) => {
      this.#note(Request.answered(value));
      reply.call(connection, value);
    };
    connection.replyLater = (request) => {
      this.#note(request);
      replyLater.call(connection, request);
    };
    this.connection = connection;
  }

  get session(): Session {
    return this.connection.session;
  }

  /** Sends a command whose arguments contain no spaces. */
  say(line: string): Answer {
    return this.run(...line.split(' '));
  }

  run(...args: ByteString[]): Answer {
    const answer = new Answer(this);
    this.#undispatched.push(answer);
    const bytes = Buffer.from(requestOf(args), 'latin1');
    this.connection.read(bytes, bytes.length);
    return answer;
  }

  /** Sends a command, lets the cluster come to rest, and returns the reply. */
  ask(...args: ByteString[]): Reply {
    const answer = this.run(...args);
    this.node.cluster.settle();
    return answer.reply;
  }

  watch(...keys: ByteString[]): Answer {
    return this.run('WATCH', ...keys);
  }

  /** Returns the answer to EXEC. */
  transaction(...lines: readonly string[]): Answer {
    for (const line of ['MULTI', ...lines]) this.say(line);
    return this.run('EXEC');
  }

  /** Like `ask`, for a transaction. */
  exec(...lines: readonly string[]): Reply {
    const answer = this.transaction(...lines);
    this.node.cluster.settle();
    return answer.reply;
  }

  /** Fills the socket at the end of this turn, so that the node can't write later replies. */
  stopReading(): this {
    this.#isDeaf = true;
    this.say('PING');
    return this;
  }

  /** Reads everything that the node has written so far. */
  read(): void {
    this.#socket.unsentBytes = 0;
    this.connection.drained();
  }

  close(): void {
    this.connection.loseSocket('closed by the client');
  }

  #note(request: Request): void {
    const answer = this.#undispatched.shift();
    if (answer !== undefined) answer.request = request;
  }
}

/** Converts a reply to a plain value for comparisons. Returns `waits` if there is no reply yet. */
export function plainReply({ isDone, reply }: Pick<Answer, 'isDone' | 'reply'>): unknown {
  return isDone ? shownReply(reply) : 'waits';
}

export function shownReply(reply: Reply): unknown {
  switch (reply.kind) {
    case 'simple':
    case 'error':
      return reply.text;
    case 'integer':
      return Number(reply.value);
    case 'bulk':
    case 'double':
      return reply.value;
    case 'null':
    case 'null-array':
      return null;
    case 'array':
      return reply.items.map(shownReply);
    case 'map':
      return Object.fromEntries(
        reply.entries.map(([name, value]) => [shownReply(name), shownReply(value)]),
      );
    default:
      return reply.kind;
  }
}
