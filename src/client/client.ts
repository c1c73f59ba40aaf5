import { randomUUID } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { hostname } from 'node:os';
import { splitAddress } from '../base/address.ts';
import { FencepostError } from '../base/errors.ts';
import type { Login } from './connection.ts';
import { type ElectionOptions, elect, observe } from './election.ts';
import { LockLostError, LockTimeoutError } from './errors.ts';
import { type IoredisConnection, isIoredis, readIoredis } from './ioredis-options.ts';
import { findLock, Lease, publish, replyMsMax } from './lease.ts';
import { Lock } from './lock.ts';
import { type LockInfo, lockInfoOf } from './lock-info.ts';
import { Nodes, stayAlive } from './nodes.ts';

export interface ClientOptions extends Login {
  /**
   * The `host:port` of one or more nodes. The client finds the others, but needs one that works to
   * start with. The default is `127.0.0.1:7379`.
   */
  readonly nodes?: readonly string[];
}

export interface AcquireOptions {
  /**
   * After a crash of this process, the lock becomes free within this time. Until the lock is
   * released, the client extends it.
   */
  readonly ttlMs: number;
  /**
   * How long to wait while other owners hold the lock or, for at least a second, while no node
   * replies. The default, 0, means that the lock must be free, and that a node must reply within
   * five seconds.
   */
  readonly waitMs?: number;
  /** Cancels the call. It has no effect on a lock that was already acquired. */
  readonly signal?: AbortSignal;
  /** The longest time to hold the lock. After that, its signal aborts, and it expires. */
  readonly maxHoldMs?: number;
  /** Allows other clients that also set this option to hold the lock at the same time. */
  readonly shared?: boolean;
  /** How many clients may hold the lock at the same time. All of them must set the same limit. */
  readonly limit?: number;
  /**
   * Identifies this lease. It must differ from that of all other leases, because two clients with
   * the same owner would both get the lock. The default consists of the client's name and a UUID.
   */
  readonly owner?: string;
}

/** The number of locks that the server examines at a time. */
const listStep = 1_000;

function badOption(problem: string): FencepostError {
  return new FencepostError('BAD_OPTION', problem);
}

/** A client for locks with fencing tokens. */
export class FencepostClient {
  readonly #nodes: Nodes;
  readonly #name: string;
  readonly #locks = new Set<Lock>();

  /**
   * Doesn't connect yet.
   *
   * @param options the addresses and password, or an ioredis `Redis` or `Cluster` to copy them
   *   from. The client opens its own connections, because a client that waits blocks one
   */
  constructor(options: ClientOptions | IoredisConnection = {}) {
    const given = isIoredis(options) ? readIoredis(options) : options;
    const { nodes = ['127.0.0.1:7379'], name = `${hostname()}:${process.pid}`, ...login } = given;
    if (nodes.length === 0) throw badOption('the list of nodes is empty');
    for (const node of nodes) {
      if (!/^(\[.+\]|[^:/\s]+)(:\d+)?$/.test(node) || splitAddress(node).port > 65_535) {
        throw badOption(
          `'${node}' isn't the address of a node, such as 10.0.0.1:7379 or [::1]:7379`,
        );
      }
    }
    this.#name = name;
    this.#nodes = new Nodes(nodes, { ...login, name });
  }

  /**
   * Acquires a lock, or several in one step. The client extends it until it is released:
   *
   *     await using lock = await locks.acquire('report:42', { ttlMs: 30_000, waitMs: 5_000 });
   *
   * @param name several names must be in the same partition, for example `{order:7}:a` and
   *   `{order:7}:b`
   * @throws LockTimeoutError if other owners held the lock until the end of `waitMs`
   * @throws FencepostError NO_REPLY if no node replied; ReplyError if the server returned an error
   */
  async acquire(name: string | readonly string[], options: AcquireOptions): Promise<Lock> {
    const result = await this.#acquire(name, options);
    if (result instanceof Lock) return result;
    throw new LockTimeoutError(String(name), options.waitMs ?? 0, result);
  }

  /** Like `acquire`, but returns null instead of throwing a `LockTimeoutError`. */
  async tryAcquire(
    name: string | readonly string[],
    options: AcquireOptions,
  ): Promise<Lock | null> {
    const result = await this.#acquire(name, options);
    return result instanceof Lock ? result : null;
  }

  /**
   * Acquires a lock, runs `work`, and releases the lock.
   *
   * @returns the result of `work`
   * @throws LockLostError if the lock was lost while `work` ran; the errors of `work` and `acquire`
   */
  async using<Result>(
    name: string | readonly string[],
    options: AcquireOptions,
    work: (lock: Lock) => Promise<Result> | Result,
  ): Promise<Result> {
    const lock = await this.acquire(name, options);
    let result: Result;
    try {
      result = await stayAlive(() => work(lock));
    } catch (failure) {
      await lock[Symbol.asyncDispose]();
      throw failure;
    }
    const isTrusted = lock.trustedMs > 0;
    const wasHeld = await lock.release().catch(() => isTrusted);
    lock.signal.throwIfAborted();
    if (!wasHeld) throw new LockLostError(lock.name, isTrusted ? 'forced' : 'expired');
    return result;
  }

