import { describe, expect, test } from 'vitest';
import { ifOwner, owner, start } from './voting-cluster.ts';

const script = (text: string) => ['EVAL', text, '1', 'k', owner];
const acquisition = ['SET', 'k', owner, 'NX', 'PX', '600000'];
const releasing = script(ifOwner("return redis.call('del', KEYS[1])"));
const shortening = script(ifOwner("return redis.call('pexpire', KEYS[1], 600)"));

function startDelaying(nodeCount = 3) {
  const locks = start(nodeCount);
  const { cluster, through } = locks;
  cluster.run(100);
  const abandon = (id: number, ...requests: string[][]) => {
    const client = cluster.node(id).open();
    for (const args of requests) client.run(...args);
    client.connection.endInput();
  };
  const pause = (id: number) => {
    cluster.run(100).freeze(id);
    cluster.run(500);
  };
  /** The paused node now reads a closed connection. */
  const resume = (id: number, ...requests: string[][]) => {
    cluster.resume(id, () => abandon(id, ...requests));
    cluster.run(1_000);
  };
  const acquire = (ids: number[]) => through(ids, ...acquisition);
  return { ...locks, abandon, pause, resume, acquire };
}

describe.each([
  ['a release', releasing],
  ['a shorter time to live', shortening],
])('%s that a paused node has kept', (_, request) => {
  test.each([1, 2, 3])('leaves the next attempt its lock, until a release through %i', (id) => {
    const { acquire, pause, resume, extend, release, holder } = startDelaying();
    pause(3);
    acquire([1]);
    resume(3, acquisition, request, acquisition, request);
    expect(holder()).toBe(owner);
    expect([extend([id]), release([id]), holder()]).toEqual([[1], [1], null]);
  });

  test.each([false, true])('does so after a lost grant (released again: %s)', (isResent) => {
    const { acquire, pause, resume, release, holder } = startDelaying();
    acquire([3]);
    pause(3);
    acquire([1]);
    if (isResent) expect([release([1]), acquire([1])]).toEqual([[1], ['OK']]);
    resume(3, request);
    expect([holder(), release([1]), holder()]).toEqual([owner, [1], null]);
  });

  test('does so if the next attempt asks for less time than the lease has', () => {
    const { ask, acquire, pause, resume, holder } = startDelaying();
    acquire([3]);
    pause(3);
    expect(ask(1, 'SET', 'k', owner, 'NX', 'PX', '10000')).toBe('OK');
    resume(3, request);
    expect(holder()).toBe(owner);
  });

  test('does so at the end of a long pipeline', () => {
    const { acquire, pause, resume, holder } = startDelaying();
    pause(3);
    acquire([1]);
    resume(3, ...Array.from({ length: 1_500 }, () => ['GET', 'other']), request);
    expect(holder()).toBe(owner);
  });

  test.each([
    [1, 2],
    [2, 1],
  ])('is not confirmed by an earlier attempt through node %i', (earlier, later) => {
    const { ask, acquire, pause, resume } = startDelaying();
    pause(3);
    ask(earlier, 'SET', 'k', owner, 'NX', 'PX', '10000');
    acquire([later]);
    resume(3, request);
    expect(ask(1, 'PTTL', 'k')).toBeGreaterThan(590_000);
  });

  test('applies if the owner has used no other node', () => {
    const { acquire, pause, resume, holder } = startDelaying();
    acquire([3]);
    pause(3);
    resume(3, request);
    expect(holder()).toBe(null);
  });

  test('completes the majority of a list', () => {
    const { acquire, ask, pause, resume, holder } = startDelaying();
    acquire([1, 2, 3]);
    ask(1, ...request);
    expect(holder()).toBe(owner);
    pause(3);
    resume(3, request);
    expect(holder()).toBe(null);
  });
});

describe.each([
  ['a string', acquisition, releasing],
  ['a member', script("return redis.call('zadd', KEYS[1], 1, ARGV[1])"), ['ZREM', 'k', owner]],
])('an abandoned release of %s through another node', (_, acquiring, request) => {
  test('is dropped if the lease began during the pause', () => {
    const { ask, pause, resume } = startDelaying();
    pause(3);
    ask(1, ...acquiring);
    resume(3, request);
    expect(ask(1, 'EXISTS', 'k')).toBe(1);
    expect([ask(1, ...request), ask(1, 'EXISTS', 'k')]).toEqual([1, 0]);
  });

  test('applies if the lease is older than the pause', () => {
    const { ask, pause, resume } = startDelaying();
    ask(1, ...acquiring);
    pause(3);
    resume(3, request);
    expect(ask(1, 'EXISTS', 'k')).toBe(0);
  });

  test.each([1, 3])('applies if it has waited for a failover on node %i', (id) => {
    const { cluster, ask, abandon } = startDelaying();
    ask(2, ...acquiring);
    cluster.run(500);
    cluster.kill(2);
    abandon(id, request);
    cluster.run(5_000);
    expect(ask(1, 'EXISTS', 'k')).toBe(0);
  });
});

test('an abandoned script that accepts its own owner adds no vote', () => {
  const { acquire, pause, resume, release, holder } = startDelaying();
  acquire([1]);
  pause(3);
  resume(3, script("return redis.call('set', KEYS[1], ARGV[1], 'PX', 600000)"));
  expect([release([2]), holder()]).toEqual([[1], null]);
});

test("a list's outvoted release doesn't overtake the one that a paused node has kept", () => {
  const { cluster, acquire, pause, resume, release, holder } = startDelaying();
  for (const id of [2, 3, 1]) {
    acquire([id]);
    cluster.run(100);
  }
  pause(3);
  expect([release([1]), holder()]).toEqual([[1], owner]);
  cluster.run(7_000);
  resume(3, releasing);
  expect(holder()).toBe(null);
});

test("a late DEL leaves the lease that a waiter has got after a list's outvoted release", () => {
  const { cluster, ask, pause, resume, release, holder } = startDelaying(5);
  for (const id of [1, 2, 5, 4]) {
    ask(id, 'SET', 'k', owner, 'NX', 'PX', '3000');
    cluster.run(50);
  }
  pause(3);
  ask(1, 'KLOCK', 'k', 'waiter', '60000', 'WAIT', '20000');
  release([4]);
  cluster.run(4_000);
  resume(3, ['DEL', 'k']);
  expect(holder()).toBe('waiter');
});

test.each([3, 5])('a list of %i that gives up during a failover leaves no lock', (nodeCount) => {
  const { cluster, acquire, abandon, holder } = startDelaying(nodeCount);
  acquire([2]);
  cluster.kill(2);
  for (const id of cluster.ids) if (id !== 2) abandon(id, acquisition, releasing);
  cluster.run(5_000);
  expect(holder()).toBe(null);
});
