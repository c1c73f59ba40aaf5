/**
 * The package's export `fencepost`: the first client, kept for programs that were written for it.
 * It gets no new features, and shares only the checks of options with `fencepost/client`.
 */
import { randomUUID } from 'node:crypto';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { Redis, ReplyError } from 'ioredis';
import { encodeText } from './base/lossless-text.ts';
import type { IoredisConnection } from './client/options/ioredis-options.ts';
import type { IoredisOptions } from './client/options/ioredis-types.ts';
import {
  badOption,
  readMs,
  readOptions,
  readText,
  warnAboutOption,
} from './client/options/option-values.ts';

/** @deprecated Use `ClientOptions` from `fencepost/client`. */
export type ConnectionOptions = IoredisOptions;

/** @deprecated Use `AcquireOptions` from `fencepost/client`. */
export interface AcquireOptions {
  /** How long the lease lasts without `extend`; a positive integer. */
  readonly ttlMs: number;
  /** The default is a random UUID. */
  readonly owner?: string;
  /** How long to retry while another owner holds the lock. The default is not to wait. */
  readonly waitMs?: number;
}

/**
 * Locks with fencing tokens, over one ioredis connection.
 *
 * @deprecated Use `FencepostClient` from `fencepost/client`, which fails over between nodes, waits
 *   in the server's queue and extends its locks automatically.
 */
export class FencepostClient {
  readonly #redis: Redis;
  readonly #ownsConnection: boolean;

  /**
   * @param connection an ioredis connection to share, which `close` leaves open, or the ioredis
   *   options for a new one. `object` admits the options of future versions of ioredis.
   */
  constructor(connection: IoredisConnection | ConnectionOptions | object = { port: 7379 }) {
    this.#ownsConnection = !isConnection(connection);
    this.#redis = isConnection(connection)
      ? connection
      : openConnection(connection as ConnectionOptions);
  }

