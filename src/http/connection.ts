import { Duplex } from 'node:stream';
import RedisParser from 'redis-parser';
import { decodeText } from '../base/lossless-text.ts';
import { withDeniedNames } from '../client/denials.ts';
import { replyErrorOf } from '../client/errors.ts';
import { encodeRequest } from '../client/request.ts';

/** The server closed the connection without a reply, for example because it is stopping. */
export class ConnectionClosedError extends Error {
  override readonly name = 'ConnectionClosedError';
}

/** Shared, because every connection closes, and creating an error is slow. */
const CLOSED = new ConnectionClosedError('the server closed the connection');

interface Request {
  readonly resolve: (reply: unknown) => void;
  readonly reject: (failure: Error) => void;
}

interface ConnectionOptions {
  /** Passes the stream to the server, which reads requests from it and writes replies. */
  readonly accept: (stream: Duplex) => void;
  /** Commands that must succeed before any other, for example to log in. */
  readonly setup: readonly (readonly (string | number)[])[];
  /** The user to name in a refusal; undefined to ask the server. */
  readonly user?: string | undefined;
  /** Receives messages of the channels that the connection subscribes to. */
  readonly onMessage?: ((message: unknown) => void) | undefined;
}

/**
 * A client connection within this process. Each HTTP request that runs commands has its own, so the
 * server authenticates, queues, limits and cancels these commands like those of any other client.
 * Arguments and replies are lossless text.
 */
export class Connection {
  /** Resolves when the connection has closed. */
  readonly closed: Promise<void>;
  /** Resolves when the commands of `setup` have succeeded. */
  readonly ready: Promise<unknown>;
  readonly #stream: Duplex;
  readonly #user: string | undefined;
  readonly #requests: Request[] = [];
  /** Why the connection can't be used. */
  #failure: Error | undefined;

  constructor({ accept, setup, user, onMessage }: ConnectionOptions) {
    this.#user = user;
    const parser = new RedisParser({
      returnBuffers: true,
      returnReply: (bytes) => {
        const reply = decodeReply(bytes);
        const [kind, , message] = Array.isArray(reply) ? reply : [];
        if (onMessage !== undefined && kind === 'message') onMessage(message);
        else this.#requests.shift()?.resolve(reply);
      },
      returnError: ({ message }) => {
        const failure = replyErrorOf(message);
        const request = this.#requests.shift();
        // The server refuses a connection with an error, before it reads any request.
        if (request === undefined) this.#failure = failure;
        else request.reject(failure);
      },
    });
    this.#stream = new Duplex({
      read: () => {},
      write: (chunk, _encoding, done) => {
        parser.execute(chunk);
        done();
      },
    });
    this.closed = new Promise((resolve) => {
      this.#stream.on('close', () => {
        this.#failure ??= CLOSED;
        for (const { reject } of this.#requests.splice(0)) reject(this.#failure);
        resolve();
      });
    });
    accept(this.#stream);
    this.ready = Promise.all(setup.map((command) => this.#send(command)));
    this.ready.catch(() => {});
  }

  /**
   * Runs a command.
   *
   * @throws ReplyError if the reply is an error, also to a command of `setup`
   * @throws ConnectionClosedError
   */
  async call(...args: readonly (string | number)[]): Promise<unknown> {
    await this.ready;
    try {
      return await this.#send(args);
    } catch (failure) {
      const send = (question: typeof args) => this.#send(question);
      throw await withDeniedNames(failure, args, { user: this.#user, send });
    }
  }

  /** Closes the connection, which cancels a command that waits. */
  close(): void {
    this.#stream.destroy();
  }

  #send(args: readonly (string | number)[]): Promise<unknown> {
    const reply = new Promise<unknown>((resolve, reject) => {
      if (this.#failure !== undefined) return reject(this.#failure);
      this.#requests.push({ resolve, reject });
      this.#stream.push(encodeRequest(args));
    });
    // The caller may no longer need the reply.
    reply.catch(() => {});
    return reply;
  }
}

function decodeReply(reply: unknown): unknown {
  if (Array.isArray(reply)) return reply.map(decodeReply);
  return Buffer.isBuffer(reply) ? decodeText(reply) : reply;
}
