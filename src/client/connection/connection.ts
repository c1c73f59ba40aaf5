import type { ConnectionOptions as TlsOptions } from 'node:tls';
import { Redis, type RedisOptions } from 'ioredis';
import { splitAddress } from '../../base/address.ts';
import { findErrorKind } from '../../base/error-kind.ts';
import { assert, FencepostError } from '../../base/errors.ts';
import { decodeText, encodeText, isBinary } from '../../base/lossless-text.ts';
import type { Words } from '../command-keys.ts';
import { failureOf, findHttpProblem, ReplyError, replyErrorOf } from '../errors.ts';
import { runtime } from '../runtime.ts';
import { Connector, type ConnectorOptions, type Inquiry } from './connector.ts';
import { findLoginUser, withDeniedNames } from './denials.ts';
import { answersPing, findTlsProblem, type Target } from './tls-problems.ts';
import { WordsCommand } from './words-command.ts';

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

interface Tuning extends Pick<RedisOptions, 'commandTimeout' | 'disableClientInfo'> {
  /** The time for the TCP handshake, and again for that of TLS; 0 is no limit. */
  readonly connectTimeout?: number;
}

/** The part of a connection that `Nodes` uses. */
export type LinkConnection = Pick<
  Connection,
  | 'isNeeded'
  | 'isOpen'
  | 'isLookingUp'
  | 'hasConnected'
  | 'isStuck'
  | 'silentMsMax'
  | 'keepAlive'
  | 'holdWrites'
  | 'endOutput'
  | 'findSlowStep'
  | 'open'
  | 'submit'
  | 'close'
>;

/** Opens the connections of `Nodes`. The simulator replaces the function. */
export const sockets = {
  open: (address: string, login: Login, connectTimeout: number): LinkConnection =>
    new Connection(address, login, { connectTimeout }),
};

export const connectMsDefault = 10_000;

/** A connection that isn't used for this long is closed, before a firewall drops it silently. */
const idleMsMax = 30_000;

/** After this time without traffic, the operating system checks whether the peer still exists. */
const keepAliveMs = 5_000;

/** A server that works replies faster, except while a partition has no leader. */
const silentMsMin = 1_000;

/** A distant server gets more time, according to how long the login took. */
const silentMsMax = 5_000;

/** The first byte of a TLS server's answer to plain text, if it sends one. */
const tlsAlert = 21;

const sentinelMsMax = 4_000;

const CLOSED = 'the connection was closed';

const LOGIN_UNANSWERED =
  'CLUSTERDOWN the node closed the connection during the login, as it does while it may not know ' +
  'this user or password yet; check the password, or ask another node';

/**
 * Opens a connection that ends with the first failure.
 *
 * @param address see `splitAddress`
 */
export function connect(
  address: string,
  login: Login,
  options: Tuning & Pick<RedisOptions, 'socketTimeout'> = {},
): Redis {
  return openRedis(connectorOptionsOf(address, login, options), login, options).redis;
}

function connectorOptionsOf(address: string, login: Login, tuning: Tuning): ConnectorOptions {
  const { tls, family, path, sentinel } = login;
  const direct = path === undefined ? splitAddress(address) : { path };
  return {
    target: sentinel ? () => askSentinel(address, sentinel, family) : direct,
    tls,
    family,
    stepMsMax: tuning.connectTimeout ?? connectMsDefault,
  };
}

function openRedis(
  connectorOptions: ConnectorOptions,
  { username, password, database, name }: Login,
  options: Tuning & Pick<RedisOptions, 'stringNumbers'>,
): { readonly redis: Redis; readonly connector: Connector } {
  const created: Connector[] = [];
  const redis = new Redis({
    // ioredis takes a class, not an instance.
    Connector: class extends Connector {
      constructor() {
        super(connectorOptions);
        created.push(this);
      }
    },
    username,
    password,
    db: database,
    // The server allows no spaces in the name.
    connectionName: name?.replace(/[^!-~]/g, '-'),
    protocol: 2,
    keepAlive: keepAliveMs,
    enableReadyCheck: false,
    retryStrategy: null,
    ...options,
  });
  const [connector] = created;
  assert(connector !== undefined, 'ioredis creates its connector immediately');
  return { redis, connector };
}

