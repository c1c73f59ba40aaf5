import { expect, test, vi } from 'vitest';
import { Attempt } from '../../src/commands/attempt.ts';
import { SmallCluster } from '../harness/small-cluster.ts';

const slowScript = `
  for i = 1, 10 do redis.call('get', 'k') end
  redis.call('get', 'missing')
  redis.call('klock', 'k', 'rival', 1000)
  for i = 1, 200000 do end`;

const script = ['EVAL', slowScript, '0'];

test.each([
  ['a script', [script]],
  ['a transaction', [['MULTI'], script, ['EXEC']]],
])('the reads and refusals of %s count once, although it outlasts its trial', (_, requests) => {
  const cluster = new SmallCluster().lead(1);
  const client = cluster.node(1).open();
  client.ask('SET', 'k', 'owner');
  const discard = vi.spyOn(Attempt.prototype, 'discard');
  for (const args of requests) client.ask(...args);
  const discardCount = discard.mock.calls.length;
  discard.mockRestore();
  const { counts, history } = cluster.node(1).partition(1).keyspace;
  expect({ ...counts, ...history.counts, discardCount }).toMatchObject({
    hitCount: 10,
    missCount: 1,
    refusalCount: 1,
    discardCount: 1,
  });
});
