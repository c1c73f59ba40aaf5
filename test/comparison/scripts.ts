import { createRequire } from 'node:module';
import { join } from 'node:path';
import type { Prng } from '../harness/prng.ts';
import { repositoryFolder } from '../harness/product.ts';

/** Symfony adds this member to the sorted set of a write lock. */
export const writeMember = '__write__';

/** Returns the times to live of two keys, and the first key's value or members with scores. */
export const inspectScript = `
  local rows, kind = {}, redis.call('type', KEYS[1]).ok
  if kind == 'string' then rows = { redis.call('get', KEYS[1]), '' } end
  if kind == 'zset' then rows = redis.call('zrange', KEYS[1], 0, -1, 'withscores') end
  return { redis.call('pttl', KEYS[2]), redis.call('pttl', KEYS[1]), unpack(rows) }`;

const ifOwner = (then: string, otherwise = 'return 0'): string =>
  `if redis.call('get', KEYS[1]) == ARGV[1] then ${then} end ${otherwise}`;
const setIfFree = `return redis.call('set', KEYS[1], ARGV[1], 'nx', 'px', ARGV[2]) and 1 or 0`;
const setExpiry = `return redis.call('pexpire', KEYS[1], ARGV[2])`;

/** The arguments are the owner and the time to live. */
export const stringScripts = {
  extend: ifOwner(setExpiry),
  extendOrAcquire: ifOwner(setExpiry, setIfFree),
  acquireOrReplace: ifOwner(
    `redis.call('set', KEYS[1], ARGV[1], 'px', ARGV[2]) return 1`,
    setIfFree,
  ),
  persist: ifOwner(`redis.call('persist', KEYS[1]) return 1`),
  release: ifOwner(`return redis.call('del', KEYS[1])`),
};

/** These three scripts call the same commands as those of Redisson's `RLock`. */
export const enterScript = `
local isTaken = redis.call('exists', KEYS[1]) == 1
if isTaken and redis.call('hexists', KEYS[1], ARGV[2]) == 0 then
  return redis.call('pttl', KEYS[1])
end
redis.call('hincrby', KEYS[1], ARGV[2], 1)
redis.call('pexpire', KEYS[1], ARGV[1])`;

export const leaveScript = `
local earlier = redis.call('get', KEYS[3])
if earlier then return tonumber(earlier) end
if redis.call('hexists', KEYS[1], ARGV[3]) == 0 then return end
local result = redis.call('hincrby', KEYS[1], ARGV[3], -1) > 0 and 0 or 1
if result == 1 then
  redis.call('del', KEYS[1])
  redis.call(ARGV[4], KEYS[2], ARGV[1])
else
  redis.call('pexpire', KEYS[1], ARGV[2])
end
redis.call('set', KEYS[3], result, 'px', ARGV[5])
return result`;

export const renewScript = `
if redis.call('hexists', KEYS[1], ARGV[2]) == 0 then return 0 end
return redis.call('pexpire', KEYS[1], ARGV[1])`;

const prelude = (owner: string): string => `
  local key, owner, writer, time = KEYS[1], ${owner}, '${writeMember}', redis.call('time')
  local nowMs = time[1] * 1000 + math.floor(time[2] / 1000)
  local function has(member) return redis.call('zscore', key, member) end
  local function put(member) redis.call('zadd', key, nowMs + ARGV[3], member) end
  local function prune() redis.call('zremrangebyscore', key, '-inf', nowMs) end
  local function others() return redis.call('zcard', key) - (has(owner) and 1 or 0) end
  local function finish()
    local last = redis.call('zrange', key, -1, -1, 'withscores')[2]
    if last then redis.call('pexpireat', key, last) end
    return 1
  end`;
const timed = prelude('ARGV[2]');
const unlessString = `${timed} if redis.call('type', key).ok == 'string' then return false end`;

/**
 * These have the effects and the arguments of Symfony's scripts: the client's time, the owner and
 * the time to live, or only the owner for a release. A score is the expiry of its member.
 */
export const symfonyScripts = {
  write: `${unlessString} prune()
    if others() > 0 and not (has(owner) and has(writer)) then return false end
    put(owner) put(writer) return finish()`,
  read: `${unlessString} prune()
    if has(writer) and not has(owner) then return false end
    put(owner) redis.call('zrem', key, writer) return finish()`,
  extend: `${timed} if not has(owner) then return false end
    put(owner) if has(writer) then put(writer) end return finish()`,
  release: `${prelude('ARGV[1]')} if not has(owner) then return false end
    redis.call('zrem', key, owner) redis.call('zrem', key, writer) return finish()`,
  check: `${timed} prune() return has(owner) and 1`,
};

