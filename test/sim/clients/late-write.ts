import { assertNever } from '../../../src/base/errors.ts';

/** All keys of these writes begin with this tag, so they are in one partition. */
export const lateTag = '{late}';
export const counterKey = `${lateTag}count`;
/** If a write leaves no value that shows its id, its script also sets a key that ends with it. */
export const markPrefix = `${lateTag}removed:`;

/** A write has an id of nine digits, which shows it in the log and in packets between nodes. */
export const firstWriteId = 770_000_000;
const idPattern = /77\d{7}/g;

type DataKind = 'set' | 'script' | 'exec' | 'del' | 'hset' | 'hdel' | 'zadd' | 'incr';

/** A thread enters, renews and unlocks a reentrant lock. */
type ReentrantKind = 'enter' | 'renew' | 'unlock';

export type WriteKind = DataKind | ReentrantKind | 'setnx' | 'klock';

export interface LateWrite {
  readonly id: number;
  readonly kind: WriteKind;
  /** Selects one of several strings or locks, or an element of the hash or the sorted set. */
  readonly place: number;
  /** Makes a reentrant lock a read lock, which several threads share. */
  readonly reader?: string;
}

/** The writes of one group compete for the same strings or elements. */
export const writeGroups: readonly (readonly WriteKind[])[] = [
  ['set', 'script', 'exec', 'del'],
  ['set', 'script', 'exec', 'del'],
  ['hset', 'hset', 'hdel'],
  ['zadd'],
  ['incr'],
];

const setLua = "return redis.call('SET', KEYS[1], ARGV[1])";
const removeLua = `if redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2)) == 0 then return nil end
  return redis.call('SET', KEYS[2], 'mark', 'PX', 1000)`;

const ttlMs = '120000';
const unlessHeld = "if redis.call('HEXISTS', KEYS[1], ARGV[1]) == 0 then return nil end";
const renewAndMark = `redis.call('PEXPIRE', KEYS[1], ${ttlMs})
  return redis.call('SET', KEYS[2], 'mark', 'PX', 1000)`;
const reentrantLua: Readonly<Record<ReentrantKind, string>> = {
  enter: `if redis.call('EXISTS', KEYS[1]) == 1 then ${unlessHeld} end
    redis.call('HINCRBY', KEYS[1], ARGV[1], 1) ${renewAndMark}`,
  renew: `${unlessHeld} ${renewAndMark}`,
  unlock: `${unlessHeld}
    if redis.call('HINCRBY', KEYS[1], ARGV[1], -1) == 0 then redis.call('DEL', KEYS[1]) end
    ${renewAndMark}`,
};

/** Like Redisson's read lock, this one keeps the expiry of each hold in a string. */
const timer = "KEYS[1] .. ':' .. ARGV[1] .. ':rwlock_timeout:' .. hold";
const readLua: Readonly<Record<ReentrantKind, string>> = {
  enter: `redis.call('HSETNX', KEYS[1], 'mode', 'read')
    local hold = redis.call('HINCRBY', KEYS[1], ARGV[1], 1)
    redis.call('SET', ${timer}, 1, 'PX', ${ttlMs}) ${renewAndMark}`,
  renew: `${unlessHeld}
    for hold = 1, tonumber(redis.call('HGET', KEYS[1], ARGV[1])) do
      redis.call('PEXPIRE', ${timer}, ${ttlMs})
    end ${renewAndMark}`,
  unlock: `${unlessHeld}
    local hold = redis.call('HINCRBY', KEYS[1], ARGV[1], -1) + 1
    redis.call('DEL', ${timer})
    if hold == 1 then redis.call('HDEL', KEYS[1], ARGV[1]) end
    if redis.call('HLEN', KEYS[1]) == 1 then redis.call('DEL', KEYS[1]) end
    ${renewAndMark}`,
};

/** The reply to the last request is nil if the write has changed nothing. */
export function requestsOf(write: LateWrite): readonly (readonly string[])[] {
  const { id, kind } = write;
  const [key = '', element = ''] = targetOf(write);
  // A number would make the key a counter.
  const set = ['SET', key, `value ${id}`];
  const remove = ['EVAL', removeLua, '2', key, `${markPrefix}${id}`];
  const lockLua = write.reader === undefined ? reentrantLua : readLua;
  switch (kind) {
    case 'set':
      return [set];
    case 'script':
      return [['EVAL', setLua, '1', ...set.slice(1)]];
    case 'exec':
      return [['MULTI'], set, ['EXEC']];
    case 'del':
      return [[...remove, 'DEL']];
    case 'hset':
      return [['HSET', key, element, `value ${id}`]];
    case 'hdel':
      return [[...remove, 'HDEL', element]];
    case 'zadd':
      return [['ZADD', key, `${id}`, element]];
    case 'incr':
      return [['INCRBY', key, `${id}`]];
    case 'setnx':
      return [[...set, 'NX', 'PX', ttlMs]];
    case 'klock':
      return [['KLOCK', ...set.slice(1), ttlMs]];
    case 'enter':
    case 'renew':
    case 'unlock':
      return [['EVAL', lockLua[kind], '2', key, `${markPrefix}${id}`, element]];
    default:
      return assertNever(kind);
  }
}

/** Returns the key that a write changes, and in a collection also the element. */
export function targetOf({ kind, place, reader }: LateWrite): readonly string[] {
  if (kind === 'incr') return [counterKey];
  if (kind === 'zadd') return [`${lateTag}zset`, `member:${place}`];
  if (kind === 'hset' || kind === 'hdel') return [`${lateTag}hash`, `field:${place}`];
  if (kind in reentrantLua) return [`${lateTag}reentrant:${place}`, reader ?? 'thread'];
  return [`${lateTag}string:${place}`];
}

/** Returns whether a write succeeds only on a free lock. */
export function needsFreeLock({ kind }: LateWrite): boolean {
  return kind === 'setnx' || kind === 'klock';
}

export function idsIn(text: string): readonly number[] {
  return (text.match(idPattern) ?? []).map(Number);
}
