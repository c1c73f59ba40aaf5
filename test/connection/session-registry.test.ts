import { expect, test, vi } from 'vitest';
import { SmallCluster } from '../harness/small-cluster.ts';

/** Opens a connection for each line, and runs the periodic checks once. */
function connect(...lines: readonly string[]) {
  const cluster = new SmallCluster({ nodeCount: 1 }).lead(1);
  const node = cluster.node(1);
  const { registry, subscriptions } = node.services;
  const clients = lines.map((line) => {
    const client = node.open();
    client.say(line);
    return client;
  });
  const check = (idleMsMax = 1_000, bytesMax = Infinity): void => {
    cluster.settle();
    registry.sweep(node.wallMs, idleMsMax);
    registry.limitMemory(bytesMax, subscriptions);
  };
  check();
  return { cluster, registry, clients, check, sessions: [...registry.all()] };
}

test('the checks skip idle, subscribed and waiting connections', () => {
  const { sessions, clients, check } = connect('PING', 'SUBSCRIBE a', 'BLPOP q 0', 'PING');
  const spies = sessions.map(({ connection }) => vi.spyOn(connection, 'closing', 'get'));
  clients[3]?.say('PING');
  check();
  expect(spies.map(({ mock }) => mock.calls.length > 0)).toEqual([false, false, false, true]);
});

test('the memory of a skipped connection counts until it is freed', () => {
  const { registry, clients, check } = connect('SUBSCRIBE a', 'BLPOP q 0', 'PING');
  const before = registry.heldBytes;
  clients[2]?.say('RPUSH q job');
  check();
  expect(registry.heldBytes).toBeLessThan(before);
  check(0, 0);
  expect([registry.size, registry.heldBytes]).toEqual([2, 0]);
});

test('a skipped connection times out, also after older ones that stay open', () => {
  const { cluster, sessions, clients, check } = connect('SUBSCRIBE a', 'PING', 'PING');
  const closedAfter = (ms: number): readonly boolean[] => {
    cluster.node(1).wallMs += ms;
    check();
    return sessions.map(({ connection }) => connection.closing);
  };
  expect(closedAfter(600)).toEqual([false, false, false]);
  clients[1]?.say('PING');
  expect(closedAfter(600)).toEqual([false, false, true]);
  expect(closedAfter(600)).toEqual([false, true, true]);
});
