import { compareWithRedis } from '../redis-comparison.ts';
import { compareCollections, type Draw } from './collection-comparison.ts';

const ends = ['LEFT', 'RIGHT', 'left', 'Right', 'up'];

const sides = ['BEFORE', 'AFTER', 'before', 'After', 'left'];

/** Avoids the smallest integer: as a rank, it overflows in Redis 7.0. */
function searchOption({ prng, integer }: Draw): readonly string[] {
  return [prng.pick(['RANK', 'count', 'MAXLEN']), integer().replace(/^-9\d+8$/, '-100')];
}

compareCollections('lists', {
  readAll: ['LRANGE', '0', '-1'],
  shapes: [
    (draw) => [draw.prng.pick(['RPUSH', 'LPUSH']), draw.key(), ...draw.several(draw.member)],
    (draw) => [draw.prng.pick(['RPUSH', 'LPUSH']), draw.key(), ...draw.several(draw.member)],
    (draw) => [draw.prng.pick(['RPUSH', 'LPUSH']), draw.key(), ...draw.several(() => 'x')],
    (draw) => [draw.prng.pick(['RPUSHX', 'LPUSHX']), draw.key(), ...draw.several(draw.member)],
    ({ key, prng }) => [prng.pick(['LPOP', 'RPOP']), key()],
    ({ key, integer, prng }) => [prng.pick(['LPOP', 'RPOP']), key(), integer()],
    ({ key, integer, member }) => ['LREM', key(), integer(), member()],
    ({ key, integer }) => ['LREM', key(), integer(), 'x'],
    ({ key, integer }) => ['LINDEX', key(), integer()],
    ({ key, integer }) => ['LRANGE', key(), integer(), integer()],
    ({ key, prng }) => ['LRANGE', key(), String(prng.between(-20, 20)), '-1'],
    ({ key, integer }) => ['LTRIM', key(), integer(), integer()],
    ({ key }) => ['LLEN', key()],
    ({ key, integer, member }) => ['LSET', key(), integer(), member()],
    ({ key, member, prng }) => ['LINSERT', key(), prng.pick(sides), member(), member()],
    ({ key, member, prng }) => ['LINSERT', key(), prng.pick(sides), 'x', member()],
    ({ key, member }) => ['LPOS', key(), member()],
    (draw) => ['LPOS', draw.key(), 'x', ...searchOption(draw)],
    (draw) => [...['LPOS', draw.key(), 'x'], ...draw.several(() => searchOption(draw))],
    ({ key, prng }) => ['LMOVE', key(), key(), prng.pick(ends), prng.pick(ends)],
    ({ key }) => ['RPOPLPUSH', key(), key()],
    ({ key, prng }) => ['LMPOP', '2', key(), key(), prng.pick(ends)],
    ({ key, integer, prng }) => ['LMPOP', '2', key(), key(), prng.pick(ends), 'count', integer()],
    ({ key, integer, prng }) => ['LMPOP', integer(), key(), prng.pick(ends), prng.pick(ends)],
  ],
});

