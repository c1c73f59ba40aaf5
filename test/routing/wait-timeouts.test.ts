import { describe, expect, test } from 'vitest';
import { SmallCluster } from '../harness/small-cluster.ts';
import { talk } from './wire.ts';

/** Returns the sum of `fencepost_lock_wait_timeouts_total` over all nodes. */
function timeoutsOf({ nodes }: SmallCluster): number {
  const counts = nodes.map((node) => node.partition(1).keyspace.history.counts.timeoutCount);
  return counts.reduce((sum, count) => sum + count, 0);
}

describe.each([
  ['on the leader', 1],
  ['through a follower', 2],
])('a wait with ASYNC %s', (_, nodeId) => {
  function startWaiting(lock: string, waitMs: number, mode = '') {
    const cluster = new SmallCluster().lead(1);
    const holder = cluster.node(1).open();
    talk(holder, `KLOCK a me 600000${mode}`);
    const client = cluster.node(nodeId).open();
    expect(talk(client, `${lock} 1000${mode} WAIT ${waitMs} ASYNC 7`)).toBe('+QUEUED');
    return { cluster, holder, client };
  }

  test.each([
    ['KLOCK a x', 'KUNLOCK a x', ''],
    ['KLOCK a x', 'KUNLOCK a x', ' LIMIT 1'],
    ['KMLOCK 2 a b x', 'KMUNLOCK 2 a b x', ''],
  ])('counts as one timeout if %s gets %s%s around its deadline', (lock, unlock, mode) => {
    for (const afterMs of [1_900, 2_000, 2_050, 2_100, 3_000]) {
      const { cluster, client } = startWaiting(lock, 2_000, mode);
      cluster.run(afterMs);
      talk(client, unlock, unlock);
      expect(timeoutsOf(cluster.run(1_000)), `after ${afterMs} ms`).toBe(1);
    }
  });

  test('counts once if it is cancelled while the leader is being asked to end it', () => {
    const { cluster, client } = startWaiting('KLOCK a x', 2_000);
    cluster.run(2_000);
    cluster.node(nodeId).tick();
    talk(client, 'KUNLOCK a x');
    expect(timeoutsOf(cluster.run(1_000))).toBe(1);
  });

  test.each([
    [100, 200],
    [1_500, 2_000],
    [19_000, 20_000],
  ])('is no timeout if it is cancelled after %i of %i ms', (afterMs, waitMs) => {
    const { cluster, client } = startWaiting('KLOCK a x', waitMs);
    cluster.run(afterMs);
    talk(client, 'KUNLOCK a x');
    expect(timeoutsOf(cluster.run(2_000))).toBe(0);
  });

  test('is no timeout if it gets the lock, and releases it at its deadline', () => {
    const { cluster, holder, client } = startWaiting('KLOCK a x', 2_000);
    cluster.run(1_950);
    talk(holder, 'KUNLOCK a me');
    expect(talk(client, 'KPOLL', 'KUNLOCK a x')).toBe('*1 *2 :7 :2 :1');
    expect(timeoutsOf(cluster.run(1_000))).toBe(0);
  });
});
