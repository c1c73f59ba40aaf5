import { describe, expect, test, vi } from 'vitest';
import type { ByteString } from '../../src/base/byte-string.ts';
import { holdersOf } from '../../src/keyspace/holders.ts';
import { type Answer, plainReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';

/** Sends each command from its own connection to the next node, and waits for its effect. */
function say(cluster: SmallCluster, ...lines: readonly string[]): readonly Answer[] {
  return lines.map((line, at) => {
    const outcome = cluster
      .node(1 + (at % cluster.nodes.length))
      .open()
      .say(line);
    cluster.settle();
    return outcome;
  });
}

function ownersOf(cluster: SmallCluster, key = 'a'): readonly ByteString[] {
  const leader = cluster.nodes.find((node) => node.alive && node.leads(1));
  const lease = leader?.partition(1).keyspace.committed.find(0, key);
  return lease === undefined ? [] : holdersOf(lease).map(({ owner }) => owner);
}

describe('clients that wait for a lock with several holders', () => {
  test('get it in order of arrival, and readers do not overtake a waiting writer', () => {
    const cluster = new SmallCluster().lead(2);
    say(cluster, 'KLOCK a r1 60000 SHARED', 'KLOCK a r2 60000 SHARED');
    const waiting = say(
      cluster,
      'KLOCK a w1 60000 WAIT 60000',
      'KLOCK a r3 60000 SHARED WAIT 60000',
      'KLOCK a r4 60000 WAIT 60000 SHARED',
      'KLOCK a w2 60000 WAIT 60000',
      'KLOCK a r5 60000 SHARED WAIT 60000',
    );
    const newcomer = (): readonly unknown[] =>
      say(cluster, 'KLOCK a new 60000 SHARED').map(plainReply);
    expect([ownersOf(cluster), newcomer()]).toEqual([['r1', 'r2'], [null]]);
    say(cluster, 'KUNLOCK a r1');
    expect([ownersOf(cluster), newcomer()]).toEqual([['r2'], [null]]);
    say(cluster, 'KUNLOCK a r2');
    expect([ownersOf(cluster), newcomer()]).toEqual([['w1'], [null]]);
    say(cluster, 'KUNLOCK a w1');
    expect([ownersOf(cluster), newcomer()]).toEqual([['r3', 'r4'], [null]]);
    say(cluster, 'KUNLOCK a r3', 'KUNLOCK a r4');
    expect([ownersOf(cluster), newcomer()]).toEqual([['w2'], [null]]);
    say(cluster, 'KUNLOCK a w2');
    expect([ownersOf(cluster), newcomer()]).toEqual([['r5'], [5]]);
    expect(waiting.map(plainReply)).toEqual([2, 3, 3, 4, 5]);
  });

  test('get a permit when another one is released or expires', () => {
    const cluster = new SmallCluster().lead(1);
    say(cluster, 'KLOCK a p1 60000 LIMIT 2', 'KLOCK a p2 300 LIMIT 2');
    const waiting = say(
      cluster,
      'KLOCK a p3 60000 LIMIT 2 WAIT 60000',
      'KLOCK a p4 60000 LIMIT 2 WAIT 60000',
    );
    // A newcomer that accepts more holders would fit, but it came later.
    expect(say(cluster, 'KLOCK a p5 60000 LIMIT 9').map(plainReply)).toEqual([null]);
    cluster.run(250);
    expect(waiting.map(plainReply)).toEqual(['waits', 'waits']);
    cluster.run(3 * tickMs);
    expect(waiting.map(plainReply)).toEqual([3, 'waits']);
    say(cluster, 'KUNLOCK a p1');
    expect(waiting.map(plainReply)).toEqual([3, 4]);
    expect(ownersOf(cluster)).toEqual(['p3', 'p4']);
  });

  test.each(['its time is over', 'its client disconnects'])(
    'can join the readers when the writer before them leaves because %s',
    (reason) => {
      const cluster = new SmallCluster().lead(1);
      say(cluster, 'KLOCK a r1 60000 SHARED');
      const [writer, reader] = say(
        cluster,
        'KLOCK a w 60000 WAIT 500',
        'KLOCK a r2 60000 SHARED WAIT 60000',
      );
      expect(ownersOf(cluster)).toEqual(['r1']);
      if (reason === 'its client disconnects') writer?.client.close();
      else cluster.run(500 + 2 * tickMs);
      cluster.settle();
      expect(reader && plainReply(reader)).toBe(1);
      expect(ownersOf(cluster)).toEqual(['r1', 'r2']);
    },
  );

  test('keep their order when the leader dies, and join the holders at the next one', () => {
    const cluster = new SmallCluster().lead(3);
    cluster.node(1).open().say('KLOCK a r1 60000 SHARED');
    cluster.settle();
    const lines = [
      'KLOCK a w 60000 WAIT 60000',
      'KLOCK a r2 60000 SHARED WAIT 60000',
      'KLOCK a r3 60000 SHARED WAIT 60000',
    ];
    const waiting = lines.map((line) => {
      const outcome = cluster.node(1).open().say(line);
      cluster.settle();
      return outcome;
    });
    cluster.kill(3);
    cluster.run(3_000);
    cluster.node(1).open().say('KUNLOCK a r1');
    cluster.settle();
    expect(waiting.map(plainReply)).toEqual([2, 'waits', 'waits']);
    cluster.node(1).open().say('KUNLOCK a w');
    cluster.settle();
    expect(waiting.map(plainReply)).toEqual([2, 3, 3]);
  });

  test('release only their own hold if they disconnect before they get the reply', () => {
    const cluster = new SmallCluster().lead(1);
    say(cluster, 'KLOCK a w 60000');
    const [one] = say(
      cluster,
      'KLOCK a r1 60000 SHARED WAIT 60000',
      'KLOCK a r2 60000 SHARED WAIT 60000',
    );
    cluster.node(1).open().say('KUNLOCK a w');
    cluster.node(1).endTurn();
    one?.client.close();
    cluster.settle();
    expect(ownersOf(cluster)).toEqual(['r2']);
  });

  test('get the reply at once if their owner already holds the lock', () => {
    const cluster = new SmallCluster().lead(1);
    say(cluster, 'KLOCK a r1 60000 SHARED', 'KLOCK a w 60000 WAIT 60000');
    const [same, other] = say(
      cluster,
      'KLOCK a r1 60000 SHARED WAIT 60000',
      'KLOCK a r1 60000 WAIT 60000',
    ).map(plainReply);
    expect(same).toBe(1);
    expect(other).toBe('ERR this owner already holds the lock in another mode');
  });

  test('do not block clients that wait for a list with the same name', () => {
    const cluster = new SmallCluster().lead(1);
    const waiting = say(
      cluster,
      'BLPOP a 0',
      'KLOCK a r1 60000 SHARED',
      'KLOCK a w 60000 WAIT 60000',
      'KLOCK a r2 60000 SHARED WAIT 60000',
    );
    say(cluster, 'KUNLOCK a r1', 'KUNLOCK a w');
    expect(waiting.map(plainReply)).toEqual(['waits', 1, 2, 3]);
    say(cluster, 'KUNLOCK a r2', 'RPUSH a x');
    expect(waiting.map(plainReply)).toEqual([['a', 'x'], 1, 2, 3]);
  });
});

describe('KLOCK with WAIT and GET', () => {
  test('waits, and returns the holder when the time is over', () => {
    const cluster = new SmallCluster().lead(1);
    say(cluster, 'KLOCK a one 60000');
    const [waiting] = say(
      cluster,
      'KLOCK a late 60000 WAIT 500 GET',
      'KLOCK a two 60000 WAIT 60000',
    );
    expect(waiting && plainReply(waiting)).toBe('waits');
    say(cluster, 'KUNLOCK a one');
    expect(waiting && plainReply(waiting)).toBe(2);
    const [late] = say(cluster, 'KLOCK a late2 60000 WAIT 500 GET');
    say(cluster, 'KUNLOCK a late');
    cluster.run(500 + 2 * tickMs);
    expect(late && plainReply(late)).toMatchObject({ owner: 'two', token: 3 });
  });

  test('returns the reply of CLIENT UNBLOCK if that ends the wait', () => {
    const cluster = new SmallCluster().lead(1);
    say(cluster, 'KLOCK a one 60000');
    const [waiting] = say(cluster, 'KLOCK a late 60000 WAIT 500 GET');
    waiting?.client.connection.endWait({ kind: 'error', text: 'UNBLOCKED' });
    cluster.settle();
    expect(waiting && plainReply(waiting)).toBe('UNBLOCKED');
  });
});

describe('KMLOCK with WAIT', () => {
  test('waits until all locks are free, without blocking other clients', () => {
    const cluster = new SmallCluster().lead(1);
    say(cluster, 'KLOCK a one 60000', 'KLOCK b two 60000');
    const waiting = say(
      cluster,
      'KMLOCK 2 a b both 60000 WAIT 60000',
      'KMLOCK 2 b a other 60000 WAIT 60000',
      'KLOCK a three 60000 WAIT 60000',
    );
    say(cluster, 'KUNLOCK a one');
    expect(waiting.map(plainReply)).toEqual(['waits', 'waits', 3]);
    say(cluster, 'KUNLOCK b two', 'KUNLOCK a three');
    expect(waiting.map(plainReply)).toEqual([[4, 5], 'waits', 3]);
    say(cluster, 'KMUNLOCK 2 a b both');
    expect(waiting.map(plainReply)).toEqual([[4, 5], [6, 7], 3]);
  });

  test('does not overtake a client that has waited longer for one of the locks', () => {
    const cluster = new SmallCluster().lead(1);
    say(cluster, 'KMLOCK 2 a b one 60000');
    const waiting = say(
      cluster,
      'KLOCK b first 60000 WAIT 60000',
      'KMLOCK 2 a b both 60000 WAIT 60000',
    );
    say(cluster, 'KMUNLOCK 2 a b one');
    expect(waiting.map(plainReply)).toEqual([3, 'waits']);
    say(cluster, 'KUNLOCK b first');
    expect(waiting.map(plainReply)).toEqual([3, [4, 5]]);
  });

  test('is not checked again when a lock changes that it does not wait for', () => {
    const cluster = new SmallCluster({ nodeCount: 1 }).lead(1);
    say(cluster, 'KLOCK taken one 60000');
    for (let at = 0; at < 100; at += 1) say(cluster, `KMLOCK 3 a b taken ${at} 60000 WAIT 60000`);
    const release = ['KLOCK a two 60000', 'KUNLOCK a two'];
    say(cluster, ...release);
    const peek = vi.spyOn(cluster.node(1).partition(1).keyspace, 'peek');
    say(cluster, ...release);
    expect(peek.mock.calls.length).toBeLessThan(20);
  });

  test('releases all locks if the client disconnects before it gets the reply', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(1).open().stopReading();
    client.say('KMLOCK 2 a b me 60000 WAIT 60000');
    cluster.settle();
    expect(ownersOf(cluster, 'b')).toEqual(['me']);
    client.close();
    cluster.settle();
    expect([ownersOf(cluster, 'a'), ownersOf(cluster, 'b')]).toEqual([[], []]);
  });
});
