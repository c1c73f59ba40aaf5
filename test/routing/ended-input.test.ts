import { expect, test } from 'vitest';
import { SmallCluster } from '../harness/small-cluster.ts';

test('no request follows a wait if a tick ends it in the turn of a half-close', () => {
  const cluster = new SmallCluster({ nodeCount: 1 }).lead(1);
  const node = cluster.node(1);
  const client = node.open();
  client.say('BLPOP list 0');
  client.say('SET after x');
  cluster.run(100);
  cluster.beforeTick = () => client.connection.endInput();
  cluster.run(500);
  expect(client.received).toBe('');
  expect(node.open().ask('EXISTS', 'after')).toEqual({ kind: 'integer', value: 0 });
});