/** Each connection asks one Sentinel, once; `Nodes` tries the others. */
function askSentinel(address: string, sentinel: SentinelLogin, family?: number): Inquiry {
  const { username, password, tls, master, natMap } = sentinel;
  const tuning = { connectTimeout: sentinelMsMax, commandTimeout: sentinelMsMax };
  const connection = new Connection(address, { username, password, tls, family }, tuning);
  const ask = async (): Promise<Target> => {
    await connection.open();
    const reply = await connection.send(['SENTINEL', 'get-master-addr-by-name', master]);
    if (!Array.isArray(reply)) throw new Error(`the Sentinel ${address} knows no master ${master}`);
    const [host, port] = [String(reply[0]), Number(reply[1])];
    return natMap(`${host}:${port}`) ?? { host, port };
  };
  const cancel = (): void => connection.close();
  return {
    target: ask().finally(cancel),
    get isStuck() {
      return connection.isStuck;
    },
    get isLookingUp() {
      return connection.isLookingUp;
    },
    describeStep: () => connection.findSlowStep() ?? `the Sentinel ${address}`,
    cancel,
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
  /** Returns whether the connection must stay open although it is idle. */
  isNeeded = (): boolean => false;
  readonly #redis: Redis;
  readonly #address: string;
  readonly #connector: Connector;
  readonly #tls: TlsOptions | undefined;
  /** Undefined if the server may have taken the user from the client's certificate. */
  #user: string | undefined;
  /** Whether the connection's first command is a login. */
  readonly #logsIn: boolean;
  #failure: Error | undefined;
  /** Set if the failure needs no further explanation, or while the client looks for one. */
  #explained: Promise<unknown> | undefined;
  #hasReplied = false;
  #ready: Promise<void> | undefined;
  #pendingCount = 0;
  /** When the server last replied, or got a command while no other was pending. */
  #silentSinceMs = 0;
  #silentMsMax = silentMsMin;
  /** Undefined unless the caller decides whether the connection keeps the process alive. */
  #keepsAlive: boolean | undefined;

  /** @param address see `connect` */
  constructor(address: string, login: Login, tuning: Tuning = {}) {
    this.#address = address;
    this.#tls = login.tls;
    this.#logsIn = Boolean(login.username || login.password);
    const hasCertificate = Boolean(login.tls?.cert ?? login.tls?.pfx ?? login.tls?.secureContext);
    this.#user = login.username || (hasCertificate && !login.password ? undefined : 'default');
    const options = { ...tuning, stringNumbers: true };
    const opened = openRedis(connectorOptionsOf(address, login, tuning), login, options);
    this.#redis = opened.redis;
    this.#connector = opened.connector;
    // After a failed SELECT, ioredis would continue in database 0.
    this.#redis.on('error', (failure) => {
      const problem = findHttpProblem(failure);
      this.#close(problem ? new FencepostError('BAD_OPTION', `${address}: ${problem}`) : failure);
    });
    this.#redis.on('connect', () => {
      this.#silentSinceMs = runtime.nowMs();
      if (this.#keepsAlive === false) this.#refSocket(false);
      this.#redis.stream.prependOnceListener('data', (chunk: Buffer) => {
        this.#hasReplied = chunk[0] !== tlsAlert;
        // ioredis takes this refusal for the reply to CLIENT SETNAME, whose errors it ignores.
        const [, text = ''] = /^-(.*)/.exec(String(chunk)) ?? [];
        const isRefusal = text.startsWith('DENIED ') || findErrorKind(text) === 'too-many-clients';
        if (isRefusal) this.#close(replyErrorOf(text));
      });
    });
    this.#redis.on('ready', () => {
      const loginMs = runtime.nowMs() - this.#silentSinceMs;
      this.#silentMsMax = Math.min(Math.max(silentMsMin, 2 * loginMs), silentMsMax);
      this.#silentSinceMs = runtime.nowMs();
      const { stream } = this.#redis;
      stream.setTimeout(idleMsMax).on('timeout', () => {
        if (this.#pendingCount === 0 && !this.isNeeded()) this.close();
        else stream.setTimeout(idleMsMax);
      });
    });
  }

  get isOpen(): boolean {
    return this.#failure === undefined && this.#redis.status !== 'end';
  }

  /** Whether the server has closed it in order, without an error. */
  get wasHungUp(): boolean {
    return this.#failure === undefined && this.#redis.status === 'end';
  }

  /** Whether it is open and has logged in. */
  get isReady(): boolean {
    return this.#failure === undefined && this.#redis.status === 'ready';
  }

  get isLookingUp(): boolean {
    return this.#connector.isLookingUp;
  }

  /** Whether the network has let it reach the server. */
  get hasConnected(): boolean {
    return this.#connector.reached !== undefined;
  }

  /**
   * Whether a new connection may work better, because the server no longer replies on this one. A
   * server that has accepted the connection but never replied is probably suspended, and more
   * connections don't help.
   */
  get isStuck(): boolean {
    const { status } = this.#redis;
    if (this.#pendingCount === 0 || status === 'connect') return false;
    if (status === 'connecting') return this.#connector.isOverdue(silentMsMin);
    return runtime.nowMs() - this.#silentSinceMs > this.#silentMsMax;
  }

  /** How long a server that works may leave a command unanswered. */
  get silentMsMax(): number {
    return this.#silentMsMax;
  }

  /** Decides whether the connection keeps the process alive, instead of its pending replies. */
  keepAlive(isWanted: boolean): void {
    this.#keepsAlive = isWanted;
    this.#refSocket(isWanted);
  }

  /** Collects commands for a single write, until the returned function is called. */
  holdWrites(): () => void {
    const { stream } = this.#redis;
    stream.cork();
    return () => stream.uncork();
  }

  /** Ends this side of the connection. The server still replies. */
  endOutput(): void {
    this.#redis.stream.end();
  }

  /** Says what the connection is waiting for, unless it is ready or closed. */
  findSlowStep(): string | undefined {
    if (!this.isOpen || this.isReady) return undefined;
    const isLoggingIn = this.#redis.status === 'connect';
    return isLoggingIn ? `the login at ${this.#address}` : this.#connector.describeStep();
  }

  /** Closes the connection with an error that names the slow step. */
  timeOut(afterMs: number): void {
    const step = this.findSlowStep();
    this.close(new Error(`timed out after ${afterMs} ms${step ? `, waiting for ${step}` : ''}`));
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
    await this.#waitFor(async () => {
      await ready;
      // ioredis ignores some errors in its handshake, even one that has closed the connection.
      if (!this.isOpen) throw new Error(CLOSED);
    });
  }

  /** Returns the reply. Rejects with a `ReplyError`, or another error if the connection fails. */
  async send(words: Words): Promise<unknown> {
    return decodeReply(await this.#sendRaw(words));
  }

  /**
   * Like `send` after `open`, with callbacks instead of its chain of promises. The caller decides
   * whether the connection is silent.
   */
  submit(
    words: Words,
    onReply: (reply: unknown) => void,
    onFailure: (failure: unknown) => void,
  ): void {
    const command = new WordsCommand(String(words[0]), words);
    this.#pendingCount += 1;
    this.#redis.sendCommand(command);
    command.promise.then(
      (reply: unknown) => {
        this.#pendingCount -= 1;
        this.#user = findLoginUser(words) ?? this.#user;
        onReply(decodeReply(reply));
      },
      (error: unknown) => {
        this.#pendingCount -= 1;
        this.#waitFor(() => Promise.reject(error), words).catch(onFailure);
      },
    );
  }

  /** Like `send`, but returns texts in the reply as buffers. */
  async sendForBytes(words: Words): Promise<unknown> {
    return decodeReply(await this.#sendRaw(words), (bytes) => bytes);
  }

  #sendRaw(words: Words): Promise<unknown> {
    const [command, ...args] = words;
    const request = () => this.#redis.callBuffer(String(command), args.map(encodeArgument));
    return this.#waitFor(request, words);
  }

  /**
   * Like `send`, for a command that a user has typed: returns the first reply unchanged. By the
   * name of a command, ioredis would turn the reply to `hgetall` into an object, or that to
   * `SUBSCRIBE` into a number. Call `open` first.
   *
   * @param onData called for each chunk of the reply
   */
  async sendVerbatim(words: Words, onData: () => void): Promise<unknown> {
    const command = new WordsCommand('', words);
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
    }, words);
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

  async #waitFor(request: () => Promise<unknown>, words: Words = []): Promise<unknown> {
    if (this.#pendingCount === 0) this.#silentSinceMs = runtime.nowMs();
    this.#pendingCount += 1;
    // ioredis creates the socket after the first command was queued.
    if (this.#keepsAlive !== false) this.#refSocket(true);
    try {
      const reply = await request();
      this.#user = findLoginUser(words) ?? this.#user;
      return reply;
    } catch (error) {
      const failure = failureOf(this.#failure ?? error);
      if (failure instanceof ReplyError) {
        const send = (question: Words) => this.send(question);
        throw await withDeniedNames(failure, words, { user: this.#user, send });
      }
      if (this.#hasReplied) throw failure;
      this.#explained ??= this.#explain(failure, this.#logsIn || /^auth$/i.test(String(words[0])));
      throw await this.#explained;
    } finally {
      this.#silentSinceMs = runtime.nowMs();
      this.#pendingCount -= 1;
      if (this.#pendingCount === 0 && this.#keepsAlive !== true) this.#refSocket(false);
    }
  }

  /** On a destroyed socket, each call would add a listener, and Node.js warns of the eleventh. */
  #refSocket(isWanted: boolean): void {
    const { stream } = this.#redis;
    if (stream === undefined || stream.destroyed) return;
    if (isWanted) stream.ref();
    else stream.unref();
  }

  /** Returns the reason why the connection failed before any reply, or else the failure. */
  async #explain(failure: unknown, isLogin: boolean): Promise<unknown> {
    // The connection to a Sentinel has explained its own failure.
    if (failure instanceof FencepostError) return failure;
    const { reached } = this.#connector;
    const wasClosed = isLogin && reached !== undefined && this.wasHungUp;
    if (wasClosed && (await answersPing(reached, this.#tls))) return replyErrorOf(LOGIN_UNANSWERED);
    const problem = await findTlsProblem(failure, reached, this.#tls);
    if (problem === undefined) return failure;
    return new FencepostError('BAD_OPTION', `${this.#address}: ${problem}`);
  }

  #close(failure: Error): void {
    this.#failure ??= failure;
    // Commands that count as sent must not be dropped.
    this.#redis.stream?.uncork();
    this.#redis.disconnect();
  }
}

/**
 * Converts a reply without loss. ioredis delivers texts as buffers, and integers as strings. An
 * integer that a number would round becomes a bigint.
 */
function decodeReply(reply: unknown, decode: (bytes: Buffer) => unknown = decodeText): unknown {
  if (typeof reply === 'string') {
    const number = Number(reply);
    return Number.isSafeInteger(number) ? number : BigInt(reply);
  }
  if (Buffer.isBuffer(reply)) return decode(reply);
  if (Array.isArray(reply)) return reply.map((item) => decodeReply(item, decode));
  if (typeof reply !== 'object' || reply === null || reply instanceof Error) return reply;
  // ioredis makes an object of the reply to `hgetall`.
  const fields = Object.entries(reply);
  return Object.fromEntries(fields.map(([name, value]) => [name, decodeReply(value, decode)]));
}
