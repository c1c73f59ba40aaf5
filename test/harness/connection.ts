import { connect, type Socket } from 'node:net';
import RedisParser from 'redis-parser';
import type { ByteString } from '../../src/base/byte-string.ts';
import { requestOf } from './request.ts';

/** A RESP2 reply. Error replies are returned as an `Error`; they don't reject the promise. */
export type PlainReply = string | number | null | Error | readonly PlainReply[];

/** Parses a complete RESP2 reply. */
export function parseReply(bytes: ByteString): PlainReply {
  let parsed: PlainReply = null;
  const take = (reply: unknown): void => {
    // `as`: with the default options, redis-parser returns only these types.
    parsed = reply as PlainReply;
  };
  new RedisParser({ returnReply: take, returnError: take }).execute(Buffer.from(bytes, 'latin1'));
  return parsed;
}

/** The address of a server. */
export interface ServerAddress {
  /** Loopback by default. */
  readonly host?: string;
  readonly port: number;
  /** If set, the client authenticates first. */
  readonly password?: string;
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
  readonly resolve: (reply: PlainReply) => void;
  readonly reject: (reason: NoReply) => void;
}

const openMsMax = 30_000;

/**
 * A simple client connection. It writes each request immediately, matches replies to requests by
 * their order, and never retries. When it closes, all pending requests are rejected. A late reply
 * closes it, because later replies could no longer be matched.
 */
export class Connection {
  readonly #socket: Socket;
  #waiting: Waiting[] = [];
  #endedBy: NoReply | undefined;
  #isRejected = false;

  private constructor(socket: Socket) {
    this.#socket = socket;
    const parser = new RedisParser({
      returnReply: (reply) => this.#settle(reply),
      returnError: (error) => {
        this.#isRejected ||= error.message.startsWith('ERR max number of clients');
        this.#settle(error);
      },
      returnFatalError: () => this.#end('ended'),
    });
    socket.on('data', (chunk) => parser.execute(chunk));
    socket.on('error', () => this.#end('ended'));
    socket.on('close', () => this.#end('ended'));
  }

  /** @throws Error if the server does not accept the connection */
  static async open(port: number): Promise<Connection> {
    const connection = await Connection.tryOpen({ port }, openMsMax);
    if (connection === undefined) throw new Error(`no connection to port ${port}`);
    return connection;
  }

  /** @returns undefined if there is no connection within `waitMs` */
  static async tryOpen(
    { host = '127.0.0.1', port, password }: ServerAddress,
    waitMs: number,
  ): Promise<Connection | undefined> {
    const socket = connect({ host, port, noDelay: true });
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

  /** @throws NoReply if the connection ends first */
  async send(...args: readonly string[]): Promise<PlainReply> {
    if (this.#endedBy !== undefined) throw this.#endedBy;
    return await new Promise((resolve, reject) => {
      this.#waiting.push({ resolve, reject });
      this.#socket.write(requestOf(args), 'latin1');
    });
  }

  /** @throws NoReply if the connection ends first, or there is no reply within `waitMs` */
  async ask(args: readonly string[], waitMs: number): Promise<PlainReply> {
    const timer = setTimeout(() => this.#end('late'), waitMs);
    try {
      return await this.send(...args);
    } finally {
      clearTimeout(timer);
    }
  }

  /** Sends all requests at once. Returns the replies in the same order. */
  async sendAll(requests: readonly (readonly string[])[]): Promise<readonly PlainReply[]> {
    this.#socket.cork();
    const replies = requests.map((args) => this.send(...args));
    this.#socket.uncork();
    return await Promise.all(replies);
  }

  close(): void {
    this.#end('ended');
  }

  /** Sends no more requests. A reply that the server has already sent still arrives. */
  endRequests(): void {
    this.#socket.end();
  }

  /** `as`: with the default options, redis-parser returns only these types. */
  #settle(reply: unknown): void {
    this.#waiting.shift()?.resolve(reply as PlainReply);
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
