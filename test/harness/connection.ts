import { connect, type Socket } from 'node:net';
import type { ByteString } from '../../src/base/byte-string.ts';
import { eventually } from './eventually.ts';
import { type PlainReply, parseReply, replyEnd } from './replies.ts';
import { requestOf } from './request.ts';

export type { PlainReply };

/** The address of a server. */
export interface ServerAddress {
  /** Loopback by default. */
  readonly host?: string;
  readonly port: number;
  /** If set, the client authenticates first. */
  readonly password?: string;
  /** The client's own address. On Linux, each address in 127.0.0.0/8 can stand for a host. */
  readonly localAddress?: string;
}

/** There was no reply to a request. The request may or may not have taken effect. */
export class NoReply extends Error {
  readonly kind: 'ended' | 'late';

  constructor(kind: 'ended' | 'late') {
    super(kind === 'late' ? 'there was no reply in time' : 'the connection ended');
    this.kind = kind;
  }
}

interface Waiting {
  readonly resolve: (reply: ByteString) => void;
  readonly reject: (reason: NoReply) => void;
}

type Request = readonly ByteString[];

const openMsMax = 30_000;
const messageMsMax = 30_000;
/** Further messages are dropped, because some subscribers never take theirs. */
const messageCountMax = 10_000;

/** Matches published messages, invalidations and the lines of MONITOR. */
const messageStart =
  /^([>*]\d\r\n\$\d+\r\n([ps]?message|invalidate|tracking-redir-broken)\r\n|\+\d+\.\d{6} \[)/;

/**
 * The RESP client of the tests. It writes each request immediately, matches replies to requests by
 * their order, and never retries. When it closes, all pending requests are rejected. A late reply
 * closes it, because later replies could no longer be matched. Messages that answer no request are
 * kept for `takeMessages`.
 */
export class Connection {
  /** Receives published messages, which are otherwise kept in `messages`. */
  onMessage: ((message: ByteString) => void) | undefined;
  readonly #socket: Socket;
  #waiting: Waiting[] = [];
  #received: ByteString = '';
  #messages: ByteString[] = [];
  #endedBy: NoReply | undefined;
  #isRejected = false;

  private constructor(socket: Socket) {
    this.#socket = socket;
    socket.setEncoding('latin1');
    socket.on('data', (chunk: string) => this.#receive(chunk));
    socket.on('error', () => this.#end('ended'));
    socket.on('close', () => this.#end('ended'));
  }

  /** @throws Error if the server does not accept the connection */
  static async open(server: number | ServerAddress): Promise<Connection> {
    const address = typeof server === 'number' ? { port: server } : server;
    const connection = await Connection.tryOpen(address, openMsMax);
    if (connection === undefined) throw new Error(`no connection to port ${address.port}`);
    return connection;
  }

  /** @returns undefined if there is no connection within `waitMs` */
  static async tryOpen(
    { host = '127.0.0.1', port, password, localAddress }: ServerAddress,
    waitMs: number,
  ): Promise<Connection | undefined> {
    const socket = connect({ host, port, localAddress, noDelay: true });
    const isOpen = await new Promise<boolean>((resolve) => {
      const timer = setTimeout(() => resolve(false), waitMs);
      const settle = (opened: boolean): void => {
        clearTimeout(timer);
        resolve(opened);
      };
      socket.once('connect', () => settle(true));
      socket.once('error', () => settle(false));
    });
    if (isOpen) {
      const connection = new Connection(socket);
      // Ignore the reply. If AUTH fails, the server rejects the following requests with the reason.
      if (password !== undefined) void connection.send('AUTH', password).catch(() => {});
      return connection;
    }
    // Ignore errors that occur after the deadline.
    socket.on('error', () => {});
    socket.destroy();
    return undefined;
  }

  /** Whether the server had no room for this connection, and so ran none of its commands. */
  get isRejected(): boolean {
    return this.#isRejected;
  }

  get isOpen(): boolean {
    return this.#endedBy === undefined;
  }

  /** The messages that `takeMessages` hasn't returned yet, exactly as they were received. */
  get messages(): readonly ByteString[] {
    return this.#messages;
  }

  /** @throws NoReply if the connection ends first */
  async send(...args: Request): Promise<PlainReply> {
    return parseReply(await this.sendRaw(...args));
  }

  /** Like `send`, but returns the reply exactly as it was received, also in RESP3. */
  async sendRaw(...args: Request): Promise<ByteString> {
    if (this.#endedBy !== undefined) throw this.#endedBy;
    return await new Promise((resolve, reject) => {
      this.#waiting.push({ resolve, reject });
      this.#socket.write(requestOf(args), 'latin1');
    });
  }

  /** @throws NoReply if the connection ends first, or there is no reply within `waitMs` */
  async ask(args: Request, waitMs: number): Promise<PlainReply> {
    const timer = setTimeout(() => this.#end('late'), waitMs);
    try {
      return await this.send(...args);
    } finally {
      clearTimeout(timer);
    }
  }

  /** Sends all requests at once. Returns the replies in the same order. */
  async sendAll(requests: readonly Request[]): Promise<readonly PlainReply[]> {
    return (await this.sendAllRaw(requests)).map(parseReply);
  }

  /** Like `sendAll`, but returns the replies exactly as they were received. */
  async sendAllRaw(requests: readonly Request[]): Promise<readonly ByteString[]> {
    if (this.#endedBy !== undefined) throw this.#endedBy;
    const replies = requests.map(
      () => new Promise<ByteString>((resolve, reject) => this.#waiting.push({ resolve, reject })),
    );
    this.#socket.write(requests.map(requestOf).join(''), 'latin1');
    return await Promise.all(replies);
  }

  /** Waits for a message that contains `text`, and returns all messages since the last call. */
  async takeMessages(text: ByteString): Promise<readonly ByteString[]> {
    await eventually(`a message with "${text}"`, messageMsMax, () =>
      this.#messages.some((message) => message.includes(text)) ? true : undefined,
    );
    return this.#messages.splice(0);
  }

  close(): void {
    this.#end('ended');
  }

  /** Sends no more requests. A reply that the server has already sent still arrives. */
  endRequests(): void {
    this.#socket.end();
  }

  #receive(chunk: ByteString): void {
    const text = this.#received + chunk;
    let start = 0;
    while (start < text.length) {
      // The port speaks another protocol, such as TLS.
      if (!'+-:$*_#,(=!%~>'.includes(text.charAt(start))) {
        this.#end('ended');
        return;
      }
      const end = replyEnd(text, start);
      if (end === undefined) break;
      this.#deliver(text.slice(start, end));
      start = end;
    }
    this.#received = text.slice(start);
  }

  #deliver(reply: ByteString): void {
    this.#isRejected ||= reply.startsWith('-ERR max number of clients');
    const waiting = messageStart.test(reply) ? undefined : this.#waiting.shift();
    if (waiting !== undefined) waiting.resolve(reply);
    else if (this.onMessage !== undefined) this.onMessage(reply);
    else if (this.#messages.length < messageCountMax) this.#messages.push(reply);
  }

  #end(kind: 'ended' | 'late'): void {
    const reason = new NoReply(kind);
    this.#endedBy ??= reason;
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const { reject } of waiting) reject(reason);
    this.#socket.destroy();
  }
}

/**
 * Sends a command over a new connection. Returns undefined if there is no reply within `waitMs`.
 */
export async function askOnce(
  place: ServerAddress,
  args: readonly string[],
  waitMs: number,
): Promise<PlainReply | undefined> {
  const connection = await Connection.tryOpen(place, waitMs);
  try {
    return await connection?.ask(args, waitMs);
  } catch (failure) {
    if (!(failure instanceof NoReply)) throw failure;
    return undefined;
  } finally {
    connection?.close();
  }
}

/** Returns whether the error is one with which a fault refuses a command, without any effect. */
export function isRefusal({ message }: Error): boolean {
  return /^(CLUSTERDOWN|LATE|LOADING|TRYAGAIN) /.test(message);
}
