import type { ConnectionOptions as TlsOptions } from 'node:tls';
import { Redis, type RedisOptions } from 'ioredis';
import { splitAddress } from '../base/address.ts';
import { FencepostError } from '../base/errors.ts';
import { failureOf, findHttpProblem } from './errors.ts';

/** How to log in to every node. */
export interface Login {
  readonly username?: string | undefined;
  readonly password?: string | undefined;
  /** The database number, as for `SELECT`. The default is 0. */
  readonly database?: number | undefined;
  /** The options of `tls.connect`, such as `ca`, `cert` and `key`. Without it, TLS is off. */
  readonly tls?: TlsOptions | undefined;
  /** Shown to operators, by default the host name and process id. */
  readonly name?: string | undefined;
}

/** A connection that isn't used for this long is closed, before a firewall drops it silently. */
const idleMsMax = 30_000;

/** After this time without traffic, the operating system checks whether the peer still exists. */
const keepAliveMs = 5_000;

/** A server that works replies faster, except while a partition has no leader. */
const silentMsMin = 1_000;

/**
 * Opens a connection that ends with the first failure.
 *
 * @param address see `splitAddress`
 */
export function connect(
  address: string,
  { username, password, database, tls, name }: Login,
  options: Pick<RedisOptions, 'socketTimeout'> = {},
): Redis {
  return new Redis({
    ...splitAddress(address),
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

/**
 * One connection to a node. It never reconnects or repeats a command; `Nodes` does that.
 *
 * It keeps the process alive only while a reply is pending. ioredis has no option for that, nor for
 * closing idle connections, so this class sets both on its socket.
 */
export class Connection {
  readonly #redis: Redis;
  #failure: Error | undefined;
  #pendingCount = 0;
  /** When the server last replied, or got a command while no other was pending. */
  #silentSinceMs = 0;

  /** @param address see `connect` */
  constructor(address: string, login: Login) {
    this.#redis = connect(address, login);
    // After a failed SELECT, ioredis would continue in database 0.
    this.#redis.on('error', (failure) => {
      const problem = findHttpProblem(failure);
      this.#close(problem ? new FencepostError('BAD_OPTION', `${address}: ${problem}`) : failure);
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

  /** Returns the reply. Rejects with a `ReplyError`, or another error if the connection fails. */
  send([command, ...args]: readonly (string | number)[]): Promise<unknown> {
    return this.#waitFor(() => this.#redis.call(String(command), ...args));
  }

  /** Like `send`, but returns texts in the reply as buffers, because they may contain any bytes. */
  sendForBytes([command, ...args]: readonly (string | number)[]): Promise<unknown> {
    return this.#waitFor(() => this.#redis.callBuffer(String(command), ...args));
  }

  /** Commands that were already sent may still take effect. */
  close(): void {
    this.#close(new Error('the client closed the connection'));
  }

  async #waitFor(request: () => Promise<unknown>): Promise<unknown> {
    if (this.#pendingCount === 0) this.#silentSinceMs = performance.now();
    this.#pendingCount += 1;
    // ioredis creates the socket after the first command was queued.
    this.#redis.stream?.ref();
    try {
      return await request();
    } catch (error) {
      throw failureOf(this.#failure ?? error);
    } finally {
      this.#silentSinceMs = performance.now();
      this.#pendingCount -= 1;
      if (this.#pendingCount === 0) this.#redis.stream?.unref();
    }
  }

  #close(failure: Error): void {
    this.#failure ??= failure;
    this.#redis.disconnect();
  }
}
