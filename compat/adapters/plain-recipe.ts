import { randomUUID } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import { type HeldLock, type LockSession, pollMs } from './lock-client.ts';

/*
 * The lock recipe from the Redis documentation (redis.io/commands/set, "Patterns"), for connection
 * libraries without locks: SET with NX and PX, and two scripts that check the owner.
 */

export interface RecipeCalls {
  /** Runs `SET key owner PX ttl NX`, and returns whether the key was set. */
  setIfAbsent(key: string, owner: string, ttlMs: number): Promise<boolean>;
  /** Runs `EVAL` with one key. */
  evaluate(script: string, key: string, args: readonly string[]): Promise<unknown>;
  close(): Promise<void>;
}

const extendScript = `
if redis.call('GET', KEYS[1]) == ARGV[1] then
  return redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
return 0`;

export const releaseScript = `
if redis.call('GET', KEYS[1]) == ARGV[1] then
  return redis.call('DEL', KEYS[1])
end
return 0`;

/** The Lua table through which the scripts call commands. Valkey also names it `server`. */
export type ScriptTable = 'redis' | 'server';

export function openRecipeSession(calls: RecipeCalls, table: ScriptTable = 'redis'): LockSession {
  const succeeds = async (script: string, key: string, ...args: string[]): Promise<boolean> =>
    (await calls.evaluate(script.replaceAll('redis.call', `${table}.call`), key, args)) === 1;
  const tryAcquire = async (name: string, ttlMs: number): Promise<HeldLock | undefined> => {
    const owner = randomUUID();
    if (!(await calls.setIfAbsent(name, owner, ttlMs))) {
      return undefined;
    }
    return {
      extend: (newTtlMs) => succeeds(extendScript, name, owner, String(newTtlMs)),
      release: () => succeeds(releaseScript, name, owner),
    };
  };
  return {
    tryAcquire,
    acquire: (name, { ttlMs, waitMs }) => pollUntilHeld(() => tryAcquire(name, ttlMs), waitMs),
    close: () => calls.close(),
  };
}

/** Polls until the lock is acquired, for libraries that can't wait for it. */
export async function pollUntilHeld(
  tryOnce: () => Promise<HeldLock | undefined>,
  waitMs: number,
): Promise<HeldLock> {
  const deadlineMs = performance.now() + waitMs;
  while (performance.now() < deadlineMs) {
    const held = await tryOnce();
    if (held !== undefined) {
      return held;
    }
    await delay(pollMs);
  }
  throw new Error(`the lock was not released within ${waitMs} ms`);
}
