import { expect, test } from 'vitest';
import { UNLIMITED } from '../../src/commands/users/users.ts';
import { type Client, plainReply } from '../harness/small-client.ts';
import { SmallCluster } from '../harness/small-cluster.ts';

/** Runs a command and returns its reply once the cluster has settled. */
function ask(cluster: SmallCluster, client: Client, ...args: readonly string[]): unknown {
  const outcome = client.run(...args);
  cluster.settle();
  return plainReply(outcome);
}

test('the history of a lock survives a change of leader', () => {
  const cluster = new SmallCluster().lead(1);
  const [worker, operator] = [cluster.node(2).open('10.0.0.2'), cluster.node(3).open('10.0.0.3')];
  worker.session.account = { ...UNLIMITED, name: 'ann' };
  ask(cluster, worker, 'KLOCK', 'a', 'me', '60000');
  cluster.run(1_000);
  ask(cluster, worker, 'KEXTEND', 'a', 'me', '60000');
  ask(cluster, operator, 'KFORCE', 'a', 'worker is stuck');
  ask(cluster, worker, 'KLOCK', 'a', 'you', '60000');
  const before = ask(cluster, operator, 'KHISTORY', 'a');
  expect(before).toMatchObject([
    {
      event: 'granted',
      owner: 'me',
      'client-address': worker.session.peerAddress,
      'client-user': 'ann',
    },
    { event: 'extended', owner: 'me', count: 1 },
    {
      event: 'forced',
      owner: 'me',
      reason: 'worker is stuck',
      'forced-by-address': operator.session.peerAddress,
      'forced-by-user': 'default',
    },
    { event: 'granted', owner: 'you' },
  ]);
  cluster.kill(1);
  cluster.run(2_000);
  const after = ask(cluster, operator, 'KHISTORY', 'a') as Record<string, unknown>[];
  const withoutTime = (events: unknown): unknown[] =>
    (events as Record<string, unknown>[]).map(({ 'time-ms': _, ...event }) => event);
  // The history's clock has stopped during the election.
  const marked = withoutTime(before).map((event) => ({ ...Object(event), 'maybe-earlier': 1 }));
  expect(withoutTime(after)).toEqual(marked);
  expect(JSON.stringify(before)).not.toContain('maybe-earlier');
  cluster.run(20_000);
  ask(cluster, worker, 'KUNLOCK', 'a', 'you');
  const later = ask(cluster, operator, 'KHISTORY', 'a') as object[];
  expect(later.map((event) => 'maybe-earlier' in event)).toEqual([true, true, true, true, false]);
});

test('KWAITERS lists the waiting clients in order, and how long they have been waiting', () => {
  const cluster = new SmallCluster().lead(1);
  const operator = cluster.node(3).open();
  ask(cluster, operator, 'KLOCK', 'a', 'me', '60000');
  const [two, three] = [cluster.node(2).open('10.0.0.2'), cluster.node(3).open('10.0.0.3')];
  ask(cluster, two, 'KLOCK', 'a', 'two', '60000', 'WAIT', '60000');
  cluster.run(500);
  ask(cluster, three, 'KLOCK', 'a', 'three', '60000', 'SHARED', 'WAIT', '60000');
  ask(cluster, cluster.node(1).open(), 'BLPOP', 'list', '0');
  const waiting = (ms: number): object[] => [
    {
      owner: 'two',
      mode: 'exclusive',
      'waiting-ms': ms,
      'client-name': '',
      'client-address': two.session.peerAddress,
      'client-user': 'default',
    },
    {
      owner: 'three',
      mode: 'shared',
      'waiting-ms': ms - 500,
      'client-name': '',
      'client-address': three.session.peerAddress,
      'client-user': 'default',
    },
  ];
  expect(ask(cluster, operator, 'KWAITERS', 'a')).toEqual(waiting(500));
  expect(ask(cluster, operator, 'KWAITERS', 'a', 'COUNT', '1')).toEqual(waiting(500).slice(0, 1));
  expect(ask(cluster, operator, 'KWAITERS', 'b')).toEqual([]);
  expect(ask(cluster, operator, 'KWAITERS', 'list')).toMatchObject([{ owner: null, mode: null }]);
  expect(ask(cluster, operator, 'KGET', 'a')).toMatchObject({ waiters: 2 });
  ask(cluster, cluster.node(1).open(), 'KMLOCK', '2', 'b', 'a', 'four', '60000', 'WAIT', '900');
  expect(ask(cluster, operator, 'KWAITERS', 'b')).toMatchObject([{ owner: 'four' }]);
  cluster.run(1_000);

  cluster.kill(1);
  cluster.run(3_000);
  const after = ask(cluster, operator, 'KWAITERS', 'a') as { 'waiting-ms': number }[];
  expect(after).toMatchObject([{ owner: 'two' }, { owner: 'three' }]);
  // Log time pauses during an election.
  expect(after[0]?.['waiting-ms']).toBeGreaterThan(500);
});

