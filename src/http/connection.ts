import RedisParser from 'redis-parser';
import type { ByteString } from '../base/byte-string.ts';
import { decodeText, encodeText } from '../base/lossless-text.ts';
import { withDeniedNames } from '../client/connection/denials.ts';
import { replyErrorOf } from '../client/errors.ts';

/** The server closed the connection without a reply, for example because it is stopping. */
export class ConnectionClosedError extends Error {
  override readonly name = 'ConnectionClosedError';
}

/** Shared, because creating an error is slow. */
export const CLOSED = new ConnectionClosedError('the server closed the connection');

interface Request {
  readonly resolve: (reply: unknown) => void;
  readonly reject: (failure: Error) => void;
}

/** The server's end of a connection. */
export interface ServerEnd {
  readonly session: {
    readonly authenticated: boolean;
    readonly account: { readonly name: ByteString };
    readonly watchedKeys: readonly unknown[];
    readonly transaction?: object | undefined;
  };
  /**
   * Prepares the session for the next request of its socket. Returns false if it is closing, or if
   * the same login might now have another result.
   */
  resume(): boolean;
  allows(args: readonly ByteString[]): boolean;
  submit(args: ByteString[]): void;
  close(reason: 'closed by the client'): void;
}

/** The user of a connection. */
export interface User {
  readonly name: string;
  readonly allows: (...args: readonly string[]) => boolean;
}

/** The end of a connection to which the server writes. */
export interface ClientEnd {
  /** @param text whole replies in RESP2 */
  receive(text: ByteString): void;
  close(): void;
}

export interface ConnectionOptions {
  /** Opens a session. Returns undefined if the server refuses, after it has written any reason. */
  readonly accept: (client: ClientEnd) => ServerEnd | undefined;
  /** Commands that must succeed before any other, for example to log in. */
  readonly setup: readonly (readonly (string | number)[])[];
  /** Called after `setup`. If it throws, so does every command. */
  readonly onLogin?: (() => void) | undefined;
  /** The user to name in a refusal; undefined to ask the server. */
  readonly user?: string | undefined;
  /** Receives messages of the channels that the connection subscribes to. */
  readonly onMessage?: ((message: unknown) => void) | undefined;
}

/**
 * A client connection within this process. Each HTTP request that runs commands has one to itself,
 * so the server authenticates, queues, limits and cancels these commands like those of any other
 * client. Arguments and replies are lossless text.
 */
export class Connection implements ClientEnd {
  /** Resolves when the commands of `setup` have succeeded. */
  ready: Promise<unknown>;
  onClose: (() => void) | undefined;
  readonly #user: ConnectionOptions['user'];
  readonly #onMessage: ConnectionOptions['onMessage'];
  readonly #requests: Request[] = [];
  /** Undefined once the connection has closed. */
  #server: ServerEnd | undefined;
  #failure: Error = CLOSED;
  #isReady = false;
  /** The calls that haven't returned. */
  #callCount = 0;

  constructor(options: ConnectionOptions) {
    // The other options refer to the first request, which must not stay in memory.
    this.#user = options.user;
    this.#onMessage = options.onMessage;
    this.#server = options.accept(this);
    this.ready = this.#setUp(options.setup, options.onLogin);
    this.ready.catch(() => {});
  }

  /** Whether it is logged in, and the last request has left nothing that the next would notice. */
  get isClean(): boolean {
    const session = this.#server?.session;
    if (session === undefined || !this.#isReady || this.#callCount > 0) return false;
    const { authenticated, watchedKeys, transaction } = session;
    return authenticated && watchedKeys.length === 0 && transaction === undefined;
  }

  /** Begins another request on a clean connection. Returns false if it needs a new one. */
  resume(onLogin: () => void): boolean {
    if (this.#server?.resume() !== true) return false;
    this.#isReady = false;
    this.ready = this.#setUp([], onLogin);
    if (!this.#isReady) this.ready.catch(() => {});
    return true;
  }

  /**
   * Runs a command.
   *
   * @throws ReplyError if the reply is an error, also to a command of `setup`
   * @throws ConnectionClosedError
   */
  async call(...args: readonly (string | number)[]): Promise<unknown> {
    this.#callCount += 1;
    try {
      if (!this.#isReady) await this.ready;
      return await this.#send(args);
    } catch (failure) {
      if (!this.#isReady) throw failure;
      const send = (question: typeof args) => this.#send(question);
      throw await withDeniedNames(failure, args, { user: this.#user, send });
    } finally {
      this.#callCount -= 1;
    }
  }

  /**
   * Returns the user. That needs no permission.
   *
   * @throws as `call`, if the client isn't logged in
   */
  async getUser(): Promise<User> {
    await this.ready;
    const server = this.#server;
    if (server === undefined) throw this.#failure;
    // The refusal says whether a password is missing, or the node doesn't know its users yet.
    if (!server.session.authenticated) await this.#send(['PING']);
    const name = decodeText(server.session.account.name);
    return { name, allows: (...args) => server.allows(args.map(argumentOf)) };
  }

  receive(text: ByteString): void {
    const onMessage = this.#onMessage;
    for (const reply of parseReplies(text)) {
      if (reply instanceof Error) {
        const failure = replyErrorOf(reply.message);
        // The server refuses a connection with an error, before it reads any request.
        if (this.#requests.length === 0) this.#failure = failure;
        this.#requests.shift()?.reject(failure);
      } else if (onMessage && Array.isArray(reply) && reply[0] === 'message') onMessage(reply[2]);
      else this.#requests.shift()?.resolve(reply);
    }
  }

  /** Closes the connection, which cancels a command that waits. */
  close(): void {
    const server = this.#server;
    if (server === undefined) return;
    this.#server = undefined;
    server.close('closed by the client');
    for (const { reject } of this.#requests.splice(0)) reject(this.#failure);
    this.onClose?.();
  }

  async #setUp(
    setup: ConnectionOptions['setup'],
    onLogin: (() => void) | undefined,
  ): Promise<void> {
    for (const command of setup) await this.#send(command);
    onLogin?.();
    this.#isReady = true;
  }

  #send(args: readonly (string | number)[]): Promise<unknown> {
    const server = this.#server;
    if (server === undefined) return Promise.reject(this.#failure);
    return new Promise((resolve, reject) => {
      this.#requests.push({ resolve, reject });
      server.submit(args.map(argumentOf));
    });
  }
}

/** Copies a long word, which V8 may have sliced from the URL: a lease would keep all of that. */
function argumentOf(word: string | number): ByteString {
  const text = String(word);
  return /^[ -~]{0,12}$/.test(text) ? text : encodeText(text).toString('latin1');
}

let parsed: unknown[] = [];

/** The server writes only whole replies, so all connections can share a parser. */
const parser = new RedisParser({
  returnBuffers: true,
  returnReply: (reply) => parsed.push(decodeReply(reply)),
  returnError: (failure) => parsed.push(failure),
});

function parseReplies(text: ByteString): readonly unknown[] {
  parsed = [];
  parser.execute(Buffer.from(text, 'latin1'));
  return parsed;
}

function decodeReply(reply: unknown): unknown {
  if (Array.isArray(reply)) return reply.map(decodeReply);
  return Buffer.isBuffer(reply) ? decodeText(reply) : reply;
}
