import { expect, test } from 'vitest';
import { FreezingCluster } from '../../harness/freezing-cluster.ts';
import { plainReply } from '../../harness/small-client.ts';

test('a single node that freezes before its first tick runs commands at once', () => {
  const cluster = new FreezingCluster({ nodeCount: 1 });
  cluster.freeze(1);
  cluster.run(6_000);
  cluster.resume(1, () => undefined);
  const answer = cluster.lead(1).node(1).open().say('SET k a');
  cluster.settle();
  expect(plainReply(answer)).toBe('OK');
});
