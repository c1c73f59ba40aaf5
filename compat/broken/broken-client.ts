import { randomUUID } from 'node:crypto';
import { Redis } from 'ioredis5';
import {
  type HeldLock,
  type LockClient,
  type LockSession,
  pollMs,
} from '../adapters/lock-client.ts';
import { pollUntilHeld } from '../adapters/plain-recipe.ts';

/* Lock clients with common mistakes, which the contract must detect. */

export interface Mistake {
  /** Acquires the lock even if it is held. */
  readonly overwrites?: boolean;
  /** Checks whether the lock is free and acquires it in separate commands. */
  readonly checksFirst?: boolean;
  /** Runs between these two commands, so that a test can decide the race. */
  readonly afterCheck?: () => Promise<unknown>;
  /** Sets no expiry. */
  readonly neverExpires?: boolean;
  /** Sets an expiry that is ten times too short. */
  readonly expiresEarly?: boolean;
  /** Deletes and extends locks without checking the owner. */
  readonly ignoresOwner?: boolean;
  /** Reports success on release without doing anything. */
  readonly keepsLock?: boolean;
  /** The same, but only once in each session, so that the lease's expiry hides the mistake. */
  readonly keepsFirstLock?: boolean;
}

export function brokenClient(name: string, mistake: Mistake): LockClient {
  return {
    name,
    version: '0.0.0',
    protocol: 2,
    open: async ({ host, port, db = 0, clientName = '' }) => {
      const redis = new Redis({ host, port, db, connectionName: clientName, lazyConnect: true });
      await redis.connect();
      return openBroken(redis, mistake);
    },
  };
}

/** A Redlock client that requests locks from only one of its servers, each session from another. */
export function brokenRedlock(name: string): LockClient {
  const client = brokenClient(name, {});
  let sessions = 0;
  return {
    ...client,
    open: (...endpoints) => {
      sessions += 1;
      const [first] = endpoints;
      return client.open(endpoints[sessions % endpoints.length] ?? first);
    },
  };
}

function openBroken(redis: Redis, mistake: Mistake): LockSession {
  let releaseCount = 0;
  const tryAcquire = async (name: string, ttlMs: number): Promise<HeldLock | undefined> => {
    const owner = randomUUID();
    if (!(await take(redis, mistake, { name, owner, ttlMs }))) {
      return undefined;
    }
    const isMine = async (): Promise<boolean> =>
      mistake.ignoresOwner === true || (await redis.get(name)) === owner;
    return {
      extend: async (newTtlMs) => (await isMine()) && (await redis.pexpire(name, newTtlMs)) === 1,
      release: async () => {
        releaseCount += 1;
        if (mistake.keepsLock === true || (mistake.keepsFirstLock === true && releaseCount === 1)) {
          return true;
        }
        return (await isMine()) && (await redis.del(name)) === 1;
      },
    };
  };
  return {
    tryAcquire,
    acquire: (name, { ttlMs, waitMs }) => {
      // With a broken client, some waits never succeed. Limit them to save time.
      const isCorrect = Object.keys(mistake).length === 0;
      const limitMs = isCorrect ? waitMs : 100 * pollMs;
      return pollUntilHeld(() => tryAcquire(name, ttlMs), limitMs);
    },
    close: async () => {
      await redis.quit();
    },
  };
}

interface Attempt {
  readonly name: string;
  readonly owner: string;
  readonly ttlMs: number;
}

async function take(redis: Redis, mistake: Mistake, attempt: Attempt): Promise<boolean> {
  const { name, owner } = attempt;
  const ttlMs = mistake.expiresEarly === true ? Math.ceil(attempt.ttlMs / 10) : attempt.ttlMs;
  if (mistake.checksFirst === true) {
    if ((await redis.get(name)) !== null) return false;
    await mistake.afterCheck?.();
    return (await redis.set(name, owner, 'PX', ttlMs)) === 'OK';
  }
  if (mistake.overwrites === true) {
    return (await redis.set(name, owner, 'PX', ttlMs)) === 'OK';
  }
  if (mistake.neverExpires === true) {
    return (await redis.set(name, owner, 'NX')) === 'OK';
  }
  return (await redis.set(name, owner, 'PX', ttlMs, 'NX')) === 'OK';
}
