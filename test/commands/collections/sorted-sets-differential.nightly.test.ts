import type { ByteString } from '../../../src/base/byte-string.ts';
import { compareWithRedis } from '../redis-comparison.ts';
import { compareCollections, type Draw } from './collection-comparison.ts';

const scores: readonly ByteString[] = [
  ...['0', '1', '2', '3', '-1', '0.5', '-2.25', '1e3', '+7', '.5', '5.', '0x1p3', '-0x.8', '1e17'],
  ...[
    '1703340000.123',
    '0.1',
    '0.2',
    '4e-320',
    '9007199254740993',
    '9223372036854775807',
    '1e300',
    '1.5e-5',
    '-0',
  ],
  ...['inf', '-inf', '+Infinity', 'INF'],
];

const invalidScores: readonly ByteString[] = [
  ...['', ' 1', '1 ', 'x', 'nan', '-NaN(1)', '0x', '1e', '1e999', '-1e999', '1e-999', '1\x00'],
  ...['(1', '0x1p-9999', '0e999', '0x0p9999', '1,5', 'infinit'],
];

const addOptions = ['NX', 'XX', 'GT', 'LT', 'CH', 'INCR', 'nx', 'Incr'] as const;

function score({ prng }: Draw): ByteString {
  return prng.oneIn(12) ? prng.pick(invalidScores) : prng.pick(scores);
}

function bound(draw: Draw): ByteString {
  const { prng } = draw;
  if (prng.oneIn(30))
    return prng.pick(['', '(', ' ', '( 1', '((1', '1\x00x', '\x00', '[1', '1e999']);
  return (prng.oneIn(3) ? '(' : '') + score(draw);
}

function memberBound({ prng, member }: Draw): ByteString {
  if (prng.oneIn(3)) return prng.pick(['-', '+', '-', '+', '', '+1', '-\x00x', 'x']);
  return prng.pick(['[', '(']) + member();
}

function rank({ prng, integer }: Draw): ByteString {
  return prng.oneIn(3) ? prng.pick(['0', '-1']) : integer();
}

function rangeOptions(draw: Draw): readonly ByteString[] {
  const { prng } = draw;
  const options: ByteString[][] = [];
  if (prng.oneIn(2)) options.push(['WITHSCORES']);
  if (prng.oneIn(3)) options.push(['LIMIT', rank(draw), rank(draw)]);
  if (prng.oneIn(15)) options.push([prng.pick(['REV', 'BYSCORE', 'BYLEX', 'LIMIT', 'x'])]);
  return prng.oneIn(2) ? options.flat() : options.reverse().flat();
}

function addArguments(draw: Draw): readonly ByteString[] {
  const { prng, member } = draw;
  const options = Array.from({ length: prng.below(3) }, () => prng.pick(addOptions));
  const pairs = draw.several(() => [score(draw), member()]);
  return [...options, ...(prng.oneIn(30) ? pairs.slice(1) : pairs)];
}

/** All members get the same score, as BYLEX expects. */
function equalScores(draw: Draw): readonly ByteString[] {
  return draw.several(() => ['0', draw.member()]);
}

/** Returns `numkeys`, which is occasionally wrong, and the keys. */
function countedKeys(draw: Draw): readonly ByteString[] {
  const keys = draw.several(draw.key);
  return [draw.prng.oneIn(12) ? draw.integer() : String(keys.length), ...keys];
}

/** Returns the inputs of ZUNION or a similar command, and options that it may not have. */
function algebraArguments(draw: Draw, usual: readonly ByteString[] = []): readonly ByteString[] {
  const { prng } = draw;
  const [numkeys = '', ...keys] = countedKeys(draw);
  const options: (readonly ByteString[])[] = [usual];
  if (prng.oneIn(2)) options.push(['weights', ...keys.map(() => score(draw))]);
  if (prng.oneIn(2)) options.push(['AGGREGATE', prng.pick(['SUM', 'min', 'MAX', 'MAX', 'AVG'])]);
  if (prng.oneIn(12)) options.push([prng.pick(['WEIGHTS', 'AGGREGATE', 'LIMIT', 'WITHSCORES'])]);
  if (prng.oneIn(12)) options.push(['LIMIT', draw.integer()]);
  return [numkeys, ...keys, ...(prng.oneIn(2) ? options : options.reverse()).flat()];
}

