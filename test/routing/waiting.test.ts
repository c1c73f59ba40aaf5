import { describe, expect, test, vi } from 'vitest';
import { assert } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import { lockCommands } from '../../src/commands/locks/locks.ts';
import { replicaOf } from '../../src/raft/types.ts';
import { type Answer, type Client, plainReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';

const ttlMs = 60_000;

/** Sends `KLOCK key owner … WAIT …` for each owner, in order, each from its own connection. */
function queueUp(
  cluster: SmallCluster,
  owners: readonly (readonly [nodeId: number, owner: string])[],
): readonly Answer[] {
  return owners.map(([nodeId, owner]) => {
    const outcome = cluster.node(nodeId).open().say(`KLOCK a ${owner} ${ttlMs} WAIT ${ttlMs}`);
    cluster.settle();
    return outcome;
  });
}

/** Returns a connection to node 1 whose client holds the lock `a` as `me`. */
function holder(cluster: SmallCluster): Client {
  const client = cluster.node(1).open();
  client.say(`KLOCK a me ${ttlMs}`);
  cluster.settle();
  return client;
}

function ownerOf(cluster: SmallCluster): string | undefined {
  const leader = cluster.nodes.find((node) => node.alive && node.leads(1));
  return leader?.partition(1).keyspace.committed.find(0, 'a')?.value;
}

test('a client can wait for 1,000 keys, but not for more', () => {
  const cluster = new SmallCluster().lead(1);
  const keysOf = (count: number): string => Array.from({ length: count }, (_, at) => at).join(' ');
  const outcomes = [1_000, 1_001].map((count) =>
    cluster
      .node(1)
      .open()
      .say(`BLPOP ${keysOf(count)} 0`),
  );
  cluster.settle();
  expect(outcomes.map(plainReply)).toEqual([
    'waits',
    'ERR a client can wait for at most 1000 keys',
  ]);
});

describe('KLOCK with WAIT', () => {
  test('gets a free lock immediately', () => {
    const cluster = new SmallCluster().lead(1);
    const [outcome] = queueUp(cluster, [[2, 'two']]);
    expect(outcome?.reply).toMatchObject({ value: 1 });
  });

  test.each([1, 2])('gets the lock in order of arrival while node %i leads', (leader) => {
    const cluster = new SmallCluster().lead(leader);
    const first = holder(cluster);
    const outcomes = queueUp(cluster, [
      [2, 'b'],
      [1, 'c'],
      [3, 'd'],
    ]);
    expect(outcomes.map(plainReply)).toEqual(['waits', 'waits', 'waits']);
    const newcomer = cluster.node(1).open();
    for (const owner of ['me', 'b', 'c', 'd']) {
      expect(ownerOf(cluster)).toBe(owner);
      first.say(`KUNLOCK a ${owner}`);
      newcomer.say('SET a thief NX PX 100');
      cluster.settle();
    }
    expect(outcomes.map(plainReply)).toEqual([2, 3, 4]);
    expect(ownerOf(cluster)).toBe('thief');
  });

  test('gets the lock when the lease expires, before a newcomer', () => {
    const cluster = new SmallCluster().lead(1);
    cluster.node(1).open().say('KLOCK a me 300');
    cluster.settle();
    const [outcome] = queueUp(cluster, [[2, 'two']]);
    cluster.run(250);
    expect(outcome?.isDone).toBe(false);
    cluster.timeMs += 2 * tickMs;
    // The newcomer's request is the first event after the deadline.
    const newcomer = cluster.node(1).open().say('SET a thief NX PX 100');
    cluster.run(2 * tickMs);
    expect([outcome].map((each) => each && plainReply(each))).toEqual([2]);
    expect(plainReply(newcomer)).toBeNull();
  });

  test('returns nil when its time is over, and never gets the lock later', () => {
    const cluster = new SmallCluster().lead(1);
    const me = holder(cluster);
    const waiting = cluster.node(2).open().say(`KLOCK a two ${ttlMs} WAIT 500`);
    cluster.run(500);
    expect(plainReply(waiting)).toBe('waits');
    cluster.run(2 * tickMs);
    expect(plainReply(waiting)).toBeNull();
    me.say('KUNLOCK a me');
    cluster.settle();
    expect(ownerOf(cluster)).toBeUndefined();
  });

  test("doesn't return nil because of a grant that isn't committed", () => {
    const cluster = new SmallCluster().lead(1);
    cluster.isolate(1);
    holder(cluster);
    const outcome = cluster.node(1).open().say(`KLOCK a two ${ttlMs} WAIT 50`);
    cluster.run(4 * tickMs);
    expect(plainReply(outcome)).toBe('waits');
  });

  test('keeps the order of the queue when the leader dies', () => {
    const cluster = new SmallCluster().lead(3);
    const me = holder(cluster);
    const outcomes = queueUp(cluster, [
      [1, 'b'],
      [2, 'c'],
      [1, 'd'],
    ]);
    cluster.kill(3);
    cluster.run(3_000);
    expect(outcomes.map(plainReply)).toEqual(['waits', 'waits', 'waits']);
    for (const owner of ['me', 'b', 'c', 'd']) {
      expect(ownerOf(cluster)).toBe(owner);
      me.say(`KUNLOCK a ${owner}`);
      cluster.settle();
    }
    expect(outcomes.map(plainReply)).toEqual([2, 3, 4]);
  });

  test('is still known as the longest wait after the leader has died', () => {
    const cluster = new SmallCluster({ partitionCount: 2 }).lead(3);
    holder(cluster);
    queueUp(cluster, [[1, 'b']]);
    cluster.run(10_000);
    queueUp(cluster, [[2, 'c']]);
    cluster.kill(3);
    cluster.lead(2);
    const stats = cluster.node(1).open().say('KSTATS');
    cluster.settle();
    const [held, waiters, longestMs] = Object.values(Object(plainReply(stats)));
    expect([held, waiters]).toEqual([1, 2]);
    expect(longestMs).toBeGreaterThan(10_000);
    expect(cluster.node(2).router.waiting).toEqual({ count: 2, longestMs });
  });

  test('keeps the order of the queue when leadership is transferred', () => {
    const cluster = new SmallCluster().lead(1);
    const me = holder(cluster);
    const outcomes = queueUp(cluster, [
      [3, 'b'],
      [1, 'c'],
      [2, 'd'],
    ]);
    cluster.lead(2).lead(3);
    for (const owner of ['me', 'b', 'c', 'd']) {
      expect(ownerOf(cluster)).toBe(owner);
      me.say(`KUNLOCK a ${owner}`);
      cluster.settle();
    }
    expect(outcomes.map(plainReply)).toEqual([2, 3, 4]);
  });

  test('gets the lock if it arrives just after the leader was deposed', () => {
    const cluster = new SmallCluster().lead(1);
    const me = holder(cluster);
    const node = cluster.node(1);
    const raft = node.raft(1);
    raft.transferLeadership(replicaOf(2, 1));
    node.endTurn();
    const { packets } = cluster.link(2, 1);
    while (raft.isLeader) {
      while (cluster.deliver(1, 2));
      const packet = packets.shift();
      assert(packet !== undefined, 'node 2 asks for the vote of node 1');
      if (packet.kind !== 'raft' || packet.partition !== 1) node.receive(2, packet);
      else raft.step(replicaOf(2, 1), packet.message);
      if (raft.isLeader) node.endTurn();
    }
    // The turn in which node 1 learned about the new term hasn't ended yet.
    const outcome = node.open().say(`KLOCK a late ${ttlMs} WAIT ${ttlMs}`);
    cluster.run(1_000);
    me.say('KUNLOCK a me');
    cluster.settle();
    expect(plainReply(outcome)).toBe(2);
  });

  test('releases the lock if the client disconnects before it gets the reply', () => {
    const cluster = new SmallCluster().lead(1);
    const me = holder(cluster);
    const [outcome] = queueUp(cluster, [[2, 'two']]);
    me.say('KUNLOCK a me');
    cluster.node(1).endTurn();
    // Node 1 has granted the lock, but node 2 doesn't know it yet.
    outcome?.client.close();
    cluster.settle();
    expect(ownerOf(cluster)).toBeUndefined();
  });

  test.each([
    ['releases the lock if the client disconnects before the reply is written', false, undefined],
    ['keeps the lock if the client may have read the reply before it disconnects', true, 'two'],
  ])('%s', (_, reads, owner) => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    if (!reads) client.stopReading();
    expect(client.ask('KLOCK', 'a', 'two', `${ttlMs}`, 'WAIT', '1000')).toMatchObject({ value: 1 });
    client.close();
    cluster.settle();
    expect(ownerOf(cluster)).toBe(owner);
  });

  test("releases no lock if a client disconnects that only renewed its owner's lease", () => {
    const cluster = new SmallCluster().lead(1);
    queueUp(cluster, [[2, 'two']]);
    const again = cluster.node(2).open().say(`KLOCK a two ${ttlMs} WAIT 1000`);
    cluster.node(2).endTurn();
    again.client.close();
    cluster.settle();
    expect(ownerOf(cluster)).toBe('two');
  });

  test('releases the lock of a client that disconnects while the leader is unreachable', () => {
    const cluster = new SmallCluster().lead(1);
    const me = holder(cluster);
    const [outcome] = queueUp(cluster, [[2, 'two']]);
    // Node 2 can't reach the leader, but the leader can still reach node 2.
    cluster.cut(2, 1);
    cluster.node(1).router.linkDown(2);
    outcome?.client.close();
    cluster.run(limits.leaderWaitMs + 1_000);
    cluster.heal();
    cluster.run(1_000);
    me.say('KUNLOCK a me');
    cluster.settle();
    expect(ownerOf(cluster)).toBeUndefined();
  });

  test('never gives the lock to a client that disconnected while its slow request was sent', () => {
    const cluster = new SmallCluster().lead(1);
    holder(cluster);
    const node = cluster.node(2);
    const outcomes: Answer[] = [];
    const work = (): void => {
      outcomes.push(node.open().say(`KLOCK a slow ${ttlMs} WAIT ${ttlMs}`));
    };
    node.turn.enqueueSlow({ isQueued: false, work });
    node.turn.runWaiting();
    outcomes[0]?.client.connection.close('closed by a command');
    // The request and its cancellation reach the leader in one turn.
    const { packets } = cluster.link(2, 1);
    expect(packets.map(({ kind }) => kind)).toEqual(['request', 'request']);
    for (const packet of packets.splice(0)) {
      if (packet.kind === 'request') cluster.node(1).router.receiveRequest(2, packet.body);
    }
    cluster.settle();
    expect(cluster.node(1).router.partitions.get(1).queue.all.length).toBe(0);
  });

  test('gives the lock to all requests of an owner, because it may have lost a connection', () => {
    const cluster = new SmallCluster().lead(1);
    const me = holder(cluster);
    const outcomes = queueUp(cluster, [
      [2, 'two'],
      [1, 'one'],
      [3, 'two'],
    ]);
    me.say('KUNLOCK a me');
    cluster.settle();
    expect(outcomes.map(plainReply)).toEqual([2, 'waits', 2]);
    outcomes[0]?.client.close();
    cluster.settle();
    expect(ownerOf(cluster)).toBe('two');
  });

  test('gets the lock when another client discovers that the lease has expired', () => {
    const cluster = new SmallCluster().lead(1);
    cluster.node(1).open().say('KLOCK a me 300');
    cluster.settle();
    const [outcome] = queueUp(cluster, [[1, 'one']]);
    cluster.timeMs += 350;
    cluster.node(1).open().watch('a');
    cluster.settle();
    expect(outcome && plainReply(outcome)).toBe(2);
  });

  test('gets the lock before a transaction that selects another database', () => {
    const cluster = new SmallCluster().lead(1);
    const open = (): Client => {
      const client = cluster.node(1).open();
      client.session.db = 1;
      return client;
    };
    open().say('KLOCK a me 300');
    cluster.settle();
    const waiting = open().say(`KLOCK a next ${ttlMs} WAIT ${ttlMs}`);
    cluster.settle();
    cluster.timeMs += 350;
    const newcomer = cluster.node(1).open().transaction('SELECT 1', 'SET a thief NX');
    cluster.settle();
    expect([waiting, newcomer].map(plainReply)).toEqual([2, ['OK', null]]);
  });

  test.each([0, 4])('gets lock %i of 5 before a slow script at the end of a long turn', (at) => {
    const cluster = new SmallCluster().lead(1);
    const node = cluster.node(1);
    const locks = [0, 1, 2, 3, 4].map((number) => `lock:${number}`);
    for (const lock of locks) node.open().say(`KLOCK ${lock} me 300`);
    cluster.settle();
    const waiting = locks.map((lock) => node.open().say(`KLOCK ${lock} next ${ttlMs} WAIT 60000`));
    cluster.settle();
    cluster.timeMs += 350;
    const steal = "return redis.call('SET', KEYS[1], 'thief', 'NX')";
    const outcomes: Answer[] = [];
    const work = (): void => {
      outcomes.push(node.open().run('EVAL', steal, '1', locks[at] ?? ''));
    };
    node.turn.enqueueSlow({ isQueued: false, work });
    node.turn.begin();
    node.clock.micros += 2 * limits.turnMicrosMax;
    cluster.settle();
    expect(outcomes.map(plainReply)).toEqual([null]);
    cluster.run(tickMs);
    expect(waiting.map(plainReply)).toEqual(locks.map(() => expect.any(Number)));
  });

  test('is served over several turns if many locks are released at once', () => {
    const cluster = new SmallCluster().lead(1);
    const node = cluster.node(1);
    const me = node.open();
    const waiting = Array.from({ length: 100 }, (_, at) => {
      me.say(`KLOCK lock:${at} me ${ttlMs}`);
      return node.open().say(`KLOCK lock:${at} next ${ttlMs} WAIT ${ttlMs}`);
    });
    cluster.settle();
    node.clock.nextMicros = () => limits.turnMicrosMax / 20;
    me.say('FLUSHALL');
    expect(node.router.partitions.get(1).queue.all.length).toBe(100);
    node.router.serveWaiters();
    const leftCount = node.router.partitions.get(1).queue.all.length;
    expect(leftCount).toBeGreaterThan(70);
    expect(leftCount).toBeLessThan(100);
    cluster.settle();
    expect(waiting.map(plainReply)).toEqual(waiting.map(() => expect.any(Number)));
  });

  test('gets the lock before a newcomer even if the process is paused in between', () => {
    const cluster = new SmallCluster().lead(1);
    const node = cluster.node(1);
    node.open().say('KLOCK lock me 100');
    const waiting = node.open().say(`KLOCK lock next ${ttlMs} WAIT ${ttlMs}`);
    cluster.settle();
    cluster.timeMs += 2_000;
    node.clock.nextMicros = () => limits.turnMicrosMax;
    const newcomer = node.open().say(`KLOCK lock newcomer ${ttlMs}`);
    node.clock.nextMicros = () => 0;
    cluster.settle();
    expect([waiting, newcomer].map(plainReply)).toEqual([expect.any(Number), null]);
  });

  test('is served if the lock is released in a turn that has no time for waiting clients', () => {
    const cluster = new SmallCluster().lead(1);
    const node = cluster.node(1);
    const me = node.open();
    const waiting = Array.from({ length: 50 }, (_, at) => {
      me.say(`KLOCK lock:${at} me ${ttlMs}`);
      return node.open().say(`KLOCK lock:${at} next ${ttlMs} WAIT ${ttlMs}`);
    });
    cluster.settle();
    node.clock.nextMicros = () => limits.turnMicrosMax / 20;
    for (let at = 0; at < 49; at += 1) me.say(`KUNLOCK lock:${at} me`);
    node.router.serveWaiters();
    node.turn.begin();
    node.clock.micros += 2 * limits.turnMicrosMax;
    me.say('KUNLOCK lock:49 me');
    cluster.settle();
    expect(waiting.map(plainReply)).toEqual(waiting.map(() => expect.any(Number)));
  });

  test('is served even if checking all waiting clients takes several turns', () => {
    const cluster = new SmallCluster({ nodeCount: 1 }).lead(1);
    const node = cluster.node(1);
    const me = node.open();
    me.say(`KMLOCK 2 a b me ${ttlMs}`);
    const wait = (_: unknown, at: number): Answer =>
      node.open().say(`KMLOCK 2 a b ${at} ${ttlMs} WAIT ${ttlMs}`);
    const waiting = Array.from({ length: 3_000 }, wait);
    cluster.settle();
    node.clock.nextMicros = () => limits.turnMicrosMax / 20;
    me.say('KUNLOCK b me');
    node.router.serveWaiters();
    expect(node.router.partitions.get(1).queue.all).toHaveLength(3_000);
    me.say('KUNLOCK a me');
    cluster.settle();
    expect(waiting.map(({ isDone }) => isDone)).toEqual(waiting.map((_, at) => at === 0));
  });

  test('is served if a key becomes free while the clients of the other one are checked', () => {
    const cluster = new SmallCluster({ nodeCount: 1 }).lead(1);
    const node = cluster.node(1);
    const me = node.open();
    me.say(`KMLOCK 2 a b me ${ttlMs}`);
    const wait = (_: unknown, at: number): Answer =>
      node.open().say(`KMLOCK 2 a b ${at} ${ttlMs} WAIT ${ttlMs}`);
    const waiting = Array.from({ length: 64 }, wait);
    cluster.settle();
    me.say('KUNLOCK b me');
    // The time is over after the last client.
    node.clock.nextMicros = () => limits.turnMicrosMax;
    node.router.serveWaiters();
    node.clock.nextMicros = () => 0;
    me.say('KUNLOCK a me');
    // Checks the clients that wait for `a` before the rest of those that wait for `b`.
    me.say('KGET a');
    cluster.settle();
    expect(waiting.map(({ isDone }) => isDone)).toEqual(waiting.map((_, at) => at === 0));
  });

  test('checks few of the waiting clients when the lock gets another owner', () => {
    const cluster = new SmallCluster({ nodeCount: 1 }).lead(1);
    const me = holder(cluster);
    const wait = (_: unknown, at: number): Answer =>
      cluster.node(1).open().say(`KLOCK a ${at} ${ttlMs} WAIT ${ttlMs}`);
    // This client no longer waits when the lock is released.
    cluster.node(1).open().say(`KMLOCK 1 a other ${ttlMs} WAIT 1`);
    const waiting = Array.from({ length: 1_000 }, wait);
    cluster.run(2 * tickMs);
    const control = lockCommands.find(({ name }) => name === 'klock')?.wait;
    assert(control !== undefined, 'KLOCK can wait');
    const canRun = vi.spyOn(control, 'canRun');
    me.say('KUNLOCK a me');
    cluster.settle();
    expect(waiting.filter(({ isDone }) => isDone)).toHaveLength(1);
    expect(canRun.mock.calls.length).toBeLessThan(10);
    canRun.mockRestore();
  });

  test('ends over several turns if the time of many clients is over at once', () => {
    const cluster = new SmallCluster().lead(1);
    const node = cluster.node(1);
    holder(cluster);
    const wait = (_: unknown, at: number): Answer =>
      node.open().say(`KLOCK a ${at} ${ttlMs} WAIT 100`);
    const waiting = Array.from({ length: 100 }, wait);
    cluster.run(2 * tickMs);
    node.clock.nextMicros = () => limits.turnMicrosMax / 20;
    cluster.timeMs += tickMs;
    node.router.tick(cluster.timeMs);
    expect(node.router.partitions.get(1).queue.all.length).toBeGreaterThan(70);
    cluster.settle();
    expect(waiting.map(plainReply)).toEqual(waiting.map(() => null));
  });

  test('keeps the lock if its owner has used another connection since', () => {
    const cluster = new SmallCluster().lead(1);
    const me = holder(cluster);
    const [outcome] = queueUp(cluster, [[2, 'two']]);
    me.say('KUNLOCK a me');
    const retry = cluster.node(1).open().say(`KLOCK a two ${ttlMs}`);
    cluster.node(1).endTurn();
    outcome?.client.close();
    cluster.settle();
    expect(plainReply(retry)).toBe(2);
    expect(ownerOf(cluster)).toBe('two');
  });

  test('returns an error if too many clients wait for the lock, until one leaves', () => {
    const cluster = new SmallCluster().lead(1);
    holder(cluster);
    const wait = (owner: string): Answer =>
      cluster.node(1).open().say(`KLOCK a ${owner} ${ttlMs} WAIT ${ttlMs}`);
    const outcomes = Array.from({ length: limits.waitingPerKeyMax }, (_, at) => wait(`${at}`));
    cluster.settle();
    expect(outcomes.map(plainReply).filter((reply) => reply !== 'waits')).toEqual([]);
    expect(plainReply(wait('late'))).toMatch(/^ERR too many clients are waiting/);
    outcomes[7]?.client.close();
    expect(plainReply(wait('late'))).toBe('waits');
  });

  test('returns an error if the waiting commands are too large, but other commands run', () => {
    const cluster = new SmallCluster().lead(1);
    holder(cluster);
    const count = Math.ceil((4 * limits.forwardedBytesMax) / limits.valueBytesMax);
    const outcomes = Array.from({ length: count + 1 }, (_, number) => {
      const owner = `${number}`.padEnd(limits.valueBytesMax - 1_000);
      const outcome = cluster.node(2).open().run('KLOCK', 'a', owner, '1000', 'WAIT', '1000');
      cluster.settle();
      return outcome;
    });
    const other = cluster.node(2).open().say('GET a');
    cluster.settle();
    expect(plainReply(other)).toBe('me');
    const refused = expect.stringMatching(/^ERR too many clients of this node are waiting/);
    expect(outcomes.map(plainReply)).toEqual([...Array(count).fill('waits'), refused]);
  });

  test('does not wait in a transaction', () => {
    const cluster = new SmallCluster().lead(1);
    holder(cluster);
    const outcome = cluster.node(2).open().transaction(`KLOCK a two ${ttlMs} WAIT 1000`);
    cluster.settle();
    expect(plainReply(outcome)).toEqual([null]);
  });
});

