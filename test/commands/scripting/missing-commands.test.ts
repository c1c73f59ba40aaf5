import { expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { shownReply } from '../../harness/small-client.ts';
import { openSingle } from '../../harness/small-cluster.ts';

const take = "redis.call('hset', 'lock', 'me', 1)";
const missing = "'hpexpire', 'lock', 1000, 'FIELDS', 1, 'me'";

function outcomeOf(rest: string): readonly unknown[] {
  const client = openSingle();
  const reply = client.ask('EVAL', `${take} ${rest}`, '0');
  return [reply?.kind, shownReply(client.ask('EXISTS', 'lock'))];
}

test.each([
  `redis.call(${missing})`,
  `return redis.pcall(${missing})`,
  `error(redis.pcall(${missing}))`,
  `error('no lease: ' .. redis.pcall(${missing}).err)`,
  `return redis.error_reply(redis.pcall(${missing}).err)`,
  `local _, failure = pcall(redis.call, ${missing}) error(failure)`,
  `local failure = redis.pcall(${missing}) redis.pcall('incr', 'lock') return failure`,
  "redis.call('json.set', 'doc', '$', '1')",
  "redis.call('memory', 'malloc-stats')",
  "redis.call('hscan', 'lock', 0, 'novalues')",
  "redis.call('zadd', 'z', 1, 'me') redis.call('zscan', 'z', 0, 'NOSCORES')",
  "redis.call('zrank', 'z', 'me', 'WITHSCORE')",
  "redis.call('zunionstore', 'to', 1, 'z', 'AGGREGATE', 'COUNT')",
  'coroutine.create(function() end)',
])('a script that ends on something that only Redis has is undone: %s', (rest) => {
  expect(outcomeOf(rest)).toEqual(['error', 0]);
});

const longValue = `string.rep('x', ${limits.valueBytesMax + 1})`;

test.each([
  `redis.call('set', 'other', ${longValue})`,
  `return redis.pcall('set', 'other', ${longValue})`,
  `redis.call('setrange', 'other', ${limits.valueBytesMax}, 'x')`,
  `redis.call('set', string.rep('k', ${limits.keyBytesMax + 1}), 1)`,
  `redis.call('sadd', 'set', string.rep('m', ${limits.keyBytesMax + 1}))`,
  `redis.call('hrandfield', 'lock', -${limits.elementCountMax + 1})`,
  "assert(loadstring('return ' .. string.rep('1+', 3000) .. '1'))",
  'local function dive(n) return n == 0 and 0 or 1 + dive(n - 1) end dive(1000)',
])('a script that ends on a limit that Redis lacks is undone: %s', (rest) => {
  expect(outcomeOf(rest)).toEqual(['error', 0]);
});

test('a script that ends on the limit of a collection or on max-ttl is undone', () => {
  const client = openSingle();
  client.node.cluster.ttlMsMax = 60_000;
  const elements = Array<string>(limits.elementCountMax / 10).fill('x');
  for (let count = 0; count < 10; count += 1) client.ask('RPUSH', 'log', ...elements);
  for (const rest of ["redis.call('rpush', 'log', 'me')", "redis.call('expire', 'lock', 61)"]) {
    expect(client.ask('EVAL', `${take} ${rest}`, '0').kind).toBe('error');
    expect(shownReply(client.ask('EXISTS', 'lock'))).toBe(0);
  }
});

test.each([
  [`redis.pcall('set', 'other', ${longValue}) return 1`, 'integer'],
  ["redis.call('incr', 'lock')", 'error'],
  ["redis.call('set', 'other', 1, 'px', 0)", 'error'],
  [`redis.pcall(${missing}) return redis.call('pexpire', 'lock', 1000)`, 'integer'],
  [`pcall(redis.call, ${missing}) return 1`, 'integer'],
  [`redis.pcall(${missing}) error('busy')`, 'error'],
  [`redis.pcall(${missing}) redis.call('misspelt')`, 'error'],
  ["redis.call('hscan', 'lock', 0, 'misspelt')", 'error'],
  ["redis.call('zrank', 'lock', 'withscore')", 'error'],
])('a script that continues, or would fail on Redis too, keeps its writes: %s', (rest, kind) => {
  expect(outcomeOf(rest)).toEqual([kind, 1]);
});

test('in a transaction, only the script is undone', () => {
  const client = openSingle();
  client.ask('MULTI');
  client.ask('SET', 'before', '1');
  client.ask('EVAL', `${take} redis.call('del', 'before') redis.call(${missing})`, '0');
  client.ask('SET', 'after', '1');
  client.ask('EXEC');
  const counts = ['before', 'lock', 'after'].map((key) => shownReply(client.ask('EXISTS', key)));
  expect(counts).toEqual([1, 0, 1]);
});
