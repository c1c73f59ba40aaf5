import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { FreezingCluster } from '../harness/freezing-cluster.ts';
import { type Client, shownReply } from '../harness/small-client.ts';
import { SmallCluster } from '../harness/small-cluster.ts';

/** Sends the commands while the client doesn't read, so that the node has them but runs none. */
function sendUnread(client: Client, ...lines: readonly string[]): Client {
  client.stopReading().node.cluster.settle();
  for (const line of lines) client.say(line);
  return client;
}

describe.each([
  ['on the leader', 1],
  ['through a follower', 2],
])('after its socket is lost, a connection %s', (_, nodeId) => {
  function start() {
    const cluster = new SmallCluster().lead(1);
    const ask = (line: string) =>
      shownReply(
        cluster
          .node(3)
          .open()
          .ask(...line.split(' ')),
      );
    return { cluster, ask, client: cluster.node(nodeId).open() };
  }

  test('runs all requests that it has read, writes nothing, and closes', () => {
    const { cluster, ask, client } = start();
    const count = 2 * limits.shareCountMax;
    sendUnread(client, ...Array<string>(count).fill('INCR n'), 'SCRIPT LOAD return(1)', 'INCR n');
    const { received } = client;
    client.close();
    cluster.settle();
    expect([ask('GET n'), client.received, client.isOpen]).toEqual([
      `${count + 1}`,
      received,
      false,
    ]);
  });

  test('runs a whole transaction, but not one that lacks its EXEC', () => {
    const { cluster, ask, client } = start();
    sendUnread(client, 'WATCH a', 'MULTI', 'SET a 1', 'EXEC', 'MULTI', 'SET b 1').close();
    cluster.settle();
    expect(ask('MGET a b')).toEqual(['1', null]);
  });

  test.each(['KLOCK lock x 60000 WAIT 60000', 'BLPOP list 0'])(
    'cancels %s, and the requests after it',
    (wait) => {
      const { cluster, ask, client } = start();
      ask('KLOCK lock me 60000');
      sendUnread(client, 'SET a 1', wait, 'SET b 1').close();
      cluster.settle();
      ask('KUNLOCK lock me');
      ask('RPUSH list element');
      expect([ask('MGET a b lock'), ask('LLEN list')]).toEqual([['1', null, null], 1]);
      expect(client.isOpen).toBe(false);
    },
  );

  test.each(['WAIT 60000', 'WAIT 60000 ASYNC 1', 'SESSION'])(
    'keeps a free lock with %s for its later requests, and then releases it',
    (options) => {
      const { cluster, ask, client } = start();
      const copy = "EVAL redis.call('set','seen',redis.call('get','lock')) 0";
      sendUnread(client, `KLOCK lock x 60000 ${options}`, 'SCRIPT LOAD return(1)', copy).close();
      cluster.settle();
      expect(ask('MGET seen lock')).toEqual(['x', null]);
    },
  );

  test('runs nothing more once the server disconnects it', () => {
    const { cluster, ask, client } = start();
    sendUnread(client, 'SET a 1').close();
    client.connection.close('closed by a command');
    cluster.settle();
    expect(ask('GET a')).toBe(null);
  });

  test('closes although no leader answers', () => {
    const { cluster, client } = start();
    cluster.isolate(nodeId);
    sendUnread(client, 'SET a 1').close();
    cluster.run(2 * limits.leaderWaitMs);
    expect(client.isOpen).toBe(false);
  });
});

test("a release that waited for its client to read doesn't end a newer lease", () => {
  const cluster = new FreezingCluster().lead(1);
  const other = cluster.node(1).open();
  for (const key of ['taken', 'kept']) other.ask('SET', key, 'old', 'NX');
  const client = sendUnread(cluster.node(2).open(), 'DEL taken', 'DEL kept');
  cluster.run(1_000);
  other.ask('DEL', 'taken');
  other.ask('SET', 'taken', 'new', 'NX');
  cluster.run(1_000);
  client.close();
  cluster.run(1_000);
  expect(shownReply(other.ask('MGET', 'taken', 'kept'))).toEqual(['new', null]);
});

describe('a single server whose client has lost its socket', () => {
  function start() {
    const cluster = new SmallCluster({ nodeCount: 1 }).lead(1);
    const ask = (...args: string[]) =>
      shownReply(
        cluster
          .node(1)
          .open()
          .ask(...args),
      );
    ask('SET', 'lock', 'a');
    return { cluster, ask, client: cluster.node(1).open() };
  }

  test.for([
    [100, null],
    [1_000, 'a'],
  ] as const)('and has read nothing for %i ms, leaves its lock as %s', ([ms, holder]) => {
    const { cluster, ask, client } = start();
    sendUnread(client, 'DEL lock');
    cluster.run(ms);
    client.close();
    cluster.settle();
    expect([ask('GET', 'lock'), client.isOpen]).toEqual([holder, false]);
  });

  test('runs a release that has only just arrived behind old replies', () => {
    const { cluster, ask, client } = start();
    sendUnread(client);
    cluster.run(1_000);
    client.say('DEL lock');
    client.close();
    cluster.settle();
    expect(ask('GET', 'lock')).toBe(null);
  });

  test('forgets a delay once the requests have caught up', () => {
    const { cluster, ask, client } = start();
    sendUnread(client, 'PING');
    cluster.run(1_000);
    client.read();
    cluster.settle();
    client.say('DEL lock');
    client.close();
    cluster.settle();
    expect(ask('GET', 'lock')).toBe(null);
  });

  test('keeps only as many such connections as its limit allows', () => {
    const { cluster, ask } = start();
    const { services } = cluster.node(1);
    Object.assign(services, { limits: { ...services.limits, lostCountMax: 2 } });
    for (const count of ['2', '4']) {
      const clients = [1, 2, 3].map(() => sendUnread(cluster.node(1).open(), 'INCR n'));
      for (const client of clients) client.close();
      cluster.settle();
      expect([ask('GET', 'n'), services.registry.lostCount]).toEqual([count, 0]);
    }
  });
});
