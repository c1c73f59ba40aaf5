import { findToken } from '../harness/lock-observer.ts';
import {
  acquireOnce,
  type Endpoint,
  type HeldLock,
  type LockClient,
  pollMs,
  refusedBy,
  triesWithin,
} from './lock-client.ts';

/** The methods that redlock 5 and its fork have in common. */
interface Redlock {
  on(event: 'error', listener: () => void): unknown;
  acquire(names: string[], ttlMs: number, settings: { retryCount: number }): Promise<Lock>;
}

interface Lock {
  readonly resources: readonly string[];
  readonly value: string;
  extend(ttlMs: number): Promise<Lock>;
  release(): Promise<unknown>;
}

interface RedlockLibrary<Redis> {
  readonly name: string;
  readonly version: string;
  /** Thrown if a lock is refused. */
  readonly ExecutionError: abstract new (
    ...args: never[]
  ) => Error;
  readonly connect: (options: RedisOptions) => Redis;
  readonly create: (servers: Redis[], settings: typeof redlockSettings) => Redlock;
}

/** The methods that all versions of ioredis have in common. */
interface RedisConnection {
  readonly options: { commandTimeout?: number | undefined; readonly db?: number | undefined };
  on(event: 'error', listener: () => void): unknown;
  connect(): Promise<void>;
  call(name: string, ...args: string[]): Promise<unknown>;
  quit(): Promise<unknown>;
  disconnect(): void;
}

const redlockSettings = { retryDelay: pollMs, retryJitter: pollMs };

/** Redlock needs short timeouts, so that a crashed server counts as a refusal. */
const redisOptions = { lazyConnect: true, maxRetriesPerRequest: 0, retryStrategy: () => 100 };

export interface RetryOptions {
  /** Unless it is 0, ioredis sends unanswered commands again after it has reconnected. */
  readonly maxRetriesPerRequest?: number;
}

type RedisOptions = typeof redisOptions & {
  readonly host: string;
  readonly port: number;
  readonly db: number;
};

export function redlockClient<Redis extends RedisConnection>(
  library: RedlockLibrary<Redis>,
): LockClient {
  // For an expired lock, the library throws a plain Error without asking the server.
  const isRefusal = (error: unknown): boolean =>
    error instanceof library.ExecutionError ||
    (error instanceof Error && error.message.includes('already-expired lock'));
  return {
    name: library.name,
    version: library.version,
    protocol: 2,
    open: async (...endpoints) => {
      const servers = await connectToAll(library.connect, endpoints);
      const redlock = library.create(servers, redlockSettings);
      // The library also emits an event for every refused lock. The call rejects anyway.
      redlock.on('error', () => {});
      const acquire = async (
        names: readonly string[],
        ttlMs: number,
        retryCount: number,
      ): Promise<HeldLock> => {
        let lock = await redlock.acquire([...names], ttlMs, { retryCount });
        return {
          extend: async (newTtlMs) =>
            !(await refusedBy(isRefusal, async () => {
              lock = await lock.extend(newTtlMs);
            })),
          release: async () => !(await refusedBy(isRefusal, () => lock.release())),
          readToken: () => readToken(servers, lock.resources[0] ?? '', lock.value),
        };
      };
      return {
        tryAcquire: (name, ttlMs) => acquireOnce(isRefusal, () => acquire([name], ttlMs, 0)),
        tryAcquireAll: (names, ttlMs) => acquireOnce(isRefusal, () => acquire(names, ttlMs, 0)),
        acquire: (name, { ttlMs, waitMs }) => acquire([name], ttlMs, triesWithin(waitMs)),
        settle: async () => {
          // Replies arrive in order, but the library sends its script again after NOSCRIPT.
          await Promise.allSettled(servers.map((server) => server.call('PING')));
          await Promise.allSettled(servers.map((server) => server.call('PING')));
        },
        close: () => quitAll(servers),
      };
    },
  };
}

/** Connects to each server of a Redlock library. */
export async function connectToAll<Redis extends RedisConnection>(
  connect: (options: RedisOptions) => Redis,
  endpoints: readonly Endpoint[],
): Promise<Redis[]> {
  const servers: Redis[] = [];
  for (const { host, port, db = 0, timeoutMs } of endpoints) {
    const server = connect({ host, port, db, ...redisOptions });
    servers.push(server);
    // Without a listener, ioredis prints the error. Pending calls reject anyway.
    server.on('error', () => {});
    await server.connect();
    // On a busy machine, the handshake takes longer than that.
    if (timeoutMs !== undefined) server.options.commandTimeout = timeoutMs;
  }
  return servers;
}

/** Asks the first server for the token of this owner. */
export async function readToken(
  servers: readonly RedisConnection[],
  key: string,
  owner: string,
): Promise<number | undefined> {
  const databases = databasesOption(servers.map(({ options }) => options.db));
  return findToken(await servers[0]?.call('KGET', key, 'OWNER', owner, ...databases));
}

/** Returns the last arguments of `KGET` for a list, which are none if it uses only database 0. */
export function databasesOption(databases: readonly (number | undefined)[]): readonly string[] {
  return databases.some(Boolean) ? ['DATABASES', ...databases.map(String)] : [];
}

/** Closes the connections, even if a server has crashed. */
export async function quitAll(servers: readonly RedisConnection[]): Promise<void> {
  await Promise.allSettled(servers.map((server) => server.quit()));
  for (const server of servers) server.disconnect();
}