compareWithRedis('lists', {
  'commands with a wrong number of arguments': [
    ...['RPUSH l', 'LPUSH l', 'RPUSHX l', 'LPUSHX l', 'LPOP', 'LPOP l 1 2', 'RPOP l 1 2'],
    ...[
      'LINDEX l',
      'LINDEX l 0 1',
      'LRANGE l 0',
      'LTRIM l 0',
      'LREM l 0',
      'LREM l 0 a b',
      'LLEN',
      'LLEN l a',
    ],
  ],
  'only LINDEX checks the type before its other arguments': [
    ...[
      'SET string x',
      'LPOP string x',
      'RPOP string -1',
      'LRANGE string x 0',
      'LRANGE string 0 x',
    ],
    ...['LTRIM string x 0', 'LTRIM string 0 0', 'LTRIM missing 0 0'],
    ...['LREM string x a', 'LINDEX string x', 'LINDEX missing x', 'LPOP string 0'],
  ],
  'invalid arguments of LSET, LINSERT and LPOS': [
    ...['FLUSHALL', 'SET s x', 'RPUSH l a', 'LSET l 0', 'LSET missing x a', 'LSET s x a'],
    ...['LINSERT l before a', 'LINSERT s up a b', 'LINSERT s after a b', 'LPOS l', 'LPOS s a'],
    ...[
      'LPOS l a RANK',
      'LPOS s a RANK 0',
      'LPOS l a x 1',
      'LPOS l a COUNT x',
      'LPOS l a MAXLEN x',
    ],
    ...['LPOS l a RANK -9223372036854775809', 'LPOS l a RANK -9223372036854775807 COUNT 0'],
  ],
  'invalid arguments of moves': [
    ...['FLUSHALL', 'SET s x', 'RPUSH l a', 'LMOVE l p LEFT', 'RPOPLPUSH l', 'BRPOPLPUSH l p'],
    ...['BLMOVE l p LEFT LEFT', 'BLMOVE s p up LEFT x', 'BLMOVE s p LEFT up 0', 'BRPOPLPUSH s p x'],
    ...['BLMOVE s p LEFT LEFT -1', 'BLMOVE l s LEFT LEFT 0', 'RPOPLPUSH missing s', 'LLEN l'],
  ],
  'invalid arguments of multi-pops': [
    ...['FLUSHALL', 'SET s x', 'RPUSH l a'],
    ...[
      ...['1 l', '0 l LEFT', '-1 l LEFT', 'x l LEFT', '2 l LEFT', '9223372036854775807 l LEFT'],
      ...['1 l up', '1 l LEFT COUNT', '1 l LEFT COUNT 0', '1 l LEFT COUNT x y', '1 l LEFT x 1'],
      ...['1 l LEFT COUNT 1 COUNT 1', '2 s l LEFT', '3 missing s l RIGHT COUNT 1'],
    ].flatMap((args) => [`LMPOP ${args}`, `BLMPOP 0 ${args}`, `BLMPOP x ${args}`]),
    ...['BLMPOP -1 1 l LEFT', 'LLEN l'],
  ],
  'a rotated list keeps its expiry': [
    ...['DEL l p', 'RPUSH l a', 'EXPIRE l 1000', 'RPOPLPUSH l l', 'PERSIST l', 'EXPIRE l 1000'],
    ...['RPOPLPUSH l p', 'TTL p', 'TTL l'],
  ],
  'WATCH notices moves and replacements': [
    ...['DEL l p', 'RPUSH l a', 'WATCH l', 'LSET l 0 a', 'MULTI', 'EXEC'],
    ...['WATCH l', 'LSET l 1 a', 'LINSERT l AFTER x a', 'RPOPLPUSH p l', 'MULTI', 'EXEC'],
    ...['WATCH l', 'RPOPLPUSH l l', 'MULTI', 'EXEC', 'WATCH p', 'RPOPLPUSH l p', 'MULTI', 'EXEC'],
  ],
  'blocking commands in scripts': [
    ...['DEL l p', 'RPUSH l a'],
    ...[
      ...["'blmpop', 0, 1, 'p', 'LEFT'", "'lmove', 'l', 'p', 'LEFT', 'LEFT'"],
      ...[
        "'lpos', 'p', 'a', 'COUNT', 0",
        "'blmpop', 0, 2, 'l', 'p', 'LEFT'",
        "'rpoplpush', 'l', 'p'",
      ],
    ].map((args) => `EVAL "return redis.call(${args})" 2 l p`),
  ],
  'the keys of moves and multi-pops': [
    ...['LMOVE a b LEFT LEFT', 'BRPOPLPUSH a b 0', 'LMPOP 2 a b LEFT', 'BLMPOP 0 1 a LEFT COUNT 1'],
  ].map((call) => `COMMAND GETKEYSANDFLAGS ${call}`),
  'WATCH notices only changes': [
    ...['DEL l', 'WATCH l', 'RPUSHX l a', 'LPOP l', 'LREM l 0 a', 'MULTI', 'EXEC'],
    ...['WATCH l', 'RPUSH l a b a', 'MULTI', 'EXEC', 'WATCH l', 'LPUSHX l a', 'MULTI', 'EXEC'],
    ...['WATCH l', 'LPOP l 0', 'LREM l 0 x', 'LRANGE l 0 -1', 'MULTI', 'EXEC'],
    ...['WATCH l', 'LREM l -1 a', 'MULTI', 'EXEC', 'WATCH l', 'LPOP l', 'MULTI', 'EXEC'],
    ...['RPUSH l a b', 'WATCH l', 'LTRIM l 0 -1', 'MULTI', 'EXEC', 'LTRIM l 1 0', 'WATCH l'],
    ...['LTRIM l 0 0', 'MULTI', 'EXEC', 'RPUSH l a'],
    ...['WATCH l', 'RPOP l 9', 'MULTI', 'EXEC', 'EXISTS l'],
  ],
  'lists in a transaction': [
    ...['DEL l', 'MULTI', 'RPUSH l a b c', 'GET l', 'LPUSH l x y', 'LRANGE l 0 -1', 'LPOP l 2'],
    ...['LREM l 0 a', 'RPOP l 5', 'EXISTS l', 'OBJECT ENCODING l', 'EXEC'],
  ],
  'lists in scripts': [
    ...['DEL l', "EVAL \"return redis.call('rpush', KEYS[1], 1, 'b', 'c')\" 1 l"],
    'EVAL "return redis.call(\'lrange\', KEYS[1], 0, -1)" 1 l',
    'EVAL "return redis.call(\'lindex\', KEYS[1], 3) == false" 1 l',
    'EVAL "return redis.call(\'lpop\', KEYS[1], 1)" 1 l',
    'EVAL "return redis.call(\'lpop\', KEYS[1], 1) == false" 1 missing',
    'EVAL "redis.setresp(3); return redis.call(\'lpop\', KEYS[1], 1) == nil" 1 missing',
    'EVAL "return redis.pcall(\'hget\', KEYS[1], 1).err" 1 l',
    "EVAL \"redis.call('lrem', KEYS[1], 0, 'b'); return redis.call('llen', KEYS[1])\" 1 l",
    "EVAL \"redis.call('rpop', KEYS[1]); return redis.call('type', KEYS[1])\" 1 l",
  ],
});
