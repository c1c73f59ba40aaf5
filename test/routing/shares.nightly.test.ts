import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { type Client, plainReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';

const places = [
  ['the leader', 1],
  ['a follower', 2],
] as const;

function times<Item>(count: number, make: (at: number) => Item): Item[] {
  return Array.from({ length: count }, (_, at) => make(at));
}

/** A script that needs more than a trial. It appends its argument to `log`. */
const slowScript = "for i = 1, 200000 do end return redis.call('APPEND', 'log', ARGV[1])";

function runSlow(client: Client, mark: string) {
  return client.run('EVAL', slowScript, '0', mark);
}

function logOf(cluster: SmallCluster): string | undefined {
  return cluster.node(1).partition(1).keyspace.peek(0, 'log')?.value;
}

describe.each(places)('on %s', (_, nodeId) => {
  const start = () => {
    const cluster = new SmallCluster().lead(1);
    return { cluster, node: cluster.node(nodeId), client: cluster.node(nodeId).open() };
  };

  test('a client that ends its input gets its element, its lock and its earlier replies', () => {
    const { cluster, client } = start();
    for (const line of ['RPUSH q x', 'BLPOP q 5', 'KLOCK a me 1000 WAIT 5000']) client.say(line);
    client.connection.endInput();
    cluster.settle();
    expect(client.received).toBe(':1\r\n*2\r\n$1\r\nq\r\n$1\r\nx\r\n:2\r\n');
    expect(client.isOpen).toBe(false);
  });

  test.each(['BLPOP q 0', 'KLOCK a me 1000 WAIT 5000'])(
    'a client that ends its input leaves the queue of %s, and runs nothing after it',
    (wait) => {
      const { cluster, client } = start();
      for (const line of ['KLOCK a other 9000', wait, 'KLOCK b me 1000 WAIT 1', 'SET k v']) {
        client.say(line);
      }
      client.connection.endInput();
      cluster.run(2 * tickMs);
      expect([client.received, client.isOpen]).toEqual([':1\r\n', false]);
      expect(cluster.node(1).router.waiting.count).toBe(0);
      expect(cluster.node(1).partition(1).keyspace.size(0)).toBe(1);
    },
  );

  test('free locks with WAIT are acquired without waiting for each commit', () => {
    const { cluster, client } = start();
    const answers = times(200, (at) => client.say(`KLOCK k${at} me 1000 WAIT 1000`));
    while (cluster.deliver(2, 1));
    expect(cluster.node(1).partition(1).keyspace.size(0)).toBe(200);
    cluster.settle();
    expect(answers.map(plainReply)).toEqual(times(200, (at) => at + 1));
  });

  test('no command passes one that is parked', () => {
    const { cluster, node, client } = start();
    const lines = ['BLPOP q 0', 'KLOCK a me 1000 WAIT 100', 'BLPOP q 0', 'GET a'];
    const answers = lines.map((line) => client.say(line));
    cluster.run(2 * limits.leaderWaitMs);
    expect(cluster.node(1).partition(1).keyspace.size(0)).toBe(0);
    node.open().say('RPUSH q x y');
    cluster.settle();
    expect(answers.map(plainReply)).toEqual([['q', 'x'], 3, ['q', 'y'], 'me']);
  });

  test('large values are removed only as fast as the client reads them', () => {
    const { cluster, node, client } = start();
    const value = 'v'.repeat(limits.shareBytesMax / 4);
    for (let at = 0; at < 40; at += 1) cluster.node(1).open().ask('SET', `k${at}`, value);
    client.stopReading();
    cluster.settle();
    client.read();
    const answers = times(40, (at) => client.say(`GETDEL k${at}`));
    cluster.run(2 * limits.leaderWaitMs);
    expect(cluster.node(1).partition(1).keyspace.size(0)).toBeGreaterThanOrEqual(30);
    expect(node.open().ask('SET', 'other', 'v')).toMatchObject({ text: 'OK' });
    for (let round = 0; round < 80; round += 1) {
      client.read();
      cluster.settle();
    }
    expect(answers.every((answer) => plainReply(answer) === value)).toBe(true);
  });

  test('a short wait behind unread replies gets its element', () => {
    const { cluster, node, client } = start();
    node.open().ask('SET', 'k', 'v'.repeat(limits.valueBytesMax));
    node.open().ask('RPUSH', 'q', 'x');
    client.stopReading();
    for (let at = 0; at < 5; at += 1) client.say('GET k');
    const answer = client.say('BLPOP q 0.1');
    cluster.run(2 * limits.leaderWaitMs);
    for (let round = 0; round < 10; round += 1) {
      client.read();
      cluster.settle();
    }
    expect(plainReply(answer)).toEqual(['q', 'x']);
  });

  test('a slow script runs once and in order, after the commands of other connections', () => {
    const { cluster, node, client } = start();
    const answers = [client.say('APPEND log a'), runSlow(client, 'b'), client.say('APPEND log c')];
    node.open().say('APPEND log X');
    const packets = cluster.link(2, 1).packets.splice(0);
    for (const packet of packets) {
      if (packet.kind === 'request') cluster.node(1).router.receiveRequest(2, packet.body);
    }
    cluster.settle();
    expect([logOf(cluster), answers.map(plainReply)]).toEqual(['aXbc', [1, 3, 4]]);
  });

  test('slow scripts do not wait for the commits of each other', () => {
    const { cluster, node } = start();
    for (const mark of 'abc') runSlow(node.open(), mark);
    while (cluster.deliver(2, 1));
    cluster.node(1).endTurn();
    expect(logOf(cluster)).toBe('abc');
  });

  test('connections that pipeline divide the requests, and a single one is always admitted', () => {
    const { cluster, node } = start();
    const count = (4 * limits.sharedRequestCount) / limits.shareCountMax;
    const clients = times(count, () => node.open());
    const answers = times(limits.shareCountMax / 2, () =>
      clients.map((client) => client.say('GET k')),
    ).flat();
    const dispatched = answers.filter(({ request }) => request !== undefined);
    expect(dispatched).toHaveLength(limits.sharedRequestCount);
    expect(node.open().say('SET lock me').request?.wasTried).toBe(true);
    cluster.settle();
    expect(answers.every((answer) => plainReply(answer) === null)).toBe(true);
  });
});

test('client addresses take turns with their slow requests', () => {
  const cluster = new SmallCluster().lead(1);
  for (const mark of 'abc') runSlow(cluster.node(1).open('10.0.0.1'), mark);
  runSlow(cluster.node(1).open('10.0.0.2'), 'X');
  cluster.settle();
  expect(logOf(cluster)).toBe('aXbc');
});

test('a slow request runs if its client has closed the connection, but not if the node has', () => {
  const cluster = new SmallCluster().lead(1);
  const [left, killed] = [cluster.node(1).open(), cluster.node(1).open()];
  runSlow(left, 'a');
  runSlow(killed, 'b');
  left.close();
  killed.connection.close('closed by a command');
  cluster.settle();
  expect(logOf(cluster)).toBe('a');
});

test('large requests wait for room on the link, and small ones pass them', () => {
  const cluster = new SmallCluster().lead(1);
  const value = 'v'.repeat(limits.valueBytesMax);
  const answers = times(10, (at) => cluster.node(2).open().run('SET', `k${at}`, value));
  answers.push(cluster.node(2).open().say('SET lock me'));
  const sent = answers.flatMap(({ request }, at) => (request?.state === 'sent' ? [at] : []));
  expect(sent).toEqual([0, 1, 2, 3, 10]);
  cluster.settle();
  expect(new Set(answers.map(plainReply))).toEqual(new Set(['OK']));
});

test('a closing connection stays while it waits for replies or reads them, and no longer', () => {
  const cluster = new SmallCluster().lead(1);
  const node = cluster.node(2);
  node.open().ask('SET', 'k', 'v'.repeat(limits.valueBytesMax));
  const client = node.open();
  for (let at = 0; at < 9; at += 1) client.say('GET k');
  client.say('QUIT');
  const isOpenAfter = (ms: number): boolean => {
    node.wallMs += ms;
    node.services.registry.sweep(node.wallMs, 0);
    return client.isOpen;
  };
  expect(isOpenAfter(60_000)).toBe(true);
  client.stopReading();
  for (const ms of [9_000, 9_000, 9_000, 11_000]) {
    client.read();
    cluster.settle();
    expect(isOpenAfter(ms)).toBe(ms < 10_000);
  }
});

test('returned requests hold expiry back, unless their client has stopped reading', () => {
  const cluster = new SmallCluster().lead(1);
  const node = cluster.node(2);
  node.open().ask('SET', 'k', 'v'.repeat(limits.valueBytesMax));
  const client = node.open();
  for (let at = 0; at < 9; at += 1) client.say('GET k');
  while (cluster.deliver(2, 1));
  while (cluster.deliver(1, 2));
  expect(node.router.oldestQueuedMicros).toBeDefined();
  client.stopReading();
  cluster.settle();
  expect(node.router.oldestQueuedMicros).toBeUndefined();
});

test('commands without replies all run, although their clients have ended their input', () => {
  const cluster = new SmallCluster().lead(1);
  const value = 'v'.repeat(limits.valueBytesMax / 2);
  const clients = times(20, () => cluster.node(2).open());
  for (const client of clients) {
    for (const line of ['CLIENT REPLY OFF', `SET k ${value}`, 'APPEND log x']) client.say(line);
    client.connection.endInput();
  }
  cluster.settle();
  expect([logOf(cluster), clients.some(({ isOpen }) => isOpen)]).toEqual(['x'.repeat(20), false]);
});

test('a command whose reply has no room on the link is rolled back until it has', () => {
  const cluster = new SmallCluster().lead(1);
  const value = 'v'.repeat(limits.valueBytesMax);
  for (let at = 0; at < 10; at += 1) cluster.node(1).open().ask('SET', `k${at}`, value);
  cluster.replyBytesMax = limits.smallReplyBytes;
  const answers = times(10, (at) => cluster.node(2).open().say(`GETDEL k${at}`));
  cluster.run(2 * limits.leaderWaitMs);
  expect(cluster.node(1).partition(1).keyspace.size(0)).toBe(6);
  expect(cluster.node(2).open().ask('SET', 'lock', 'me')).toMatchObject({ text: 'OK' });
  cluster.replyBytesMax = Number.POSITIVE_INFINITY;
  cluster.settle();
  expect(answers.every((answer) => plainReply(answer) === value)).toBe(true);
});

test('a busy leader forgets the requests of a killed connection after their deadline', () => {
  const cluster = new SmallCluster().lead(1);
  const value = 'v'.repeat(limits.valueBytesMax);
  for (let at = 0; at < 6; at += 1) cluster.node(1).open().ask('SET', `k${at}`, value);
  cluster.replyBytesMax = limits.smallReplyBytes;
  const clients = times(6, () => cluster.node(2).open());
  for (const [at, client] of clients.entries()) client.say(`GETDEL k${at}`);
  cluster.settle();
  for (const { connection } of clients) connection.close('closed by a command');
  cluster.run(limits.leaderWaitMs + 4 * tickMs);
  cluster.replyBytesMax = Number.POSITIVE_INFINITY;
  cluster.settle();
  expect(cluster.node(1).partition(1).keyspace.size(0)).toBe(2);
});

describe('a request that the leader has queued', () => {
  /** The leader has run the trial of a slow script, and no turn has ended since. */
  function queued() {
    const cluster = new SmallCluster().lead(1);
    cluster.node(2).open().ask('SCRIPT', 'LOAD', slowScript);
    cluster.run(2 * tickMs);
    const answer = runSlow(cluster.node(2).open(), 'a');
    const receive = (): void => {
      cluster.node(2).endTurn();
      for (const packet of cluster.link(2, 1).packets.splice(0)) {
        if (packet.kind === 'request') cluster.node(1).router.receiveRequest(2, packet.body);
      }
    };
    receive();
    return { cluster, answer, receive };
  }

  test('still runs after its link has broken', () => {
    const { cluster } = queued();
    cluster.cut(1, 2);
    cluster.node(1).endTurn();
    expect(logOf(cluster)).toBe('a');
  });

  test('does not run after a barrier, so that it runs once when it is sent again', () => {
    const { cluster, answer, receive } = queued();
    cluster.node(2).router.linkDown(1);
    receive();
    cluster.node(1).endTurn();
    expect(logOf(cluster)).toBeUndefined();
    cluster.run(4 * tickMs);
    expect([plainReply(answer), logOf(cluster)]).toEqual([1, 'a']);
  });
});
