import { stringScripts } from './scripts.ts';

export type Command = readonly string[];

/** How a program with one address takes a lock or a permit, and gives it back. */
export interface LockStyle {
  readonly name: string;
  /** Whether the key has two permits. Otherwise it has one holder. */
  readonly hasPermits?: boolean;
  /** Whether the release ends any owner's lease. */
  readonly ignoresOwner?: boolean;
  /** Whether an acquisition by the holder succeeds, and one release still ends the lease. */
  readonly acceptsHolder?: boolean;
  /** Whether the key is a number. Its releases name no owner, so a program never repeats one. */
  readonly isCounter?: boolean;
  acquire(key: string, owner: string, ttlMs: string): Command;
  /** The lease has ended at most `shortMs` after these commands. */
  release(key: string, owner: string): readonly Command[];
}

export const shortMs = 200;

const run = (script: string, key: string, ...args: readonly string[]): Command => {
  return ['EVAL', script, '1', key, ...args];
};
const setIfFree: LockStyle['acquire'] = (key, owner, ttlMs) => [
  'SET',
  key,
  owner,
  'NX',
  'PX',
  ttlMs,
];

/** The field counts the holds of its owner, as in Redisson. */
const hashLock = {
  acquire: `if redis.call('exists', KEYS[1]) > redis.call('hexists', KEYS[1], ARGV[1]) then
      return 0 end
    redis.call('hincrby', KEYS[1], ARGV[1], 1) return redis.call('pexpire', KEYS[1], ARGV[2])`,
  release: `if redis.call('hexists', KEYS[1], ARGV[1]) == 0 then return 0 end
    if redis.call('hincrby', KEYS[1], ARGV[1], -1) == 0 then redis.call('del', KEYS[1]) end
    return 1`,
};

/** Each acquisition stores its time, and renews the expiry of the whole key. */
const takePermit = (find: string, count: string, put: string): string => `
  local time = redis.call('time')
  local nowMs = time[1] * 1000 + math.floor(time[2] / 1000)
  if not redis.call('${find}', KEYS[1], ARGV[1]) and redis.call('${count}', KEYS[1]) >= 2 then
    return 0 end
  redis.call(${put}) return redis.call('pexpire', KEYS[1], ARGV[2])`;
const takeMember = takePermit('zscore', 'zcard', `'zadd', KEYS[1], nowMs, ARGV[1]`);
const takeField = takePermit('hget', 'hlen', `'hset', KEYS[1], ARGV[1], nowMs`);
const countUp = `if tonumber(redis.call('get', KEYS[1]) or 0) >= 2 then return 0 end
  redis.call('incr', KEYS[1]) return 1`;

export const lockStyles: readonly LockStyle[] = [
  {
    name: 'KUNLOCK',
    acceptsHolder: true,
    acquire: (key, owner, ttlMs) => ['KLOCK', key, owner, ttlMs],
    release: (key, owner) => [['KUNLOCK', key, owner]],
  },
  {
    name: 'release script',
    acquire: setIfFree,
    release: (key, owner) => [run(stringScripts.release, key, owner)],
  },
  { name: 'DEL', ignoresOwner: true, acquire: setIfFree, release: (key) => [['DEL', key]] },
  {
    name: 'transaction',
    ignoresOwner: true,
    acquire: setIfFree,
    release: (key) => [['MULTI'], ['DEL', key], ['EXEC']],
  },
  {
    name: 'hash lock',
    acquire: (key, owner, ttlMs) => run(hashLock.acquire, key, owner, ttlMs),
    release: (key, owner) => [run(hashLock.release, key, owner)],
  },
  {
    name: 'shorter PEXPIRE',
    acceptsHolder: true,
    acquire: (key, owner, ttlMs) => run(stringScripts.extendOrAcquire, key, owner, ttlMs),
    release: (key, owner) => [run(stringScripts.extend, key, owner, `${shortMs}`)],
  },
  {
    name: 'semaphore in a sorted set',
    hasPermits: true,
    acceptsHolder: true,
    acquire: (key, owner, ttlMs) => run(takeMember, key, owner, ttlMs),
    release: (key, owner) => [['ZREM', key, owner]],
  },
  {
    name: 'semaphore in a hash',
    hasPermits: true,
    acceptsHolder: true,
    acquire: (key, owner, ttlMs) => run(takeField, key, owner, ttlMs),
    release: (key, owner) => [['HDEL', key, owner]],
  },
  {
    name: 'semaphore in a counter',
    hasPermits: true,
    isCounter: true,
    acquire: (key) => run(countUp, key),
    release: (key) => [['DECR', key]],
  },
];
