import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { decodeRequest } from '../../src/execution/forwarding-protocol.ts';
import { findReceipts } from '../../src/keyspace/effect.ts';
import { decodeReceipts } from '../../src/partition/receipts.ts';
import { type Client, plainReply, shownReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';

/* Node 1 leads, and the client is connected to node 2, unless a test says otherwise. */

const uncertain = expect.stringMatching(/^UNCERTAIN /);
const down = expect.stringMatching(/^CLUSTERDOWN /);

function start(): { cluster: SmallCluster; client: Client } {
  const cluster = new SmallCluster();
  return { cluster: cluster.lead(1), client: cluster.node(2).open() };
}

/** Has the leader run the requests and commit them with node 3. Node 2 hears nothing. */
function commitUnheard(cluster: SmallCluster): void {
  while (cluster.deliver(2, 1) || cluster.deliver(1, 3) || cluster.deliver(3, 1));
  cluster.link(1, 2).packets = [];
}

/** Has the leader run the requests. No other node hears of them. */
function runUnheard(cluster: SmallCluster): void {
  while (cluster.deliver(2, 1));
  for (const to of [2, 3]) cluster.link(1, to).packets = [];
}

function ask(cluster: SmallCluster, line: string): unknown {
  const outcome = cluster.node(3).open().say(line);
  cluster.run(2 * tickMs);
  return plainReply(outcome);
}

const faults: Record<string, (cluster: SmallCluster) => void> = {
  'the leader dies': (cluster) => cluster.kill(1),
  'the leader freezes': (cluster) => {
    cluster.node(1).alive = false;
  },
  'the links break without an election': (cluster) => {
    cluster.cut(1, 2);
    cluster.cut(2, 1);
    cluster.heal();
  },
};

const moments: Record<string, (cluster: SmallCluster) => void> = {
  'before they arrive': (cluster) => {
    cluster.link(2, 1).packets = [];
  },
  'after they have run': runUnheard,
  'after they are committed': commitUnheard,
};

describe.each(Object.entries(faults))('if %s', (_, fault) => {
  test.each(Object.entries(moments))('%s, commands run once and in order', (_, moment) => {
    const { cluster, client } = start();
    const script = "return redis.call('incr', KEYS[1])";
    client.run('SCRIPT', 'LOAD', script);
    client.say('SET taken other');
    cluster.run(4 * tickMs);
    const outcomes = [
      ...['GET k', 'SET k x', 'SET taken me NX', 'DEL taken', 'INCR n'].map((it) => client.say(it)),
      client.run('EVAL', script, '1', 'n'),
      client.transaction('INCR n', 'PING', 'GET k'),
      ...['KLOCK a me 60000', 'KUNLOCK a me', 'GET n'].map((line) => client.say(line)),
    ];
    moment(cluster);
    fault(cluster);
    cluster.run(2_000);
    const token = expect.any(Number);
    const replies = [null, 'OK', null, 1, 1, 2, [3, 'PONG', 'x'], token, 1, '3'];
    expect(outcomes.map(plainReply)).toEqual(replies);
    expect(ask(cluster, 'MGET n a taken')).toEqual(['3', null, null]);
  });

  test.each(Object.entries(moments))('%s, waiting moves and pops run once', (_, moment) => {
    const { cluster } = start();
    const lines = ['BLMPOP 0 2 s r LEFT COUNT 5', 'BRPOPLPUSH p r 0', 'BLMOVE q p LEFT LEFT 0'];
    const outcomes = lines.map((line) => cluster.node(2).open().say(line));
    cluster.settle();
    cluster.node(2).open().say('RPUSH q x y');
    cluster.node(2).endTurn();
    moment(cluster);
    fault(cluster);
    cluster.run(2_000);
    expect(outcomes.map(plainReply)).toEqual([['r', ['x']], 'x', 'x']);
    expect([ask(cluster, 'LRANGE q 0 -1'), ask(cluster, 'EXISTS p r')]).toEqual([['y'], 0]);
  });

  test('a waiting client gets the element that was removed for it, and no second one', () => {
    const { cluster, client } = start();
    const popped = client.say('BLPOP q 0');
    cluster.settle();
    cluster.node(1).open().say('RPUSH q x y');
    cluster.node(1).endTurn();
    commitUnheard(cluster);
    fault(cluster);
    cluster.run(2_000);
    expect(plainReply(popped)).toEqual(['q', 'x']);
    expect(ask(cluster, 'LRANGE q 0 -1')).toEqual(['y']);
  });

  test.each([
    ['runs if no watched key has changed', 'SET other x', [1]],
    ['is aborted if a watched key has changed', 'PEXPIRE k 60000', null],
    ['is aborted if a watched key was created and deleted', 'RENAME spare absent', null],
    ['is aborted after a flush', 'FLUSHDB', null],
  ])('EXEC %s', (_, change, reply) => {
    const { cluster, client } = start();
    client.say('MSET k me spare x');
    cluster.settle();
    client.watch('k', 'absent');
    cluster.settle();
    for (const line of [change, 'DEL absent']) ask(cluster, line);
    fault(cluster);
    const executed = client.transaction('DEL k');
    cluster.run(2_000);
    expect(plainReply(executed)).toEqual(reply);
  });

  test('a write with a large reply runs once, and says that its reply was lost', () => {
    const { cluster, client } = start();
    const large = 'v'.repeat(limits.receiptBytesMax);
    client.say(`MSET k ${large} other ${large}`);
    cluster.settle();
    const outcomes = ['GETSET k small', 'GET other'].map((line) => client.say(line));
    commitUnheard(cluster);
    fault(cluster);
    cluster.run(2_000);
    const lost = expect.stringMatching(/^ERR the command ran, but its reply was lost/);
    expect(outcomes.map(plainReply)).toEqual([lost, large]);
  });
});

test('the log has receipts only for writes, and for what precedes them on a connection', () => {
  const { cluster, client } = start();
  const countAfter = (send: () => void): number => {
    send();
    while (cluster.deliver(2, 1));
    cluster.node(1).endTurn();
    const entries = cluster
      .link(1, 3)
      .packets.flatMap((packet) =>
        'message' in packet && 'entries' in packet.message ? packet.message.entries : [],
      );
    cluster.settle();
    const blocks = entries.flatMap(({ payload }) => findReceipts(payload) ?? []);
    return blocks.flatMap(decodeReceipts).length;
  };
  expect(countAfter(() => client.say('GET k'))).toBe(0);
  expect(countAfter(() => client.say('INCR n'))).toBe(1);
  expect(countAfter(() => [cluster.node(2).open().say('GET k'), client.say('INCR n')])).toBe(1);
  expect(countAfter(() => ['GET k', 'INCR n', 'INCR n', 'GET k'].map((it) => client.say(it)))).toBe(
    3,
  );
  expect(countAfter(() => cluster.node(1).open().say('INCR n'))).toBe(0);
});

test('a former leader that is still reachable delivers a large reply', () => {
  const { cluster, client } = start();
  cluster.isReachable = true;
  const large = 'v'.repeat(limits.receiptBytesMax);
  client.say(`SET k ${large}`);
  cluster.settle();
  const outcome = client.say('GETSET k small');
  while (cluster.deliver(2, 1) || cluster.deliver(1, 3) || cluster.deliver(3, 1));
  const link = cluster.link(1, 2);
  const late = link.packets.filter(({ kind }) => kind === 'reply');
  link.packets = link.packets.filter(({ kind }) => kind !== 'reply');
  cluster.leadOne(3, 1).run(500);
  expect(plainReply(outcome)).toBe('waits');
  link.packets.push(...late);
  cluster.settle();
  expect(plainReply(outcome)).toBe(large);
});

test('an answer is discarded if an earlier command of its connection has to run again', () => {
  const { cluster, client } = start();
  cluster.node(1).open().say('SET k other');
  cluster.settle();
  const outcomes = ['SET k me NX', 'GET k'].map((line) => client.say(line));
  while (cluster.deliver(2, 1) || cluster.deliver(1, 3) || cluster.deliver(3, 1));
  const link = cluster.link(1, 2);
  link.packets.splice(
    link.packets.findIndex(({ kind }) => kind === 'reply'),
    1,
  );
  cluster.settle();
  expect(ask(cluster, 'DEL k')).toBe(1);
  cluster.kill(1);
  cluster.run(2_000);
  expect(outcomes.map(plainReply)).toEqual(['OK', 'me']);
});

test('a barrier ends a wait at the leader, so that it never takes a second element', () => {
  const { cluster, client } = start();
  const popped = client.say('BLPOP q 0');
  cluster.settle();
  // Only the client's node notices the break.
  cluster.cut(2, 1);
  cluster.heal();
  cluster.node(2).endTurn();
  while (cluster.deliver(2, 1) || cluster.deliver(1, 3) || cluster.deliver(3, 1));
  cluster.node(1).open().say('RPUSH q x y');
  cluster.node(1).endTurn();
  // The answer to a wait that is still queued would be lost.
  const link = cluster.link(1, 2);
  const packets = link.packets.splice(0);
  while (cluster.deliver(1, 3) || cluster.deliver(3, 1));
  link.packets = packets;
  cluster.run(1_000);
  expect(plainReply(popped)).toEqual(['q', 'x']);
  expect(ask(cluster, 'LRANGE q 0 -1')).toEqual(['y']);
});

test('a repeated EXEC does not rely on a later WATCH of its connection', () => {
  const { cluster, client } = start();
  client.watch('k');
  cluster.settle();
  ask(cluster, 'SET k changed');
  client.say('GET other');
  commitUnheard(cluster);
  const executed = client.transaction('SET k mine');
  client.watch('k');
  cluster.node(2).router.linkDown(1);
  cluster.run(1_500);
  expect([plainReply(executed), ask(cluster, 'GET k')]).toEqual([null, 'changed']);
});

test('a doubt ends even if the answer to each barrier arrives after the next one is sent', () => {
  const { cluster, client } = start();
  client.say('BLPOP q 0');
  cluster.settle();
  cluster.node(2).router.linkDown(1);
  const link = cluster.link(1, 2);
  const late: typeof link.packets = [];
  const send = cluster.send.bind(cluster);
  cluster.send = (from, to, packet) =>
    packet.kind === 'reply' ? late.push(packet) > 0 : send(from, to, packet);
  cluster.run(limits.barrierMs + 2 * tickMs);
  expect(late).toHaveLength(2);
  cluster.send = send;
  link.packets.push(...late.slice(0, 1));
  const outcome = cluster.node(2).open().say('INCR n');
  cluster.settle();
  expect(plainReply(outcome)).toBe(1);
});

describe("a deposed leader's own clients", () => {
  test('keep their order if a surviving reply causes another request', () => {
    const { cluster } = start();
    cluster.node(1).open().say('KLOCK k me 3000 SESSION');
    cluster.node(1).endTurn();
    while (cluster.deliver(1, 3));
    cluster.isolate(1);
    const client = cluster.node(1).open();
    const first = client.say('SET x first');
    cluster.run(2_000);
    const second = client.say('SET x second');
    cluster.heal();
    cluster.run(1_500);
    expect([first, second].map(plainReply)).toEqual(['OK', 'OK']);
    expect(ask(cluster, 'GET x')).toBe('second');
  });

  test.each([
    ['survives', [1]],
    ['is lost', []],
  ])('get their replies if the entry %s', (_, receivers) => {
    const { cluster } = start();
    const client = cluster.node(1).open();
    const outcomes = ['GET n', 'INCR n', 'GET n'].map((line) => {
      const outcome = client.say(line);
      cluster.node(1).endTurn();
      return outcome;
    });
    outcomes.push(client.transaction('INCR n', 'PING'));
    cluster.node(1).endTurn();
    if (receivers.length > 0) while (cluster.deliver(1, 3));
    cluster.isolate(1);
    cluster.run(1_500);
    outcomes.push(client.say('INCR n'));
    cluster.heal();
    cluster.run(1_500);
    expect(outcomes.map(plainReply)).toEqual([null, 1, '1', [2, 'PONG'], 3]);
  });
});

test('after a snapshot, writes are uncertain, and no read runs again after one of them', () => {
  const { cluster, client } = start();
  const outcomes = ['GET k', 'SET k x', 'GET k'].map((line) => client.say(line));
  runUnheard(cluster);
  const partition = cluster.node(2).partition(1);
  const { appliedIndex: index, appliedTerm: term, appliedTimeMs: timeMs } = partition;
  partition.replaceCommitted(partition.keyspace.committed, { index, term, timeMs });
  cluster.kill(1);
  cluster.run(2_000);
  expect(outcomes.map(plainReply)).toEqual([down, uncertain, null]);
});

test('after a snapshot, a deposed leader repeats a read, and passes on its error', () => {
  const { cluster } = start();
  ask(cluster, 'SET k old');
  cluster.isolate(1);
  cluster.node(1).open().say('SET k new');
  const read = cluster.node(1).open().say('HGET k field');
  cluster.run(1_500);
  const partition = cluster.node(1).partition(1);
  const { appliedIndex: index, appliedTerm: term, appliedTimeMs: timeMs } = partition;
  partition.replaceCommitted(partition.keyspace.committed, { index, term, timeMs });
  cluster.heal();
  cluster.run(2_000);
  expect(plainReply(read)).toMatch(/^WRONGTYPE /);
});

describe('after a snapshot, an idempotent write whose reply was lost', () => {
  function repeatAfterSnapshot(partitionId: number, args: readonly string[]) {
    const { cluster, client } = start();
    const outcome = client.run(...args);
    commitUnheard(cluster);
    const partition = cluster.node(2).partition(partitionId);
    const { appliedIndex: index, appliedTerm: term, appliedTimeMs: timeMs } = partition;
    partition.replaceCommitted(partition.keyspace.committed, { index, term, timeMs });
    cluster.kill(1);
    cluster.run(2_000);
    return { client, reply: plainReply(outcome) };
  }

  test.each([
    [['KFENCE', 'printer', '7'], 1, 1],
    [['SCRIPT', 'LOAD', 'return 1'], 0, 'e0e1f9fabfc9d4800c877a703b823ac0578ff8db'],
  ])('gets the reply of its second attempt: %j', (args, partitionId, expected) => {
    expect(repeatAfterSnapshot(partitionId, args).reply).toBe(expected);
  });

  test('is uncertain if it is a KFENCE that fails, and a retry gets the error', () => {
    const args = ['KFENCE', 'printer', 'seven'];
    const { client, reply } = repeatAfterSnapshot(1, args);
    expect(reply).toEqual(uncertain);
    expect(shownReply(client.ask(...args))).toMatch(/^ERR value is not an integer/);
  });

  // Libraries load their scripts once for each connection, so UNCERTAIN closes it.
  test('hangs up if it is a SCRIPT LOAD that fails, and a retry gets the error', () => {
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    const args = ['SCRIPT', 'LOAD', 'return ('];
    const { client, reply } = repeatAfterSnapshot(0, args);
    vi.advanceTimersByTime(limits.hangUpDelayMs);
    client.node.cluster.settle();
    expect([reply, client.isOpen]).toEqual(['none', false]);
    expect(shownReply(client.node.open().ask(...args))).toMatch(/^ERR Error compiling script/);
  });
});

test('a request that times out behind one without a deadline is fenced off', () => {
  const { cluster, client } = start();
  cluster.node(2).open().say('BLPOP list 0');
  const late = client.say('SET k late');
  const held = cluster.link(2, 1).packets.splice(0);
  const sent = cluster.link(2, 1);
  for (let ms = 0; ms <= limits.leaderWaitMs; ms += tickMs) {
    cluster.tick();
    held.push(...sent.packets.filter(({ kind }) => kind === 'request'));
    sent.packets = sent.packets.filter(({ kind }) => kind !== 'request');
    cluster.settle();
  }
  expect(plainReply(late)).toEqual(uncertain);
  client.say('DEL k');
  const works = [...held, ...sent.packets].flatMap((packet) =>
    packet.kind === 'request' ? [decodeRequest(packet.body)] : [],
  );
  expect(works.map(({ sequence }) => sequence?.isBarrier)).toEqual([false, false, true]);
});