test('KLOCKS lists the locks of all partitions', () => {
  const cluster = new SmallCluster({ partitionCount: 3 }).lead(1);
  const client = cluster.node(2).open();
  const keys = Array.from({ length: 30 }, (_, at) => `lock ${at}`);
  for (const key of keys) ask(cluster, client, 'KLOCK', key, 'me', '60000');
  const found: string[] = [];
  let cursor: string | undefined;
  do {
    const options = cursor === undefined ? [] : [cursor];
    const reply = ask(cluster, client, 'KLOCKS', ...options, 'MATCH', 'lock*', 'COUNT', '5');
    const [next, locks] = reply as [string, { key: string }[]];
    found.push(...locks.map(({ key }) => key));
    cursor = next;
  } while (cursor !== '0');
  expect(found.sort()).toEqual(keys.sort());
});

test('KLOCKS WAITING lists the locks that clients wait for, the longest queue first', () => {
  const cluster = new SmallCluster().lead(1);
  const client = cluster.node(2).open();
  for (const key of ['free', 'short', 'long', 'longest']) {
    ask(cluster, client, 'KLOCK', key, 'me', '60000');
  }
  for (const [at, key] of ['short', 'long', 'long', 'longest', 'longest', 'longest'].entries()) {
    ask(cluster, cluster.node(3).open(), 'KLOCK', key, `waiter ${at}`, '60000', 'WAIT', '60000');
  }
  ask(cluster, cluster.node(3).open(), 'BLPOP', 'list', '0');
  const list = (...options: readonly string[]): unknown => {
    const [, locks] = ask(cluster, client, 'KLOCKS', 'WAITING', ...options) as [string, unknown];
    return (locks as { key: string; waiters: number }[]).map(({ key, waiters }) => [key, waiters]);
  };
  const all = [
    ['longest', 3],
    ['long', 2],
    ['short', 1],
  ];
  expect(list()).toEqual(all);
  expect(list('COUNT', '2')).toEqual(all.slice(0, 2));
  expect(list('COUNT', '1', 'MATCH', 's*')).toEqual(all.slice(2));
  expect(list('NOEXPIRY')).toEqual([]);
});

test('KSTATS adds up the numbers of all partitions, and names the nodes that lag', () => {
  const cluster = new SmallCluster({ partitionCount: 3 }).lead(1);
  const client = cluster.node(2).open();
  for (let at = 0; at < 30; at += 1) ask(cluster, client, 'KLOCK', `lock ${at}`, 'me', '60000');
  const terms = expect.any(Number);
  const stats = { held: 30, waiters: 0, 'longest-wait-ms': 0, grants: 30, terms };
  expect(ask(cluster, client, 'KSTATS')).toEqual({ ...stats, counters: 0, 'data-keys': 0 });
  cluster.kill(3);
  for (let at = 0; at < 30; at += 1) ask(cluster, client, 'KUNLOCK', `lock ${at}`, 'me');
  cluster.run(2_000);
  const { held, 'lag-node3': lag } = ask(cluster, client, 'KSTATS') as Record<string, number>;
  expect(held).toBe(0);
  expect(lag).toBeGreaterThanOrEqual(30);
});
