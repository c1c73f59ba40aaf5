import { expect, test } from 'vitest';
import { plainReply } from '../../harness/small-client.ts';
import { SmallCluster } from '../../harness/small-cluster.ts';
import { LATE, setNx, start } from './delays.ts';

/* See `patienceMs`. */

test.each([
  { turnMs: 0, client: 'a pool', reply: 1 },
  { turnMs: 110, client: 'one connection', reply: 1 },
  { turnMs: 110, client: 'a pool', reply: 1 },
  { turnMs: 700, client: 'a pool', reply: 1 },
  { turnMs: 1_000, client: 'a pool', reply: 1 },
  { turnMs: 110, client: 'a pool that hangs up', reply: LATE },
])('a node grants a lock to $client in a turn of $turnMs ms, and freezes', (row) => {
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
  const releasing = row.client === 'one connection' ? first : second;
  const released = cluster.resume(2, () => {
    const answer = releasing.run('DEL', 'k');
    if (row.client === 'a pool that hangs up') releasing.connection.endInput();
    return answer;
  });
  cluster.run(1_500);
  expect(plainReply(released)).toEqual(row.reply);
});
