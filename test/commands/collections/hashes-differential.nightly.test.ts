import { compareWithRedis } from '../redis-comparison.ts';
import { compareCollections } from './collection-comparison.ts';

compareCollections('hashes', {
  readAll: ['HGETALL'],
  shapes: [
    (draw) => ['HSET', draw.key(), ...draw.several(() => [draw.member(), draw.member()])],
    ({ key, member }) => ['HSET', key(), member(), member()],
    ({ key, member }) => ['HSET', key(), member(), member(), member()],
    (draw) => ['HMSET', draw.key(), ...draw.several(() => [draw.member(), draw.member()])],
    ({ key, member }) => ['HMSET', key(), member(), member(), member()],
    ({ key, member }) => ['HSETNX', key(), member(), member()],
    ({ key, member, prng }) => [prng.pick(['HGET', 'HEXISTS']), key(), member()],
    ({ key, member, integer }) => ['HINCRBY', key(), member(), integer()],
    ({ key, member, integer }) => ['HINCRBY', key(), member(), integer()],
    (draw) => ['HDEL', draw.key(), ...draw.several(draw.member)],
    (draw) => ['HDEL', draw.key(), ...draw.several(draw.member)],
    (draw) => ['HMGET', draw.key(), ...draw.several(draw.member)],
    ({ key, prng }) => [prng.pick(['HLEN', 'HKEYS', 'HVALS', 'HGETALL']), key()],
    ({ key, member }) => ['HSTRLEN', key(), member()],
    ({ key, member, integer }) => ['HINCRBYFLOAT', key(), member(), integer()],
    ({ key, integer }) => ['HSCAN', key(), '0', 'COUNT', integer()],
    ({ key, prng }) => ['HSCAN', key(), '7', 'match', prng.pick(['*', '?', '*1*', '[x-z]', ''])],
    ({ key, prng }) => ['HRANDFIELD', key(), prng.pick(['0', '100', 'x'])],
    ({ key, prng }) => ['HRANDFIELD', key(), prng.pick(['0', '100']), 'withvalues'],
  ],
});

const many = (count: number): string =>
  Array.from({ length: count }, (_, at) => `f${at} v`).join(' ');

compareWithRedis('hashes', {
  'the encoding depends on the size': [
    'FLUSHALL',
    `HSET small ${many(512)}`,
    `HSET large ${many(513)}`,
    `HSET short f ${'v'.repeat(64)}`,
    `HSET long f ${'v'.repeat(65)}`,
    ...['small', 'large', 'short', 'long'].map((key) => `OBJECT ENCODING ${key}`),
  ],
  'commands with a wrong number of arguments': [
    ...[
      'HSET h f',
      'HSET h f v g',
      'HMSET h f v g',
      'HSETNX h f',
      'HGET h',
      'HDEL h',
      'HINCRBY h f',
    ],
    ...['HLEN', 'HGETALL h f', 'HMGET h', 'HEXISTS h'],
  ],
  'invalid arguments of HSCAN': [
    ...['FLUSHALL', 'SET s x', 'HSET h f 1', 'HSCAN h', 'HSCAN s x', 'HSCAN s 0 x', 'HSCAN m 5 x'],
    ...['HSCAN h 0 x', 'HSCAN h 0 MATCH', 'HSCAN h 0 TYPE hash', 'HSCAN h -1', 'HSCAN h ""'],
    ...['HSCAN h 18446744073709551616', 'HSCAN h " 0"', 'HSCAN h 0 COUNT 0'],
  ],
  'HRANDFIELD of one field': [
    ...['FLUSHALL', 'SET s x', 'HSET h f 1', 'HRANDFIELD', 'HRANDFIELD s', 'HRANDFIELD m'],
    ...['HRANDFIELD h', 'HRANDFIELD h -3', 'HRANDFIELD h -2 WITHVALUES', 'HRANDFIELD s 0'],
    ...['HRANDFIELD s x y', 'HRANDFIELD s 1 y', 'HRANDFIELD h 1 WITHVALUES x'],
    ...['HRANDFIELD m -9999999999', 'HRANDFIELD h -9223372036854775808'],
    ...['HRANDFIELD h 9223372036854775807', 'HRANDFIELD m -4611686018427387904 WITHVALUES'],
    ...['4611686018427387903', '4611686018427387904'].map((n) => `HRANDFIELD h ${n} WITHVALUES`),
    "EVAL \"return redis.call('hrandfield', KEYS[1], -2, 'withvalues')\" 1 h",
    "EVAL \"redis.setresp(3); return redis.call('hrandfield', KEYS[1], 1, 'withvalues')\" 1 h",
  ],
  HINCRBYFLOAT: [
    ...['FLUSHALL', 'SET s x', 'HINCRBYFLOAT h f', 'HINCRBYFLOAT s f x', 'HINCRBYFLOAT s f inf'],
    ...['HINCRBYFLOAT h f inf', 'EXISTS h', 'HINCRBYFLOAT h f 0.1', 'HINCRBYFLOAT h f 0.2'],
    ...['HSET h i inf x x big 1e4932', 'HINCRBYFLOAT h i 1', 'HINCRBYFLOAT h x 1'],
    ...['HINCRBYFLOAT h big 1e4932', 'HGETALL h'],
  ],
  'WATCH notices every change': [
    ...['HSET h f 1', 'WATCH h', 'HSET h f 1', 'MULTI', 'HGET h f', 'EXEC'],
    ...['WATCH h', 'HINCRBY h f 0', 'MULTI', 'EXEC', 'WATCH h', 'HDEL h x', 'MULTI', 'EXEC'],
    ...['WATCH h', 'HSETNX h f 2', 'MULTI', 'EXEC', 'WATCH h', 'HSETNX h g 2', 'MULTI', 'EXEC'],
    ...['WATCH h', 'HDEL h f g', 'MULTI', 'EXEC', 'WATCH h', 'HSET h f 1', 'MULTI', 'EXEC'],
  ],
  'hashes in a transaction': [
    ...['MULTI', 'HSET h f 1 g 2', 'GET h', 'HINCRBY h f 5', 'HGETALL h', 'HDEL h f g'],
    ...['EXISTS h', 'EXEC'],
  ],
  'hashes in scripts': [
    "EVAL \"return redis.call('hset', KEYS[1], 'f', 1, 'g', 'x')\" 1 h",
    'EVAL "return redis.call(\'hgetall\', KEYS[1])" 1 h',
    'EVAL "redis.setresp(3); return redis.call(\'hgetall\', KEYS[1])" 1 missing',
    'EVAL "redis.setresp(3); return redis.call(\'hgetall\', KEYS[1]).map.g" 1 h',
    "EVAL \"return redis.call('hget', KEYS[1], 'missing') == false\" 1 h",
    "EVAL \"return redis.call('hincrby', KEYS[1], 'f', ARGV[1])\" 1 h 41",
    'EVAL "return redis.pcall(\'get\', KEYS[1]).err" 1 h',
    "EVAL \"return redis.call('hmset', KEYS[1], 'f', 2).ok\" 1 h",
    "EVAL \"redis.call('hdel', KEYS[1], 'f', 'g'); return redis.call('type', KEYS[1])\" 1 h",
  ],
  'a lock script fails for a hash': [
    'HSET h f 1',
    "EVAL \"if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) else " +
      'return 0 end" 1 h 1',
    'HGETALL h',
  ],
});
