import type { ConnectionOptions as TlsOptions } from 'node:tls';
import { Command, Redis, type RedisOptions } from 'ioredis';
import { splitAddress } from '../base/address.ts';
import { FencepostError } from '../base/errors.ts';
import { decodeText, encodeText, isBinary } from '../base/lossless-text.ts';
import type { Words } from './command-keys.ts';
import { failureOf, findHttpProblem, ReplyError, replyErrorOf } from './errors.ts';
import { encodeRequest } from './request.ts';
import { findTlsProblem, type Target } from './tls-problems.ts';

/** How to connect and log in to a node. */
export interface Login {
  readonly username?: string | undefined;
  readonly password?: string | undefined;
  /** The database number, as for `SELECT`. The default is 0. */
  readonly database?: number | undefined;
  /** The options of `tls.connect`, such as `ca`, `cert` and `key`. Without it, TLS is off. */
  readonly tls?: TlsOptions | undefined;
  /** Shown to operators, by default the host name and process id. */
  readonly name?: string | undefined;
  readonly family?: number | undefined;
  /** A Unix socket, which replaces the address. */
  readonly path?: string | undefined;
  /** Set if the address is that of a Sentinel, which names the node to connect to. */
  readonly sentinel?: SentinelLogin | undefined;
}

interface SentinelLogin extends Pick<Login, 'username' | 'password' | 'tls'> {
  readonly master: string;
  readonly natMap: (address: string) => { host: string; port: number } | undefined;
}

type Tuning = Pick<RedisOptions, 'connectTimeout' | 'disableClientInfo'>;

/** A connection that isn't used for this long is closed, before a firewall drops it silently. */
const idleMsMax = 30_000;

/** After this time without traffic, the operating system checks whether the peer still exists. */
const keepAliveMs = 5_000;

/** A server that works replies faster, except while a partition has no leader. */
const silentMsMin = 1_000;

/** The first byte of a TLS server's answer to plain text, if it sends one. */
const tlsAlert = 21;

const sentinelMsMax = 4_000;

const CLOSED = 'the connection was closed';

/**
 * Opens a connection that ends with the first failure.
 *
 * @param address see `splitAddress`
 */
export function connect(
  address: string,
  { username, password, database, tls, name, family, path, sentinel }: Login,
  options: Tuning & Pick<RedisOptions, 'socketTimeout' | 'natMap'> = {},
): Redis {
  return new Redis({
    ...(path === undefined ? splitAddress(address) : { path }),
    ...(sentinel && sentinelOptions(address, sentinel)),
    ...(family !== undefined && { family }),
    username,
    password,
    db: database,
    tls,
    // The server allows no spaces in the name.
    connectionName: name?.replace(/[^!-~]/g, '-'),
    protocol: 2,
    keepAlive: keepAliveMs,
    enableReadyCheck: false,
    retryStrategy: null,
    // A server that doesn't reply doesn't close its side of the connection either.
    disconnectTimeout: 0,
    ...options,
  });
}

/** Each connection asks one Sentinel, once; `Nodes` tries the others. */
function sentinelOptions(address: string, sentinel: SentinelLogin) {
  return {
    sentinels: [splitAddress(address)],
    name: sentinel.master,
    sentinelUsername: sentinel.username,
    sentinelPassword: sentinel.password,
    sentinelTLS: sentinel.tls,
    enableTLSForSentinelMode: true,
    natMap: (master: string) => sentinel.natMap(master) ?? null,
    updateSentinels: false,
    sentinelRetryStrategy: () => null,
    sentinelCommandTimeout: sentinelMsMax,
    connectTimeout: sentinelMsMax,
  };
}

/** Converts an argument for ioredis, which would replace bytes that aren't UTF-8. */
export function encodeArgument(word: string | number): string | number | Buffer {
  return typeof word === 'string' && isBinary(word) ? encodeText(word) : word;
}

/**
 * One connection to a node. It never reconnects or repeats a command; `Nodes` does that.
 *
 * It keeps the process alive only while a reply is pending. ioredis has no option for that, nor for
 * closing idle connections, so this class sets both on its socket.
 */
export class Connection {
  readonly #redis: Redis;
  readonly #address: string;
  /** Where the connection is about to go: to the Sentinel first, if there is one. */
  #peer: { readonly target: Target; readonly tls: TlsOptions | undefined };
  #failure: Error | undefined;
  /** Set if the failure needs no further explanation, or while the client looks for one. */
  #explained: Promise<unknown> | undefined;
  #hasReplied = false;
  #ready: Promise<void> | undefined;
  #pendingCount = 0;
  /** When the server last replied, or got a command while no other was pending. */
  #silentSinceMs = 0;

