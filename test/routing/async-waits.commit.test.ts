import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { SmallCluster } from '../harness/small-cluster.ts';
import { stateOf, talk, waitFor } from './wire.ts';

const { asyncWaitCountMax: countMax, polledWaitCountMax } = limits;

describe.each([
  ['on the leader', 1],
  ['through a follower', 2],
])('a connection with 16,384 waits %s', (_, nodeId) => {
  /** The owners `x0`, `x1` and so on wait for the lock `a`, which `me` holds. */
  function startFull(waitMs = 60_000) {
    const cluster = new SmallCluster().lead(1);
    const holder = cluster.node(1).open();
    const client = cluster.node(nodeId).open();
    talk(holder, 'KLOCK a me 60000');
    for (let id = 0; id < countMax; id += 1) {
      client.say(`KLOCK a x${id} 60000 WAIT ${waitMs} ASYNC ${id}`);
    }
    expect(talk(client) === Array(countMax).fill('+QUEUED').join(' ')).toBe(true);
    expect(stateOf(cluster, 'a')).toBe(`me +${countMax}`);
    return { cluster, holder, client };
  }

  test('still gets free locks, but waits again only after KPOLL has returned a result', () => {
    const { holder, client } = startFull();
    const refusal = /^-ERR too many waits with ASYNC: the maximum is 16384 per connection/;
    expect(talk(client, waitFor('b', 'y', -1))).toBe(':2');
    expect(talk(client, waitFor('b', 'z', -2))).toMatch(refusal);
    talk(holder, 'KUNLOCK a me');
    expect(talk(client, waitFor('b', 'z', -2))).toMatch(refusal);
    expect(talk(client, 'KPOLL', waitFor('b', 'z', -2))).toBe('*1 *2 :0 :3 +QUEUED');
  });

  test('gets each result once, in replies of a limited size', { tags: 'nightly' }, () => {
    const { cluster, client } = startFull(100);
    cluster.run(300);
    const ids = new Set<string>();
    for (let left = countMax; left > 0; left -= polledWaitCountMax) {
      const reply = talk(client, 'KPOLL');
      expect(reply.split(' ', 1)).toEqual([`*${polledWaitCountMax}`]);
      for (const [result] of reply.matchAll(/:\d+ \$-1/g)) ids.add(result);
    }
    expect(ids.size).toBe(countMax);
    expect(talk(client, 'KPOLL', 'PING')).toBe('*0 +PONG');
  });

  test('withdraws them over many turns when it closes, and none inherits the lock', {
    tags: 'nightly',
  }, () => {
    const { cluster, holder, client } = startFull();
    talk(holder, 'KUNLOCK a me');
    const { node } = client;
    const withdrawnCount = (): number =>
      nodeId === 1 ? countMax - 1 - node.router.waiting.count : cluster.link(2, 1).packets.length;
    node.runPass(() => client.close());
    node.runPass(() => undefined);
    expect(withdrawnCount()).toBeGreaterThan(0);
    expect(withdrawnCount()).toBeLessThanOrEqual(countMax / 4);
    cluster.settle();
    expect(talk(holder, 'KLOCK a me 1000')).toBe(':3');
  });
});
