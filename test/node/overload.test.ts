import { describe, expect, test, vi } from 'vitest';
import { OverloadWatch } from '../../src/node/overload.ts';
import { NO_REPLICA } from '../../src/raft/types.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';

describe.each([
  ['the leader', 1],
  ['a follower', 2],
])('a client of %s', (_, nodeId) => {
  function start() {
    const cluster = new SmallCluster({ noticesPauses: true }).lead(1);
    const log = vi.fn();
    const watches = cluster.nodes.map(
      ({ turn, router }) => new OverloadWatch({ turn, router, log }),
    );
    cluster.beforeTick = () => {
      for (const { clock } of cluster.nodes) clock.micros += tickMs * 1_000;
      for (const watch of watches) watch.tick();
    };
    const client = cluster.node(nodeId).open();
    client.ask('CLIENT', 'SETNAME', 'billing');
    const fillTurns = () => {
      const leader = cluster.node(1);
      // A node with a backlog never comes to rest, so it gets one turn at a time.
      leader.endTurn = () => leader.commit();
      return vi.spyOn(leader.partition(1), 'full', 'get').mockReturnValue(true);
    };
    const seconds = () =>
      Object.values(watches[0]?.status ?? {}).map((ms) => Math.round(ms / 1_000));
    return { cluster, client, log, fillTurns, seconds };
  }

  test('is named if its request waits for more than three seconds', () => {
    const { cluster, client, log, fillTurns, seconds } = start();
    const full = fillTurns();
    client.say('SET k v');
    cluster.run(9_000);
    expect(seconds()).toEqual([9, 6]);
    const details = { client: client.session.peerAddress, clientName: 'billing' };
    expect(log.mock.calls).toEqual([[expect.stringContaining('overloaded'), details, 'warn']]);
    full.mockRestore();
    cluster.run(500);
    expect(seconds()).toEqual([0, 6]);
  });

  test('is named although another partition has no leader', () => {
    const { cluster, client, log, fillTurns, seconds } = start();
    vi.spyOn(cluster.node(1).raft(0), 'leader', 'get').mockReturnValue(NO_REPLICA);
    fillTurns();
    client.say('SET k v');
    cluster.run(9_000);
    expect(seconds()).toEqual([9, 6]);
    expect(log.mock.calls[0]?.[1]).toMatchObject({ clientName: 'billing' });
  });

  test('causes no overload by waiting for a lock', () => {
    const { cluster, client, log } = start();
    client.ask('KLOCK', 'k', 'ann', '60000');
    client.say('KLOCK k bob 1000 WAIT 5000');
    client.say('KLOCK k eve 1000 WAIT 5000');
    const last = client.say('GET other');
    cluster.run(4_500);
    expect(last.isDone).toBe(false);
    cluster.run(6_500);
    expect([last.isDone, log.mock.calls]).toEqual([true, []]);
  });

  test('causes no overload by not reading, even once it reads again', () => {
    const { cluster, client, log, fillTurns } = start();
    client.stopReading();
    cluster.settle();
    const last = client.say('GET k');
    cluster.run(9_000);
    fillTurns();
    client.read();
    cluster.run(1_000);
    expect([last.isDone, log.mock.calls]).toEqual([false, []]);
  });

  test('causes no overload by waiting for a leader', () => {
    const { cluster, client, log } = start();
    cluster.isolate(nodeId);
    cluster.run(2_000);
    // The last requests exceed the connection's share, and stay in its backlog.
    while (!client.connection.share.pauses()) client.say(`SET k ${'v'.repeat(100_000)}`);
    const last = client.say('GET k');
    cluster.run(3_800);
    expect([last.isDone, log.mock.calls]).toEqual([false, []]);
  });
});