function storedRange(draw: Draw): readonly ByteString[] {
  const { prng } = draw;
  const [make, by] = prng.pick([
    [rank, []],
    [bound, ['BYSCORE']],
    [memberBound, ['BYLEX']],
  ] as const);
  const options = prng.oneIn(3) ? rangeOptions(draw) : [];
  return [make(draw), make(draw), ...by, ...(prng.oneIn(2) ? ['REV'] : []), ...options];
}

function multiPop(draw: Draw): readonly ByteString[] {
  const { prng } = draw;
  const count = (): ByteString[] => ['count', draw.integer()];
  const options = prng.pick([[], [], count(), count(), [...count(), ...count()], ['COUNT']]);
  return [...countedKeys(draw), prng.pick(['MIN', 'max', 'MIN', 'MAX', 'LEFT']), ...options];
}

const timeout = ({ prng }: Draw): ByteString => prng.pick(['x', '-1', '']);

compareCollections('sorted sets', {
  readAll: ['ZRANGE', '0', '-1', 'WITHSCORES'],
  shapes: [
    (draw) => ['ZADD', draw.key(), ...addArguments(draw)],
    (draw) => ['ZADD', draw.key(), ...addArguments(draw)],
    (draw) => ['ZADD', draw.key(), ...addArguments(draw)],
    (draw) => ['ZADD', draw.key(), draw.prng.pick(addOptions), score(draw), draw.member()],
    (draw) => ['ZADD', draw.key(), ...equalScores(draw)],
    (draw) => ['ZINCRBY', draw.key(), score(draw), draw.member()],
    (draw) => ['ZINCRBY', draw.key(), score(draw), draw.member()],
    ({ key, prng, member }) => ['ZINCRBY', key(), prng.pick(addOptions), member()],
    (draw) => ['ZREM', draw.key(), ...draw.several(draw.member)],
    (draw) => ['ZREMRANGEBYSCORE', draw.key(), bound(draw), bound(draw)],
    (draw) => ['ZREMRANGEBYRANK', draw.key(), rank(draw), rank(draw)],
    ({ key, member, prng }) => [prng.pick(['ZSCORE', 'ZRANK', 'ZREVRANK']), key(), member()],
    (draw) => ['ZMSCORE', draw.key(), ...draw.several(draw.member)],
    ({ key }) => ['ZCARD', key()],
    (draw) => ['ZCOUNT', draw.key(), bound(draw), bound(draw)],
    (draw) => ['ZRANGE', draw.key(), rank(draw), rank(draw), ...rangeOptions(draw)],
    (draw) => ['ZRANGE', draw.key(), rank(draw), rank(draw), 'REV', ...rangeOptions(draw)],
    (draw) => ['ZRANGE', draw.key(), bound(draw), bound(draw), 'BYSCORE', ...rangeOptions(draw)],
    (draw) => [
      ...['ZRANGE', draw.key(), bound(draw), bound(draw), 'REV', 'byscore'],
      ...rangeOptions(draw),
    ],
    (draw) => [
      ...['ZRANGE', draw.key(), memberBound(draw), memberBound(draw), 'BYLEX'],
      ...rangeOptions(draw),
    ],
    (draw) => [
      ...['ZRANGE', draw.key(), memberBound(draw), memberBound(draw), 'bylex', 'rev'],
      ...rangeOptions(draw),
    ],
    (draw) => ['ZREVRANGE', draw.key(), rank(draw), rank(draw), ...rangeOptions(draw)],
    (draw) => ['ZRANGEBYSCORE', draw.key(), bound(draw), bound(draw), ...rangeOptions(draw)],
    (draw) => ['ZREVRANGEBYSCORE', draw.key(), bound(draw), bound(draw), ...rangeOptions(draw)],
    (draw) => [
      ...[draw.prng.pick(['ZRANGEBYLEX', 'ZREVRANGEBYLEX']), draw.key()],
      ...[memberBound(draw), memberBound(draw), ...rangeOptions(draw)],
    ],
    (draw) => [
      ...[draw.prng.pick(['ZLEXCOUNT', 'ZREMRANGEBYLEX']), draw.key()],
      ...[memberBound(draw), memberBound(draw)],
    ],
  ],
});