  /** Returns who holds a lock; null if it is free. */
  async get(name: string): Promise<LockInfo | null> {
    return await findLock(this.#nodes, name);
  }

  /**
   * Lists all locks, or those whose names match a pattern such as `report:*`.
   *
   * @param options `noExpiry` skips locks that expire
   */
  async *list(
    pattern = '*',
    { noExpiry = false }: { readonly noExpiry?: boolean } = {},
  ): AsyncGenerator<LockInfo, void, undefined> {
    const filters = ['MATCH', pattern, 'COUNT', listStep, ...(noExpiry ? ['NOEXPIRY'] : [])];
    let cursor = '0';
    do {
      const reply = await this.call('KLOCKS', cursor, ...filters);
      const [next, locks] = Array.isArray(reply) ? reply : ['0', []];
      for (const lock of locks) {
        const listed = lockInfoOf(lock);
        const info = listed?.holderCount === undefined ? listed : await this.get(listed.name);
        if (info !== null) yield info;
      }
      cursor = String(next);
    } while (cursor !== '0');
  }

  /**
   * Releases a lock without its holders. Their signals abort when they next extend it.
   *
   * @param reason appears in the history of the lock
   * @returns false if the lock was free
   */
  async force(name: string, reason = ''): Promise<boolean> {
    const lock = await this.get(name);
    // Naming the owners makes it safe to repeat the command: the next holder keeps the lock.
    for (const { owner } of lock?.holders ?? []) {
      await this.call('KFORCE', name, ...(owner === null ? [] : ['OWNER', owner]), reason);
    }
    return lock !== null;
  }

  /**
   * Checks a fencing token for a resource that can't do it itself. Call this before each write.
   *
   * @returns false if a larger token has already been used for the resource
   */
  async fence(resource: string, token: number): Promise<boolean> {
    return (await this.call('KFENCE', resource, token)) === 1;
  }

  /**
   * Takes part in an election until `signal` aborts or the client is closed. At most one candidate
   * leads at a time, and the token of its lock is its term.
   *
   * @returns a promise that resolves after the end, and rejects if a callback throws or the server
   *   refuses the request, for example because the password is wrong
   */
  async elect(name: string, options: ElectionOptions): Promise<void> {
    await elect(this, name, options);
  }

  /** Yields the leader of an election now and after each change; null while there is none. */
  observe(name: string, signal?: AbortSignal): AsyncGenerator<LockInfo | null, void, undefined> {
    return observe(this, name, signal);
  }

  /**
   * Sends any command whose first argument is a key or a cursor, and returns its reply as in RESP2.
   * If a reply is lost, the client sends the command again, so running it twice must be harmless.
   */
  async call(command: string, ...args: readonly (string | number)[]): Promise<unknown> {
    const options = { key: String(args[0] ?? ''), limitMs: replyMsMax };
    const { reply } = await this.#nodes.request([command, ...args], options);
    return reply;
  }

  get isClosed(): boolean {
    return this.#nodes.isClosed;
  }

  /**
   * Closes all connections. Locks that weren't released are no longer extended: their signals
   * abort, and they expire.
   */
  async close(): Promise<void> {
    for (const lock of this.#locks) lock.lose('closed');
    this.#nodes.close();
  }

  /** Returns the holder, or null if it is unknown, if the lock can't be acquired. */
  async #acquire(
    name: string | readonly string[],
    options: AcquireOptions,
  ): Promise<Lock | LockInfo | null> {
    const startMs = performance.now();
    const { ttlMs, waitMs = 0, signal, maxHoldMs = Number.POSITIVE_INFINITY } = options;
    const { owner = `${this.#name}:${randomUUID()}`, shared, limit } = options;
    const [first, ...others] = new Set([name].flat());
    const mode = [...(shared ? ['SHARED'] : []), ...(limit === undefined ? [] : ['LIMIT', limit])];
    if (first === undefined) throw badOption('the list of names is empty');
    if (!Number.isSafeInteger(ttlMs) || ttlMs < 1) {
      throw badOption(`ttlMs must be a positive integer, not ${ttlMs}`);
    }
    if ([shared, limit, others[0]].filter(Boolean).length > 1) {
      throw badOption("shared, limit and several names can't be combined");
    }
    // Many calls may share a signal, for example that of a shutdown.
    if (signal) setMaxListeners(0, signal);
    const lease = new Lease(this.#nodes, { names: [first, ...others], owner, ttlMs, mode });
    const answer = await lease.acquire(waitMs, signal);
    if (answer.kind === 'refusal') return answer.holder;
    const onEnd = (lock: Lock) => this.#locks.delete(lock);
    const lock = new Lock({ lease, grant: answer, maxHoldMs, onEnd });
    this.#locks.add(lock);
    const durationMs = performance.now() - startMs;
    publish('acquire', { name: first, owner, token: lock.token, durationMs });
    return lock;
  }
}