describe('BLPOP', () => {
  test('gets an element as soon as one is added', () => {
    const cluster = new SmallCluster().lead(1);
    const outcomes = [2, 3, 1].map((id) => {
      const outcome = cluster.node(id).open().say('BLPOP p q 0');
      cluster.settle();
      return outcome;
    });
    cluster.node(1).open().say('RPUSH q x y');
    cluster.settle();
    expect(outcomes.map(plainReply)).toEqual([['q', 'x'], ['q', 'y'], 'waits']);
  });

  test('returns an element that was removed just before the time was over', () => {
    const cluster = new SmallCluster().lead(1);
    const outcome = cluster.node(2).open().say('BLPOP q 1');
    cluster.settle();
    cluster.node(1).open().say('RPUSH q x');
    cluster.node(1).endTurn();
    // Node 1 has removed the element, but node 2 doesn't know it yet.
    outcome.client.connection.endWait();
    cluster.settle();
    expect(plainReply(outcome)).toEqual(['q', 'x']);
  });

  test('returns nil when its time is over, and removes no element later', () => {
    const cluster = new SmallCluster().lead(1);
    const outcomes = [1, 2].map((id) => cluster.node(id).open().say('BLPOP q 0.5'));
    cluster.run(500);
    expect(outcomes.map(plainReply)).toEqual(['waits', 'waits']);
    cluster.run(3 * tickMs);
    expect(outcomes.map(plainReply)).toEqual([null, null]);
    const pushed = cluster.node(3).open();
    pushed.say('RPUSH q x');
    const length = pushed.say('LLEN q');
    cluster.settle();
    expect(plainReply(length)).toBe(1);
  });

  test('loses no element if the link to the leader breaks for a moment', () => {
    const cluster = new SmallCluster().lead(1);
    const outcome = cluster.node(2).open().say('BLPOP q 0');
    cluster.settle();
    cluster.cut(2, 1);
    cluster.cut(1, 2);
    cluster.heal();
    cluster.run(1_000);
    expect(plainReply(outcome)).toBe('waits');
    const client = cluster.node(1).open();
    client.say('RPUSH q x y');
    const rest = client.say('LRANGE q 0 -1');
    cluster.settle();
    expect([outcome, rest].map(plainReply)).toEqual([['q', 'x'], ['y']]);
  });

  test("doesn't keep clients behind it from getting the key as a lock", () => {
    const cluster = new SmallCluster().lead(1);
    const list = cluster.node(1).open().say('BLPOP a 0');
    const me = holder(cluster);
    const [lock] = queueUp(cluster, [[2, 'two']]);
    me.say('KUNLOCK a me');
    cluster.settle();
    expect([list, lock].map((each) => each && plainReply(each))).toEqual(['waits', 2]);
  });

  test('gets an element from a slow script', () => {
    const cluster = new SmallCluster().lead(1);
    const outcome = cluster.node(1).open().say('BLPOP q 0');
    const loop = 'for i = 1, 200000 do end';
    const args = ['EVAL', `${loop} return redis.call('RPUSH', KEYS[1], 'x')`, '1', 'q'];
    cluster.node(1).clock.nextMicros = () => limits.trialMicros;
    cluster
      .node(2)
      .open()
      .run(...args);
    cluster.settle();
    expect(plainReply(outcome)).toEqual(['q', 'x']);
  });

  test('keeps waiting at the next leader', () => {
    const cluster = new SmallCluster().lead(3);
    const outcome = cluster.node(1).open().say('BLPOP q 0');
    cluster.settle();
    cluster.kill(3);
    cluster.run(2_000);
    cluster.node(2).open().say('RPUSH q x');
    cluster.settle();
    expect(plainReply(outcome)).toEqual(['q', 'x']);
  });
});
