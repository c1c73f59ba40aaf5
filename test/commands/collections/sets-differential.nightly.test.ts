import type { ByteString } from '../../../src/base/byte-string.ts';
import { compareWithRedis } from '../redis-comparison.ts';
import { compareCollections, type Draw } from './collection-comparison.ts';

function sintercard(draw: Draw): readonly ByteString[] {
  const { prng } = draw;
  const keys = draw.several(draw.key);
  const numkeys = prng.oneIn(5) ? draw.integer() : String(keys.length);
  const limit = (): ByteString[] => (prng.oneIn(2) ? ['limit', draw.integer()] : []);
  return ['SINTERCARD', numkeys, ...keys, ...limit(), ...(prng.oneIn(9) ? ['LIMIT'] : limit())];
}

compareCollections('sets', {
  readAll: ['SMEMBERS'],
  shapes: [
    (draw) => ['SADD', draw.key(), ...draw.several(draw.member)],
    (draw) => ['SADD', draw.key(), ...draw.several(draw.member)],
    (draw) => ['SADD', draw.key(), ...draw.several(draw.integer)],
    (draw) => ['SREM', draw.key(), ...draw.several(draw.member)],
    (draw) => ['SREM', draw.key(), ...draw.several(draw.member)],
    (draw) => ['SMISMEMBER', draw.key(), ...draw.several(draw.member)],
    ({ key, member }) => ['SISMEMBER', key(), member()],
    ({ key, prng }) => [prng.pick(['SCARD', 'SMEMBERS']), key()],
    ({ key, member }) => ['SMOVE', key(), key(), member()],
    ({ key, member }) => ['SMOVE', key(), key(), member()],
    (draw) => [draw.prng.pick(['SUNION', 'SINTER', 'SDIFF']), ...draw.several(draw.key)],
    (draw) => [
      draw.prng.pick(['SUNIONSTORE', 'SUNIONSTORE', 'SINTERSTORE', 'SDIFFSTORE']),
      ...draw.several(draw.key),
    ],
    sintercard,
    // With these counts, chance decides only the order.
    ({ key, prng }) => [
      prng.pick(['SPOP', 'SRANDMEMBER']),
      key(),
      prng.pick(['0', '100', '2147483648', 'x', '', '1.0']),
    ],
  ],
});

const integers = (count: number): string => Array.from({ length: count }, (_, at) => at).join(' ');

