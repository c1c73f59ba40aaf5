import { afterAll, beforeAll, describe, test } from 'vitest';
import type { ByteString } from '../../../src/base/byte-string.ts';
import { Connection } from '../../harness/connection.ts';
import { Prng } from '../../harness/prng.ts';
import { lacks } from '../../harness/requirements.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';
import { seedOf } from '../../seed.ts';
import { compareReplies } from './collection-comparison.ts';

const memberCount = 4_000;

/**
 * Returns requests that fill sets and sorted sets, and then one of each command. All members of
 * `lex` have the same score.
 */
function requestsOf(prng: Prng): readonly (readonly ByteString[])[] {
  const member = (): string => `m${prng.below(2 * memberCount)}`;
  const score = (): string => String(prng.below(4_000) / 10);
  const many = (count: number, make: () => string): string =>
    Array.from({ length: count }, make).join(' ');
  const rank = (): number => prng.between(-memberCount, memberCount);
  const scores = (): string => many(2, () => prng.pick(['', '(']) + score());
  const names = (): string => many(2, () => prng.pick(['[', '(']) + member());
  const limit = (): string => `LIMIT ${prng.below(500)} ${prng.between(-1, 40)}`;
  const aggregate = (): string => `AGGREGATE ${prng.pick(['SUM', 'MIN', 'MAX'])}`;
  const ranges = (): readonly string[] => [
    ...[`ZRANGE y ${rank()} ${rank()}`, `ZREVRANGE y ${rank()} ${rank()} WITHSCORES`],
    ...[`ZRANGEBYSCORE y ${scores()} ${limit()}`, `ZREVRANGEBYSCORE y ${scores()} ${limit()}`],
    ...[`ZRANGEBYLEX lex ${names()} ${limit()}`, `ZREVRANGEBYLEX lex ${names()} ${limit()}`],
    ...[`ZCOUNT y ${scores()}`, `ZLEXCOUNT lex ${names()}`, `ZMSCORE y ${many(3, member)}`],
    ...['ZRANK', 'ZREVRANK', 'ZSCORE', 'ZREM'].map((name) => `${name} y ${member()}`),
    ...[`ZINCRBY y ${score()} ${member()}`, `ZADD y GT CH ${score()} ${member()}`],
    ...[`ZPOPMIN y ${prng.below(9)}`, 'ZPOPMAX y', 'ZMPOP 2 missing y MAX COUNT 3'],
    ...['BZPOPMIN y 0', 'BZPOPMAX y 0', 'BZMPOP 0 1 y MIN COUNT 2'],
    ...[`SMOVE s t ${member()}`, `SREM s ${member()}`, `SISMEMBER s ${member()}`],
    `SMISMEMBER t ${many(3, member)}`,
  ];
  const stores = [
    `ZUNIONSTORE d 3 y z s WEIGHTS 0.1 3 7 ${aggregate()}`,
    `ZINTERSTORE d 3 d z t WEIGHTS 1 0 0.3 ${aggregate()}`,
    'ZDIFFSTORE d 3 y d s',
    `ZRANGESTORE d y ${scores()} BYSCORE REV`,
    `ZRANGESTORE d lex ${names()} BYLEX`,
  ];
  return [
    `ZADD y ${many(memberCount, () => `${score()} ${member()}`)}`,
    `ZADD z ${many(memberCount / 2, () => `${score()} ${member()}`)}`,
    `ZADD lex ${many(memberCount, () => `0 ${member()}`)}`,
    `SADD s ${many(memberCount, member)}`,
    `SADD t ${many(memberCount / 2, member)}`,
    ...Array.from({ length: 20 }, ranges).flat(),
    ...['ZUNION', 'ZINTER', 'ZDIFF'].map((name) => `${name} 3 y z s WITHSCORES`),
    ...stores.flatMap((store) => [store, 'ZRANGE d 0 -1 WITHSCORES']),
    ...['ZINTERCARD 2 y s', 'ZINTERCARD 2 y s LIMIT 300', 'SINTERCARD 2 s t LIMIT 200'],
    ...['SUNION', 'SINTER', 'SDIFF'].flatMap((name) => [
      `${name} t s`,
      `${name}STORE d s t`,
      'SMEMBERS d',
    ]),
    ...[`ZREMRANGEBYSCORE y ${scores()}`, `ZREMRANGEBYRANK y ${rank()} ${rank()}`],
    ...[`ZREMRANGEBYLEX lex ${names()}`, 'ZCARD y', 'ZPOPMAX y 9999', 'ZPOPMIN lex 9999'],
    ...['SCARD s', 'SRANDMEMBER s 9999', 'SPOP s 9999', 'EXISTS y lex s'],
  ].map((line) => line.split(' '));
}

describe.skipIf(lacks('redis-7.0'))('sets and sorted sets with thousands of members', () => {
  const seed = seedOf();
  let server: ServerProcess;
  let redis: Connection;

  beforeAll(async () => {
    server = await startServer({ kind: 'redis' });
    redis = await Connection.open(server.port);
  });

  afterAll(async () => {
    redis?.close();
    await server?.stop();
  });

  test.each([2, 3] as const)('get the same replies as from Redis in RESP%d', async (protocol) => {
    await redis.sendRaw('HELLO', String(protocol));
    for (const round of [0, 2]) {
      await compareReplies(redis, requestsOf(new Prng(seed + round + protocol)), protocol);
    }
  });
});