/** A semaphore whose key has no expiry. The first argument is the number of permits. */
export const permitScripts = {
  acquire: `${timed} prune() if others() >= tonumber(ARGV[1]) then return 0 end
    put(owner) return 1`,
  extend: `${timed} prune() if not has(owner) then return 0 end put(owner) return 1`,
  release: `return redis.call('zrem', KEYS[1], ARGV[1])`,
};

export type RedlockScripts = Readonly<Record<'acquire' | 'extend' | 'release', string>>;

/** Reads the scripts from the packages in `compat`, because the server recognizes their hashes. */
export function loadRedlockScripts(): Record<'four' | 'five' | 'fork', RedlockScripts> {
  const load = createRequire(join(repositoryFolder(), 'compat', 'package.json'));
  const four = new (load('redlock4'))([{}]).scripts;
  const five = new (load('redlock5').default)([{}]).scripts;
  const fork = { acquire: '', extend: '', release: '' };
  const forkFile = join(load.resolve('@sesamecare-oss/redlock'), '..', 'scripts.js');
  load(forkFile).ensureCommands({
    defineCommand: (name: string, { lua }: { lua: string }) =>
      Object.assign(fork, { [name.replace('Lock', '')]: lua }),
  });
  return {
    four: {
      acquire: four.lockScript.value,
      extend: four.extendScript.value,
      release: four.unlockScript.value,
    },
    five: {
      acquire: five.acquireScript.value,
      extend: five.extendScript.value,
      release: five.releaseScript.value,
    },
    fork,
  };
}

/** `K` and `L` stand for the keys, `A` and `B` for owners, and `T` for a number. */
const statements = `set K A, set K A nx px T, set K A nx px T, set K B px T, set K A keepttl,
  append K A, del K, del K L, getdel K, persist K, pexpire K T, pexpire K 0, rename K L, rename L K,
  copy L K replace, move K 1, zadd K T A, zadd L T A, zadd L T B, zadd K T B T W, zadd K inf A,
  zrem K A, zrem K W, zincrby K T A, zpopmin K, zunionstore K 1 L, zunionstore K 2 K L,
  zrangestore K L 0 -1, hset K A T, hdel K A, sadd K A, sunionstore K L, rpush K A, lpop K, incr K,
  zadd K T B, mset K A L A, msetnx K A L A, delex K ifeq A, set K B ifeq A,
  klock K A T, klock K B T, klock K A T shared, klock K B T limit 2, klock K B T get, kextend K A T,
  kunlock K A, kmlock 2 K L A T, kmunlock 2 K L A, kforce K, kforce K owner A, kforce L owner B,
  kforce K token 1, kget K, khistory K, kwaiters K, kfence K T`.split(/,\s+/);
const guards = [
  'true',
  `redis.pcall('get', KEYS[1]) == ARGV[1]`,
  `redis.call('exists', KEYS[1]) == 0`,
];

/**
 * Returns a command or script that names owners, and may change the types of two keys.
 *
 * @param step counts the commands for these keys; the first two fill one key each
 */
export function drawRandomCommand(prng: Prng, prefix: string, step: number): readonly string[] {
  const [K = '', L = ''] = prng.oneIn(8)
    ? [`${prefix}b`, `${prefix}a`]
    : [`${prefix}a`, `${prefix}b`];
  const [A, B] = prng.oneIn(6)
    ? ['random-owner-2', 'random-owner-1']
    : ['random-owner-1', 'random-owner-2'];
  const T = `${prng.pick([1, 300, 60_000])}`;
  const draw = (words: Record<string, string>, other: (word: string) => string): string[] =>
    prng
      .pick(statements)
      .split(' ')
      .map((word) => words[word] ?? other(word));
  if (step === 0) return ['ZADD', L, T, prng.oneIn(4) ? A : B];
  if (step === 1 && prng.oneIn(2)) return ['SET', K, A, 'NX', 'PX', '60000'];
  if (step === 1)
    return ['EVAL', symfonyScripts[prng.oneIn(2) ? 'read' : 'write'], '1', K, '0', A, T];
  if (prng.oneIn(4)) return draw({ K, L, A, B, T, W: writeMember }, String);
  const names = { K: 'KEYS[1]', L: 'KEYS[2]', A: 'ARGV[1]', B: 'ARGV[2]', T: 'ARGV[3]' };
  const calls = Array.from({ length: prng.between(1, 3) }, () => {
    const words = draw({ ...names, W: `'${writeMember}'` }, (word) => `'${word}'`);
    return `redis.${prng.pick(['call', 'pcall'])}(${words.join(', ')})`;
  });
  return [
    'EVAL',
    `if ${prng.pick(guards)} then ${calls.join(' ')} end return 1`,
    '2',
    K,
    L,
    A,
    B,
    T,
  ];
}