compareCollections('pops and algebra of sorted sets', {
  readAll: ['ZRANGE', '0', '-1', 'WITHSCORES'],
  shapes: [
    ...Array.from({ length: 5 }, () => (draw: Draw) => [
      'ZADD',
      draw.key(),
      ...draw.several(() => [score(draw), draw.member()]),
    ]),
    (draw) => ['SADD', draw.key(), ...draw.several(draw.member)],
    ({ key }) => ['ZRANGE', key(), '0', '-1', 'WITHSCORES'],
    (draw) => ['ZRANGESTORE', draw.key(), draw.key(), ...storedRange(draw)],
    (draw) => ['ZUNION', ...algebraArguments(draw, ['WITHSCORES'])],
    (draw) => ['ZINTER', ...algebraArguments(draw, ['withscores'])],
    (draw) => ['ZDIFF', ...countedKeys(draw), 'WITHSCORES'],
    (draw) => [
      draw.prng.pick(['zunion', 'ZINTER', 'ZDIFF', 'ZINTERCARD']),
      ...algebraArguments(draw),
    ],
    (draw) => ['ZINTERCARD', ...countedKeys(draw), 'LIMIT', draw.integer()],
    (draw) => ['ZUNIONSTORE', draw.key(), ...algebraArguments(draw)],
    (draw) => [
      draw.prng.pick(['ZINTERSTORE', 'ZDIFFSTORE']),
      draw.key(),
      ...algebraArguments(draw),
    ],
    ({ key, prng }) => [prng.pick(['ZPOPMIN', 'ZPOPMAX']), key()],
    ({ key, prng, integer }) => [prng.pick(['ZPOPMIN', 'ZPOPMAX']), key(), integer()],
    (draw) => ['ZMPOP', ...multiPop(draw)],
    // An invalid timeout keeps Redis from waiting, and shows the order of the checks.
    (draw) => ['BZMPOP', timeout(draw), ...multiPop(draw)],
    (draw) => [draw.prng.pick(['BZPOPMIN', 'BZPOPMAX']), draw.key(), timeout(draw)],
  ],
});

const many = (count: number): string =>
  Array.from({ length: count }, (_, at) => `${at} m${at}`).join(' ');

/** Puts two commands around a change, so that EXEC fails if WATCH noticed the change. */
const watched = (...changes: string[]): readonly string[] =>
  changes.flatMap((change) => ['WATCH z', change, 'MULTI', 'EXEC']);