compareWithRedis('sets', {
  'the encoding depends on the members': [
    'FLUSHALL',
    `SADD small ${integers(512)}`,
    `SADD large ${integers(513)}`,
    'SADD text 1 x',
    'SADD zero 1 01',
    ...['small', 'large', 'text', 'zero'].map((key) => `OBJECT ENCODING ${key}`),
  ],
  'commands with a wrong number of arguments': [
    ...['SADD s', 'SREM s', 'SISMEMBER s', 'SISMEMBER s a b', 'SMISMEMBER s', 'SCARD'],
    ...['SCARD s a', 'SMEMBERS', 'SMEMBERS s a'],
  ],
  'pops, moves, scans and algebra with a wrong number of arguments': [
    ...['SPOP', 'SPOP s 1 2', 'SRANDMEMBER', 'SRANDMEMBER s 1 2', 'SMOVE s t', 'SMOVE s t a b'],
    ...['SSCAN s', 'SUNION', 'SINTER', 'SDIFF', 'SUNIONSTORE d', 'SINTERSTORE d', 'SDIFFSTORE d'],
    'SINTERCARD 1',
  ],
  'random members of a set that leaves no choice': [
    ...['FLUSHALL', 'SET text x', 'SADD s m'],
    ...['s', 'missing', 'text'].flatMap((key) => [
      ...['', '0', '1', '-1', '-3', '5', 'x', '-9223372036854775808'].map(
        (count) => `SRANDMEMBER ${key} ${count}`,
      ),
      ...['-1', 'x', '0', '', '', '1'].map((count) => `SPOP ${key} ${count}`),
    ]),
    ...['SADD s m', 'SPOP s 9223372036854775807', 'EXISTS s'],
  ],
  SSCAN: [
    ...['FLUSHALL', 'SET text x', 'SADD s 1 2 12 30'],
    ...['s', 'missing', 'text'].flatMap((key) =>
      [
        '0',
        'x',
        '0 MATCH 1*',
        '0 match * COUNT 99',
        '0 COUNT 0',
        '0 COUNT x',
        '0 MATCH',
        '0 TYPE set',
      ].map((rest) => `SSCAN ${key} ${rest}`),
    ),
  ],
  'a stored result replaces any value and its expiry': [
    ...['FLUSHALL', 'SADD s 1 2', 'SET d x EX 100', 'SUNIONSTORE d s', 'TTL d', 'SMEMBERS d'],
    ...['EXPIRE d 100', 'SINTERSTORE d d s', 'TTL d', 'SET d x', 'SDIFFSTORE d s s', 'EXISTS d'],
  ],
  'WATCH notices moves, pops and stored results': [
    ...['FLUSHALL', 'SADD s 1 2 3', 'SADD w 1'],
    ...[
      ...['SMOVE s w 1', 'SMOVE s w 2', 'SMOVE s w 9', 'SMOVE w w 1', 'SMOVE w s 1', 'SPOP w 0'],
      ...['SUNIONSTORE w w', 'SUNIONSTORE d w', 'SPOP w', 'SPOP w', 'SINTERSTORE w missing'],
      ...['SDIFFSTORE w s', 'SINTERSTORE w missing'],
    ].flatMap((change) => ['WATCH w', change, 'MULTI', 'EXEC']),
  ],
  'keys of set algebra': [
    ...['SINTERCARD 2 a b LIMIT 1', 'SINTERCARD 3 a b', 'SINTERCARD 0 a', 'SMOVE a b m'],
    ...['SUNIONSTORE d a b', 'SINTERSTORE d a b', 'SDIFF a b'],
  ].map((call) => `COMMAND GETKEYSANDFLAGS ${call}`),
  'set algebra in scripts and transactions': [
    ...['FLUSHALL', 'SADD s 1 2 3', 'SADD t 3 4'],
    "EVAL \"redis.call('smove', 's', 't', 1); return redis.call('sdiff', 's', 't')\" 0",
    "EVAL \"redis.setresp(3); return redis.call('sinter', 's', 't').set['3']\" 0",
    "EVAL \"return {redis.call('sdiffstore', 'd', 's', 't'), redis.call('spop', 'd')}\" 0",
    "EVAL_RO \"return redis.pcall('sunionstore', 'd', 's').err\" 0",
    ...[
      'MULTI',
      'SINTERSTORE d s t',
      'SMOVE d e 3',
      'SUNION d e',
      'SPOP e 2',
      'EXISTS d e',
      'EXEC',
    ],
  ],
  'WATCH notices only changes': [
    ...['DEL s', 'WATCH s', 'SREM s a', 'MULTI', 'EXEC', 'WATCH s', 'SADD s a', 'MULTI', 'EXEC'],
    ...['WATCH s', 'SADD s a', 'MULTI', 'EXEC', 'WATCH s', 'SADD s a b', 'MULTI', 'EXEC'],
    ...['WATCH s', 'SREM s x', 'MULTI', 'EXEC', 'WATCH s', 'SREM s x b', 'MULTI', 'EXEC'],
    ...['WATCH s', 'SREM s a', 'MULTI', 'EXEC', 'EXISTS s'],
  ],
  'sets in a transaction': [
    ...['DEL s', 'MULTI', 'SADD s 1 2 2', 'GET s', 'SMEMBERS s', 'SREM s 1 2 3', 'EXISTS s'],
    'EXEC',
  ],
  'sets in scripts': [
    ...['DEL s', 'EVAL "return redis.call(\'sadd\', KEYS[1], 1, 2, 3)" 1 s'],
    'EVAL "return redis.call(\'smembers\', KEYS[1])" 1 s',
    'EVAL "return #redis.call(\'smembers\', KEYS[1])" 1 missing',
    "EVAL \"redis.setresp(3); return redis.call('smembers', KEYS[1]).set['2']\" 1 s",
    'EVAL "redis.setresp(3); return redis.call(\'smembers\', KEYS[1])" 1 missing',
    'EVAL "return redis.call(\'sismember\', KEYS[1], ARGV[1]) == 1" 1 s 3',
    'EVAL "return redis.call(\'smismember\', KEYS[1], 3, 4)" 1 s',
    'EVAL "return redis.pcall(\'llen\', KEYS[1]).err" 1 s',
    "EVAL \"redis.call('srem', KEYS[1], 1, 2, 3); return redis.call('type', KEYS[1])\" 1 s",
  ],
});