  /**
   * Acquires the lock `key`.
   *
   * @returns the lease, or undefined if another owner held the lock for all of `waitMs`
   * @throws the server's error, or that of ioredis if the connection is lost
   */
  async acquire(key: string, options: AcquireOptions): Promise<Lease | undefined> {
    // The server checks `ttlMs`.
    const readers = { ttlMs: Number, owner: (value: unknown) => value, waitMs: readMs };
    const { ttlMs = 0, waitMs = 0 } = readOptions(options, readers, 'acquire');
    const { owner = randomUUID() } = options;
    const giveUpAtMs = performance.now() + waitMs;
    for (let attempt = 0; ; attempt += 1) {
      const sentAtMs = performance.now();
      const token = await send(this.#redis, 'KLOCK', key, owner, ttlMs);
      // With the option `stringNumbers`, ioredis returns the token as a string.
      if (token !== null) {
        return new Lease(this.#redis, { key, owner, token: Number(token), ttlMs, sentAtMs });
      }
      const pauseMs = backoffMs(attempt);
      if (performance.now() + pauseMs > giveUpAtMs) return undefined;
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  }

  /**
   * Runs `work` while holding and extending the lease. If the release fails, the lease expires,
   * and the caller still gets the result or error of `work`.
   *
   * @param work gets the lease, and a signal that aborts as soon as the lease can't be trusted
   * @returns the result of `work`, or undefined if the lock wasn't acquired
   */
  async withLease<Result>(
    key: string,
    options: AcquireOptions,
    work: (lease: Lease, signal: AbortSignal) => Promise<Result>,
  ): Promise<Result | undefined> {
    const lease = await this.acquire(key, options);
    if (lease === undefined) return undefined;
    const signal = lease.keepExtending();
    try {
      return await work(lease, signal);
    } finally {
      await lease.release().catch(() => false);
    }
  }

  /** Closes the connection, unless it is shared. */
  async close(): Promise<void> {
    if (this.#ownsConnection) await this.#redis.quit();
  }
}

interface LeaseGrant {
  readonly key: string;
  readonly owner: string;
  readonly token: number;
  readonly ttlMs: number;
  /** `performance.now()` before the successful request was sent. */
  readonly sentAtMs: number;
}

/**
 * A holder trusts only this fraction of the time to live, because clocks run at different rates.
 */
const trustedFraction = 0.9;

/** A Node.js timer with a longer delay fires immediately. */
const timerMsMax = 2 ** 31 - 1;

/**
 * One lease. It expires unless the holder calls `extend` or `keepExtending`.
 *
 * @deprecated Use `Lock` from `fencepost/client`.
 */
export class Lease {
  readonly key: string;
  readonly owner: string;
  /** The fencing token. Send it with every write that the lock protects. */
  readonly token: number;
  readonly #redis: Redis;
  #ttlMs: number;
  #trustedUntilMs: number;
  #timer: NodeJS.Timeout | undefined;
  #aborter: AbortController | undefined;
  #released = false;

  constructor(redis: IoredisConnection, grant: LeaseGrant) {
    this.#redis = redis as Redis;
    this.key = grant.key;
    this.owner = grant.owner;
    this.token = grant.token;
    this.#ttlMs = grant.ttlMs;
    this.#trustedUntilMs = grant.sentAtMs + grant.ttlMs * trustedFraction;
  }

  /** How much longer the holder may rely on the lease; 0 once it may not. */
  get trustedMs(): number {
    return Math.max(0, this.#trustedUntilMs - performance.now());
  }

  /**
   * Sets the time to live to `ttlMs`, by default its previous value.
   *
   * @returns false if the lease is lost
   */
  async extend(ttlMs: number = this.#ttlMs): Promise<boolean> {
    const sentAtMs = performance.now();
    const token = await send(this.#redis, 'KEXTEND', this.key, this.owner, ttlMs);
    if (this.#released || Number(token) !== this.token) {
      this.#trustedUntilMs = 0;
      return false;
    }
    this.#ttlMs = ttlMs;
    this.#trustedUntilMs = sentAtMs + ttlMs * trustedFraction;
    return true;
  }

  /** Releases the lock. Returns false if this owner no longer held it. */
  async release(): Promise<boolean> {
    clearTimeout(this.#timer);
    this.#aborter = undefined;
    this.#released = true;
    this.#trustedUntilMs = 0;
    return Number(await send(this.#redis, 'KUNLOCK', this.key, this.owner)) === 1;
  }

  /**
   * Extends the lease after every third of its time to live, until `release`.
   *
   * @returns a signal that aborts when the lease is lost or can't be confirmed in time; further
   *   calls return the same signal
   */
  keepExtending(): AbortSignal {
    if (this.#aborter === undefined) {
      this.#aborter = new AbortController();
      this.#schedule(this.#aborter);
    }
    return this.#aborter.signal;
  }

  #schedule(aborter: AbortController): void {
    const pauseMs = Math.min(this.#ttlMs / 3, this.trustedMs, timerMsMax);
    // `#extendOrAbort` never rejects.
    this.#timer = setTimeout(() => void this.#extendOrAbort(aborter), pauseMs);
  }

  async #extendOrAbort(aborter: AbortController): Promise<void> {
    const abortTimer = setTimeout(() => aborter.abort(), Math.min(this.trustedMs, timerMsMax));
    const extended = await this.extend().catch(() => this.trustedMs > 0);
    clearTimeout(abortTimer);
    if (this.#aborter === undefined || aborter.signal.aborted) return;
    if (extended && this.trustedMs > 0) this.#schedule(aborter);
    else aborter.abort();
  }
}

/**
 * `instanceof` would take a connection from another copy of ioredis for options, and the client
 * would then lock on ioredis' default server.
 */
function isConnection(given: object): given is Redis {
  return typeof given === 'object' && given !== null && 'call' in given;
}

/** Also accepts `url` and `database`, which ioredis would silently ignore. */
function openConnection(given: ConnectionOptions): Redis {
  // ioredis takes a port or a URL too.
  if (typeof given !== 'object' || given === null) return new Redis(given);
  const { url, database, ...options }: ConnectionOptions & { url?: string; database?: number } =
    given;
  for (const [name, value] of Object.entries(options)) {
    const isKnown = name in defaultOptions() || otherOptions.test(name);
    if (!isKnown && value !== undefined) warnAboutOption(name, 'The deprecated FencepostClient');
  }
  if (url && (options.host || options.port || options.path || options.sentinels)) {
    throw badOption("url can't be combined with host, port, path or sentinels");
  }
  const db = options.db ?? database;
  if (database !== undefined && Number(db) !== Number(database)) {
    throw badOption('the database is set twice, with different values');
  }
  const all = { ...options, ...(db !== undefined && { db }) };
  return url ? new Redis(url, all) : new Redis(all);
}

function defaultOptions(): object {
  return Reflect.get(Redis, 'defaultOptions');
}

/** The options of ioredis that have no default. */
const otherOptions =
  /^(tls|path|Connector|monitor|scripts)$|^(sentinel|himport|show|preferred)|Timeout|Queue$/;

/** Programs check an error reply with `instanceof ReplyError`, and mean their own ioredis. */
async function send(
  redis: Redis,
  command: string,
  key: string,
  ...args: readonly (string | number)[]
): Promise<unknown> {
  try {
    return await redis.call(command, keyOn(redis, key), ...args);
  } catch (failure) {
    if (failure instanceof ReplyError) Object.setPrototypeOf(failure, findReplyError().prototype);
    throw failure;
  }
}

/** Returns the class of the ioredis that is installed next to this package, or the bundled one. */
function findReplyError(): ErrorConstructor {
  try {
    // The export is built as CommonJS, in `dist/library`.
    return createRequire(join(__dirname, '../../../index.js'))('ioredis').ReplyError;
  } catch {
    return ReplyError;
  }
}

/** ioredis adds its `keyPrefix` only to the keys of commands that it knows. */
function keyOn(redis: Redis, key: string): string | Buffer {
  const prefix = redis.options?.keyPrefix;
  return prefix ? encodeText(readText(prefix, 'keyPrefix') + readText(key, 'key')) : key;
}

/** Grows from 10 to 200 ms, with jitter so that waiting clients don't retry in step. */
function backoffMs(attempt: number): number {
  const pauseMs = Math.min(10 * 2 ** Math.min(attempt, 5), 200);
  return pauseMs * (0.75 + Math.random() / 2);
}