compareWithRedis('sorted sets', {
  'the encoding depends on the size': [
    'FLUSHALL',
    `ZADD small ${many(128)}`,
    `ZADD large ${many(129)}`,
    `ZADD short 1 ${'m'.repeat(64)}`,
    `ZADD long 1 ${'m'.repeat(65)}`,
    ...['small', 'large', 'short', 'long'].map((key) => `OBJECT ENCODING ${key}`),
  ],
  'commands with a wrong number of arguments': [
    ...['ZADD z 1', 'ZADD z NX 1', 'ZADD z 1 a 2', 'ZADD z NX XX', 'ZREM z', 'ZSCORE z', 'ZCARD'],
    ...['ZCOUNT z 1', 'ZINCRBY z 1', 'ZRANGE z 0', 'ZREVRANGE z 0', 'ZRANGEBYSCORE z 0'],
    ...['ZREMRANGEBYSCORE z 0', 'ZREMRANGEBYRANK z 0 1 2', 'ZRANK z', 'ZMSCORE z'],
  ],
  'pops, scans and algebra with a wrong number of arguments': [
    ...['ZPOPMIN', 'ZPOPMAX z 1 2', 'ZMPOP 1 z', 'BZMPOP 0 1 z', 'BZPOPMIN z', 'BZPOPMAX z'],
    ...['ZRANDMEMBER', 'ZSCAN z', 'ZUNION 1', 'ZINTER 1', 'ZDIFF 1', 'ZINTERCARD 1'],
    ...['ZUNIONSTORE d 1', 'ZINTERSTORE d 1', 'ZDIFFSTORE d 1', 'ZRANGESTORE d z 0', 'ZREVRANK z'],
    ...['ZLEXCOUNT z -', 'ZREMRANGEBYLEX z -', 'ZRANGEBYLEX z -', 'ZREVRANGEBYLEX z +'],
    ...['ZREVRANGEBYSCORE z 0', 'ZREVRANK z a WITHSCORE'],
  ],
  'ZRANDMEMBER of a sorted set that leaves no choice': [
    ...['FLUSHALL', 'SET text x', 'ZADD z 1.5 m'],
    ...['z', 'missing', 'text'].flatMap((key) =>
      [
        ...['', '0', '1', '-3', '5', 'x', '1 x', 'x x', '1 WITHSCORES x', '-9223372036854775808'],
        ...['0', '1', '-2', '9', '9223372036854775807'].map((count) => `${count} withscores`),
      ].map((rest) => `ZRANDMEMBER ${key} ${rest}`),
    ),
    'FLUSHALL',
  ],
  ZSCAN: [
    ...['FLUSHALL', 'SET text x', 'ZADD z -inf a 1.5 ab 2 b 1703340000123 c'],
    ...['z', 'missing', 'text'].flatMap((key) =>
      ['0', 'x', '0 MATCH a*', '0 MATCH 2 COUNT 99', '0 COUNT 0', '0 COUNT', '0 TYPE zset'].map(
        (rest) => `ZSCAN ${key} ${rest}`,
      ),
    ),
    'FLUSHALL',
  ],
  'a stored result replaces any value and its expiry': [
    ...['ZADD z 1 a 2 b', 'SET d x EX 100', 'ZUNIONSTORE d 1 z', 'TTL d', 'EXPIRE d 100'],
    ...['ZINTERSTORE d 2 d z WEIGHTS 1 0', 'TTL d', 'EXPIRE d 100', 'ZRANGESTORE d d 0 0', 'TTL d'],
    ...[
      'ZRANGE d 0 -1 WITHSCORES',
      'SET d x',
      'ZRANGESTORE d missing 0 -1',
      'EXISTS d',
      'FLUSHALL',
    ],
  ],
  'WATCH notices pops and stored results': [
    'ZADD y 0 a 0 b 0 c 0 d 0 e',
    ...watched('ZDIFFSTORE z 2 y y', 'ZUNIONSTORE z 1 y', 'ZUNIONSTORE z 1 z', 'ZPOPMIN z 0'),
    ...watched('ZPOPMAX z', 'ZMPOP 2 y z MIN', 'BZPOPMIN z 0', 'ZREMRANGEBYLEX z [x +'),
    ...watched('ZREMRANGEBYLEX z - [b', 'ZRANGESTORE y z 0 0', 'ZRANGESTORE z y 5 6', 'ZPOPMIN z'),
    'FLUSHALL',
  ],
  'keys of pops and algebra': [
    ...['ZUNIONSTORE d 2 a b WEIGHTS 1 2', 'ZINTERSTORE d 3 a b', 'ZDIFFSTORE d 0 a'],
    ...['ZUNIONSTORE d x a', 'ZUNION 1 a b', 'ZINTERCARD 2 a b LIMIT 1', 'ZRANGESTORE d a 0 1'],
    ...['ZMPOP 2 a b MIN', 'BZMPOP 0 2 a b MAX', 'BZMPOP 0 9 a MAX', 'BZPOPMIN a b 0'],
  ].map((call) => `COMMAND GETKEYSANDFLAGS ${call}`),
  'pops and algebra in scripts': [
    'ZADD z 1 a 2 b 3 c 4 d 5 e 6 f',
    ...[
      ...[
        "'zpopmin', 'z'",
        "'zpopmax', 'z', 1",
        "'zmpop', 1, 'z', 'min'",
        "'zunion', 1, 'z', 'withscores'",
      ],
      ...["'bzmpop', 0, 1, 'missing', 'min'", "'zscan', 'z', 0"],
    ].flatMap((call) =>
      [2, 3].map((resp) => `EVAL "redis.setresp(${resp}); return redis.pcall(${call})" 0`),
    ),
    'FLUSHALL',
  ],
  'arguments are checked before the type of the key': [
    'SET s x',
    ...['ZADD s x m', 'ZADD s NX XX 1 m', 'ZADD s 1 m', 'ZINCRBY s x m', 'ZCOUNT s x 1'],
    ...['ZRANGE s x 1', 'ZRANGE s 0 1 x', 'ZRANGE s 0 1', 'ZRANGEBYSCORE s x 1', 'ZREM s m'],
    ...['ZREMRANGEBYSCORE s x 1', 'ZREMRANGEBYRANK s x 1', 'ZREMRANGEBYSCORE s 0 1', 'ZCARD s'],
    'DEL s',
  ],
  'WATCH notices every change': [
    ...watched(
      'ZADD z 1 a 1 b 1 c',
      'ZADD z 1 a',
      'ZADD z XX 2 a',
      'ZADD z NX 3 a',
      'ZADD z GT 1 a',
    ),
    ...watched('ZINCRBY z 0 a', 'ZINCRBY z 1 a', 'ZADD z INCR 0 a', 'ZREM z x', 'ZREM z a'),
    ...watched('ZREMRANGEBYSCORE z 5 6', 'ZREMRANGEBYRANK z 0 0', 'ZREMRANGEBYSCORE z 0 6'),
    ...watched('ZADD z XX 1 a', 'ZADD z inf a', 'ZINCRBY z -inf a', 'ZREM z a'),
  ],
  'sorted sets in a transaction': [
    ...['MULTI', 'ZADD z 1.5 a 2 b', 'GET z', 'ZINCRBY z 5 a', 'ZRANGE z 0 -1 WITHSCORES'],
    ...['ZRANGE none 0 -1 WITHSCORES', 'ZREM z a b', 'EXISTS z', 'EXEC'],
  ],
  'sorted sets in scripts': [
    "EVAL \"return redis.call('zadd', KEYS[1], 1.5, 'a', '0.1', 'b')\" 1 z",
    "EVAL \"return redis.call('zscore', KEYS[1], 'a')\" 1 z",
    "EVAL \"return redis.call('zscore', KEYS[1], 'b')\" 1 z",
    "EVAL \"return redis.call('zscore', KEYS[1], 'missing') == false\" 1 z",
    "EVAL \"return redis.call('zrange', KEYS[1], 0, -1, 'WITHSCORES')\" 1 z",
    "EVAL \"redis.setresp(3); return redis.call('zscore', KEYS[1], 'a').double * 2\" 1 z",
    "EVAL \"redis.setresp(3); return redis.call('zrange', KEYS[1], 1, 1, 'WITHSCORES')\" 1 z",
    "EVAL \"redis.setresp(3); return redis.call('zrange', KEYS[1], 1, 1, 'WITHSCORES')[1][1]\" 1 z",
    "EVAL \"return redis.call('zremrangebyscore', KEYS[1], '-inf', '(1.5')\" 1 z",
    'EVAL "return redis.pcall(\'get\', KEYS[1]).err" 1 z',
    "EVAL \"redis.call('zrem', KEYS[1], 'a'); return redis.call('type', KEYS[1])\" 1 z",
  ],
});
