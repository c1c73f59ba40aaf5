import { expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { recoveryWarning } from '../../../src/base/recovery-text.ts';
import { findRecoveryLeftMs } from '../../../src/node/status.ts';
import { plainReply } from '../../harness/small-client.ts';
import { SmallCluster } from '../../harness/small-cluster.ts';
import { type Args, enter, permit, REFUSED, recover, script } from './recovering-cluster.ts';

const periodIn = (reply: unknown) => Object(reply).recovery;
const keysIn = (reply: unknown) => periodIn(reply).locks.map(({ key }: { key: string }) => key);

test.each<[string, Args, ...Args[]]>([
  ['SET NX', 'SET k b NX PX 70000'],
  ['KLOCK', 'KLOCK k b 70000'],
  ['a script', script(enter, 'b', '70000')],
  ['joining readers', 'KLOCK k b 70000 SHARED', 'KLOCK k a 600000 SHARED'],
  ['joining a sorted set', script(permit, 'b', '70000'), script(permit, 'a', '600000')],
  ['repeating KLOCK', 'KLOCK k a 70000', 'KLOCK k a 600000'],
])('%s is listed as refused for exactly as long as it is', (_, args, ...restored) => {
  const { cluster, ask } = recover(...restored);
  expect([ask(args), ask(args)]).toEqual([REFUSED, REFUSED]);
  const period = periodIn(ask('KSTATS'));
  const leftMs = period['left-ms'];
  expect(period.locks).toMatchObject([{ db: 0, key: 'k', refusals: 2, 'left-ms': leftMs }]);
  expect(keysIn(ask('KHISTORY k DETAILS'))).toEqual(['k']);
  expect(keysIn(ask('KHISTORY other DETAILS'))).toEqual([]);
  cluster.run(leftMs - 200);
  expect([ask(args), keysIn(ask('KSTATS'))]).toEqual([REFUSED, ['k']]);
  cluster.run(250);
  expect(periodIn(ask('KSTATS'))).toMatchObject({ 'left-ms': 0, 'lock-count': 0, locks: [] });
  expect(ask(args)).not.toEqual(REFUSED);
});

test('the time left is that of the first minute, until a longer lock is refused', () => {
  const { cluster, ask } = recover();
  const left = (id: number) => findRecoveryLeftMs(cluster.node(id).partition(1));
  expect(ask('SET short b NX PX 100')).toEqual(REFUSED);
  const period = periodIn(ask('KSTATS'));
  expect(period['elapsed-ms'] + period['left-ms']).toBe(limits.recoveryMinuteMs);
  expect(left(2)).toBeCloseTo(period['left-ms'], -3);
  ask('KMLOCK 2 a b owner 600000');
  ask('SET a b NX PX 100');
  expect(periodIn(ask('KSTATS')).locks.map((lock: never) => lock['left-ms'] > 590_000)).toEqual([
    false,
    true,
    true,
  ]);
  expect([left(1), left(2)]).toEqual([undefined, expect.closeTo(600_000, -4)]);
});

test('the end of a period removes its report, and the next period starts without locks', () => {
  const { ask, begin } = recover();
  ask('SET k b NX PX 600000');
  ask('FENCEPOST END-RECOVERY');
  expect([ask('KSTATS'), ask('KHISTORY k DETAILS')].map(periodIn)).toEqual([undefined, undefined]);
  begin();
  expect(keysIn(ask('KSTATS'))).toEqual([]);
});

test('a new leader lists a lock again whose client is waiting', () => {
  const { cluster, ask, send } = recover();
  send('KLOCK k w 600000 WAIT 100000');
  expect(periodIn(ask('KSTATS')).locks).toMatchObject([{ key: 'k', waiters: 1 }]);
  cluster.kill(2);
  cluster.run(5_000);
  expect(periodIn(ask('KSTATS')).locks).toMatchObject([{ key: 'k', waiters: 1 }]);
});

test('a full table keeps a lock with a waiter, and the time left of those that it drops', () => {
  const { cluster, ask, send } = recover();
  send('KLOCK waited w 100000 WAIT 100000');
  ask('SET dropped b NX PX 900000');
  const client = cluster.node(2).open();
  for (let at = 0; at < 2 * limits.recoveryLockCountMax; at += 1) {
    client.run('SET', `k${at}`, 'b', 'NX', 'PX', '1000');
    cluster.settle();
  }
  const stats = ask('KSTATS');
  expect(keysIn(stats)).toHaveLength(limits.listedRecoveryLockCountMax);
  expect(keysIn(stats)).toContain('waited');
  expect(keysIn(ask('KHISTORY dropped DETAILS'))).toEqual([]);
  expect(periodIn(stats)['lock-count']).toBeLessThanOrEqual(limits.recoveryLockCountMax);
  expect(periodIn(stats)['left-ms']).toBeGreaterThan(800_000);
});

test('KSTATS lists the locks of all partitions, and does not add up their times', () => {
  const cluster = new SmallCluster({ partitionCount: 3 }).lead(2);
  for (const id of [1, 2, 3]) {
    const { policies, keyspace } = cluster.node(2).partition(id);
    policies.recovery.callFor(keyspace);
  }
  cluster.run(5_000);
  const client = cluster.node(1).open();
  for (let at = 0; at < 20; at += 1) client.say(`KLOCK k${at} b 100000`);
  const stats = client.run('KSTATS');
  cluster.settle();
  expect(periodIn(plainReply(stats))).toMatchObject({
    'elapsed-ms': expect.closeTo(5_000, -3),
    'left-ms': expect.closeTo(95_000, -4),
    'lock-count': 20,
    locks: { length: 20 },
  });
});

test('the warning says how long is left', () => {
  expect(recoveryWarning({ elapsedMs: 18_000, leftMs: 582_000 })).toMatch(
    /began 18s ago, after a restore .* for another 42s; .* allowed in 10m; for up to 24h, /,
  );
  expect(recoveryWarning({ elapsedMs: 3_600_000, leftMs: undefined })).toMatch(
    /old data; for up to 23h, it refuses a new lock /,
  );
});
