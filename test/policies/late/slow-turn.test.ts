import { expect, test } from 'vitest';
import { plainReply } from '../../harness/small-client.ts';
import { SmallCluster } from '../../harness/small-cluster.ts';
import { LATE, setNx, start } from './delays.ts';

/* See docs/reference/rare-cases.md#an-overloaded-node-freezes. */

test.each([
  { turnMs: 0, isPooled: true, reply: 1 },
  { turnMs: 110, isPooled: false, reply: 1 },
  { turnMs: 110, isPooled: true, reply: LATE },
])('a node freezes after it grants a lock in a turn of $turnMs ms; pool: $isPooled', (row) => {
  const { cluster } = start();
  const node = cluster.node(2);
  const [first, second] = [node.open(), node.open()];
  cluster.run(100);
  const granted = first.run(...setNx.split(' '));
  node.commit();
  for (const id of [1, 3]) while (cluster.deliver(2, id));
  cluster.freeze(2);
  cluster.run(row.turnMs);
  // The node's last pass reads the followers' acknowledgements, and sends the reply.
  node.runPass(() => {
    for (const id of [1, 3]) while (SmallCluster.prototype.deliver.call(cluster, id, 2));
  });
  expect(plainReply(granted)).toBe('OK');
  cluster.run(4_500);
  const released = cluster.resume(2, () => (row.isPooled ? second : first).run('DEL', 'k'));
  cluster.run(1_500);
  expect(plainReply(released)).toEqual(row.reply);
});
