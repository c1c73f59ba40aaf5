import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { FreezingCluster } from '../harness/freezing-cluster.ts';

function countReports(cluster: FreezingCluster, code: string): number {
  const lines = cluster.nodes.flatMap(({ log }) => log.lines);
  return lines.filter((line) => line.includes(code)).length;
}

test("a transaction's LATE is reported once", () => {
  const cluster = new FreezingCluster().lead(1).run(100);
  const client = cluster.node(2).open();
  cluster.freeze(2);
  cluster.run(5_000);
  cluster.node(1).open().say('SET k new');
  cluster.run(100);
  cluster.resume(2, () => client.transaction('SET k old'));
  cluster.run(1_500);
  expect([client.received.includes('-LATE'), countReports(cluster, 'LATE')]).toEqual([true, 1]);
});

test('the error of a transaction that finds no leader is reported once', () => {
  const cluster = new FreezingCluster().lead(1);
  cluster.isolate(2);
  cluster.run(2_000);
  cluster.node(2).open().transaction('SET k v');
  cluster.run(2 * limits.leaderWaitMs);
  expect(countReports(cluster, 'CLUSTERDOWN')).toBe(1);
});

test('INFO counts an EXEC at once, and its error when that arrives', () => {
  const cluster = new FreezingCluster({ keepsObserver: true }).lead(1);
  cluster.isolate(2);
  cluster.run(2_000);
  const info = (section: string) => JSON.stringify(cluster.node(2).open().ask('INFO', section));
  cluster.node(2).open().transaction('SET k v');
  cluster.run(100);
  expect(info('commandstats')).toContain('cmdstat_exec:calls=1,');
  cluster.run(2 * limits.leaderWaitMs);
  expect(info('errorstats')).toContain('errorstat_CLUSTERDOWN:count=1\\r');
});