  /** @param address see `connect` */
  constructor(address: string, login: Login, tuning: Tuning = {}) {
    const { path, sentinel, tls } = login;
    this.#address = address;
    this.#peer = { target: path ? { path } : splitAddress(address), tls: (sentinel ?? login).tls };
    const natMap = (master: string) => {
      const target = sentinel?.natMap(master) ?? splitAddress(master);
      this.#peer = { target, tls };
      return target;
    };
    this.#redis = connect(address, login, sentinel ? { ...tuning, natMap } : tuning);
    // After a failed SELECT, ioredis would continue in database 0.
    this.#redis.on('error', (failure) => {
      const problem = findHttpProblem(failure);
      this.#close(problem ? new FencepostError('BAD_OPTION', `${address}: ${problem}`) : failure);
    });
    this.#redis.on('connect', () => {
      this.#redis.stream.prependOnceListener('data', (chunk: Buffer) => {
        this.#hasReplied = chunk[0] !== tlsAlert;
        // ioredis takes this refusal for the reply to CLIENT SETNAME, whose errors it ignores.
        const [, refusal] = /^-((?:DENIED|ERR max number of) .*)/.exec(String(chunk)) ?? [];
        if (refusal !== undefined) this.#close(replyErrorOf(refusal));
      });
    });
    this.#redis.on('ready', () => {
      this.#redis.stream.setTimeout(idleMsMax, () => {
        if (this.#pendingCount === 0) this.close();
      });
    });
  }

  get isOpen(): boolean {
    return this.#failure === undefined && this.#redis.status !== 'end';
  }

  /**
   * Whether a new connection may work better, because the server no longer replies on this one. A
   * server that has accepted the connection but never replied is probably suspended, and more
   * connections don't help.
   */
  get isStuck(): boolean {
    const isSilent = performance.now() - this.#silentSinceMs > silentMsMin;
    return this.#pendingCount > 0 && isSilent && this.#redis.status !== 'connect';
  }

  /** Resolves after the login. Until then, no command has reached the server. */
  async open(): Promise<void> {
    this.#ready ??= new Promise((resolve, reject) => {
      const fail = () => reject(new Error(CLOSED));
      if (!this.isOpen) fail();
      else if (this.#redis.status === 'ready') resolve();
      else this.#redis.once('ready', resolve).once('end', fail);
    });
    const ready = this.#ready;
    await this.#waitFor(() => ready);
  }

  /** Returns the reply. Rejects with a `ReplyError`, or another error if the connection fails. */
  async send(words: Words): Promise<unknown> {
    return decodeReply(await this.sendForBytes(words));
  }

  /** Like `send`, but returns texts in the reply as buffers. */
  sendForBytes([command, ...args]: Words): Promise<unknown> {
    return this.#waitFor(() => this.#redis.callBuffer(String(command), args.map(encodeArgument)));
  }

  /**
   * Like `send`, for a command that a user has typed: returns the first reply unchanged. By the
   * name of a command, ioredis would turn the reply to `hgetall` into an object, or that to
   * `SUBSCRIBE` into a number. Call `open` first.
   *
   * @param onData called for each chunk of the reply
   */
  async sendVerbatim(words: Words, onData: () => void): Promise<unknown> {
    const command = new Command('');
    command.toWritable = () => encodeRequest(words);
    const { stream } = this.#redis;
    stream.on('data', onData);
    const reply = await this.#waitFor(async () => {
      try {
        return await this.#redis.sendCommand(command);
      } catch (failure) {
        throw this.isOpen ? failure : new Error(CLOSED);
      } finally {
        stream.off('data', onData);
      }
    });
    return decodeReply(reply);
  }

  /**
   * Commands that were already sent may still take effect.
   *
   * @param reason the error with which pending commands reject
   */
  close(reason = new Error('the client closed the connection')): void {
    this.#close(reason);
    this.#explained ??= Promise.resolve(failureOf(this.#failure));
  }

  async #waitFor(request: () => Promise<unknown>): Promise<unknown> {
    if (this.#pendingCount === 0) this.#silentSinceMs = performance.now();
    this.#pendingCount += 1;
    // ioredis creates the socket after the first command was queued.
    this.#redis.stream?.ref();
    try {
      return await request();
    } catch (error) {
      const failure = failureOf(this.#failure ?? error);
      if (this.#hasReplied || failure instanceof ReplyError) throw failure;
      this.#explained ??= this.#explain(failure);
      throw await this.#explained;
    } finally {
      this.#silentSinceMs = performance.now();
      this.#pendingCount -= 1;
      if (this.#pendingCount === 0) this.#redis.stream?.unref();
    }
  }

  /** Returns the mistake in the settings that made the connection fail, or else the failure. */
  async #explain(failure: unknown): Promise<unknown> {
    // ioredis keeps only the text of a Sentinel's error.
    const [, refusal] =
      /Last error: ((?:NOAUTH|WRONGPASS|NOPERM|DENIED|ERR) .*)/.exec(`${failure}`) ?? [];
    if (refusal !== undefined) return replyErrorOf(refusal);
    const problem = await findTlsProblem(failure, this.#peer.target, this.#peer.tls);
    if (problem === undefined) return failure;
    return new FencepostError('BAD_OPTION', `${this.#address}: ${problem}`);
  }

  #close(failure: Error): void {
    this.#failure ??= failure;
    this.#redis.disconnect();
  }
}

/** Converts the buffers in a reply to texts, without loss. */
function decodeReply(reply: unknown): unknown {
  if (Buffer.isBuffer(reply)) return decodeText(reply);
  if (Array.isArray(reply)) return reply.map(decodeReply);
  if (typeof reply !== 'object' || reply === null || reply instanceof Error) return reply;
  // ioredis makes an object of the reply to `hgetall`.
  const fields = Object.entries(reply);
  return Object.fromEntries(fields.map(([name, value]) => [name, decodeReply(value)]));
}
