import { Redis } from 'ioredis5';
import type { Endpoint } from '../adapters/lock-client.ts';
import { targetHasTokens } from './target.ts';

/*
 * Reads the state of locks over separate connections, so that checks don't depend on the replies of
 * the library under test.
 */

export interface ObservedLock {
  readonly owner: string | null;
  /** The reply to PTTL: -1 if the key has no expiry, and -2 if it doesn't exist. */
  readonly ttlMs: number;
  /** Undefined if the target has no fencing tokens. */
  readonly token: number | undefined;
}

export interface LockObserver {
  observe(key: string): Promise<ObservedLock>;
  /** Returns the key's state in each of the observer's databases. */
  observeCopies(key: string): Promise<readonly ObservedLock[]>;
  /** Increments a counter in several steps, so concurrent calls lose increments. */
  countUp(key: string): Promise<void>;
  readCount(key: string): Promise<number>;
  flushScripts(): Promise<void>;
  call(name: string, ...args: string[]): Promise<unknown>;
  close(): Promise<void>;
}

/** @param others the other databases in which a Redlock library requests each lock */
export async function openObserver(
  endpoint: Endpoint,
  others: readonly Endpoint[] = [],
): Promise<LockObserver> {
  const redis = await connect(endpoint);
  const connections = [redis, ...(await Promise.all(others.map(connect)))];
  const observeCopies = (key: string) => Promise.all(connections.map((each) => observe(each, key)));
  return {
    observe: async (key) => heldByMajority(await observeCopies(key)),
    observeCopies,
    countUp: async (key) => {
      const count = Number((await redis.get(key)) ?? '0');
      await redis.ping();
      await redis.set(key, String(count + 1));
    },
    readCount: async (key) => Number((await redis.get(key)) ?? '0'),
    flushScripts: async () => {
      await redis.script('FLUSH');
    },
    call: (name, ...args) => redis.call(name, ...args),
    close: async () => {
      await Promise.all(connections.map((connection) => connection.quit()));
    },
  };
}

async function connect({ host, port, db = 0 }: Endpoint): Promise<Redis> {
  const redis = new Redis({ host, port, db, lazyConnect: true });
  await redis.connect();
  return redis;
}

async function observe(redis: Redis, key: string): Promise<ObservedLock> {
  const [owner, ttlMs, token] = await Promise.all([
    readOwner(redis, key),
    redis.pttl(key),
    targetHasTokens ? redis.call('KGET', key).then(findToken) : undefined,
  ]);
  return { owner, ttlMs, token };
}

/**
 * Returns the lock as Redlock defines it: an owner holds it as long as a majority of the databases
 * contains it. The others may lag behind, because the library doesn't wait for them. The token is
 * that of the copy that completed the majority. It is computed here to check `KGET … DATABASES`.
 */
function heldByMajority(seen: readonly ObservedLock[]): ObservedLock {
  const [only] = seen;
  if (only !== undefined && seen.length === 1) return only;
  const quorum = Math.floor(seen.length / 2) + 1;
  for (const { owner } of seen) {
    const copies = seen.filter((lock) => lock.owner === owner);
    const ttlMs = copies.map((copy) => copy.ttlMs).sort((left, right) => right - left)[quorum - 1];
    const tokens = copies.flatMap(({ token }) => token ?? []).sort((left, right) => left - right);
    if (owner !== null && ttlMs !== undefined) return { owner, ttlMs, token: tokens[quorum - 1] };
  }
  return { owner: null, ttlMs: -2, token: undefined };
}

/** Symfony stores the owners of a lock in a sorted set, and Redisson in a hash. */
async function readOwner(redis: Redis, key: string): Promise<string | null> {
  try {
    return await redis.get(key);
  } catch (failure) {
    if (!String(failure).includes('WRONGTYPE')) throw failure;
    const owners = await redis.zrange(key, 0, -1).catch(() => readThreads(redis, key));
    return owners.sort().join(' ') || null;
  }
}

/** Redisson's owners are `client:thread`. RedissonRedLock has a different client for each copy. */
async function readThreads(redis: Redis, key: string): Promise<string[]> {
  return (await redis.hkeys(key)).map((owner) => owner.slice(owner.indexOf(':') + 1));
}

/** Returns the token in a reply to KGET. Over RESP2, names and values alternate. */
export function findToken(reply: unknown): number | undefined {
  if (reply === null) {
    return undefined;
  }
  if (!Array.isArray(reply)) {
    throw new Error(`KGET replied ${JSON.stringify(reply)}`);
  }
  const fields: readonly unknown[] = reply;
  const token = fields[fields.indexOf('token') + 1];
  if (!fields.includes('token') || typeof token !== 'number') {
    throw new Error(`KGET returned no token: ${JSON.stringify(reply)}`);
  }
  return token;
}
