import { describe, expect, test } from 'vitest';
import { FreezingCluster } from '../harness/freezing-cluster.ts';
import { SmallCluster } from '../harness/small-cluster.ts';
import { stateOf, take, talk } from './wire.ts';

const wait = 'KLOCK a x 60000 WAIT 60000';

/** `me` holds `a` and `b`, and a client of node 2 has sent `line`. */
function startWaiting(line: string) {
  const cluster = new SmallCluster().lead(1);
  const holder = cluster.node(1).open();
  talk(holder, 'KLOCK a me 60000', 'KLOCK b me 60000');
  const waiter = cluster.node(2).open();
  talk(waiter, line);
  expect(stateOf(cluster, 'a')).toBe('me +1');
  return { cluster, holder, waiter };
}

describe.each([1, 3])('a release through node %i', (id) => {
  test.each([
    [wait, 'KUNLOCK a x'],
    [`${wait} SHARED`, 'KUNLOCK a x'],
    [`${wait} LIMIT 2`, 'KMUNLOCK 1 a x'],
    [`${wait} ASYNC 7`, 'KUNLOCK a x'],
    [`${wait} SESSION HEARTBEAT`, 'KUNLOCK a x'],
    ['KMLOCK 2 a b x 60000 WAIT 60000', 'KMUNLOCK 2 a b x'],
  ])('ends %s at a frozen node', (line, release) => {
    const { cluster, holder, waiter } = startWaiting(line);
    cluster.node(2).alive = false;
    expect(talk(cluster.node(id).open(), release)).toBe(':0');
    talk(holder, 'KMUNLOCK 2 a b me');
    expect(stateOf(cluster, 'a')).toBe('free');
    cluster.node(2).alive = true;
    waiter.close();
    cluster.run(5_000);
    expect(stateOf(cluster, 'a')).toBe('free');
  });

  test('gives the waiter nil', () => {
    const { cluster, waiter } = startWaiting(wait);
    talk(cluster.node(id).open(), 'KUNLOCK a x');
    expect(take(waiter)).toBe('$-1');
  });

  test.each(['KUNLOCK a y', 'KUNLOCK b x', 'SELECT 1, KUNLOCK a x'])('%s ends no wait', (lines) => {
    const { cluster } = startWaiting(wait);
    talk(cluster.node(id).open(), ...lines.split(', '));
    expect(stateOf(cluster, 'a')).toBe('me +1');
  });
});

test('a late release ends no wait, because its owner may be waiting for its next job', () => {
  const cluster = new FreezingCluster().lead(1);
  talk(cluster.node(1).open(), 'KLOCK a me 60000');
  const releaser = cluster.node(3).open();
  cluster.run(500);
  cluster.freeze(3);
  cluster.run(6_000);
  talk(cluster.node(2).open(), wait);
  cluster.resume(3, () => void releaser.say('KUNLOCK a x'));
  cluster.run(2_000);
  expect([take(releaser), stateOf(cluster, 'a')]).toEqual([':0', 'me +1']);
});
