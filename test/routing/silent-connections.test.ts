import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import type { Client } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';
import { stateOf, take, talk, waitFor } from './wire.ts';

const silentMs = limits.silentConnectionMs + 2 * tickMs;

describe.each([
  ['on the leader', 1],
  ['through a follower', 2],
])('a connection with waits %s', (_, nodeId) => {
  /** `me` holds the lock `a` with token 1, and the client waits for it as `x`, with id 7. */
  function start(command = waitFor('a', 'x', 7)) {
    const cluster = new SmallCluster().lead(1);
    const [holder, client] = [cluster.node(1).open(), cluster.node(nodeId).open()];
    talk(holder, 'KLOCK a me 600000');
    expect(talk(client, command)).toBe('+QUEUED');
    return { cluster, holder, client };
  }

  function poll(client: Client): string {
    client.say('KPOLL');
    client.node.cluster.run(limits.heldReplyMs + tickMs);
    return take(client);
  }

  test('is passed over after five silent seconds, and not before', () => {
    const { cluster, holder } = start();
    cluster.run(limits.silentConnectionMs);
    expect(stateOf(cluster, 'a')).toBe('me +1');
    cluster.run(2 * tickMs);
    expect(talk(holder, 'KUNLOCK a me', 'KLOCK a other 1000')).toBe(':1 :2');
  });

  test.for(['KPOLL', 'PING'])('is never passed over while it sends %s', (command) => {
    const { cluster, client } = start();
    for (let count = 0; count < 5; count += 1) {
      cluster.run(4_900);
      expect(stateOf(cluster, 'a')).toBe('me +1');
      talk(client, command);
    }
  });

  test('gets the lock with its first KPOLL after a silence', () => {
    const { cluster, holder, client } = start();
    cluster.run(silentMs);
    talk(holder, 'KUNLOCK a me');
    cluster.run(30_000);
    expect([stateOf(cluster, 'a'), poll(client)]).toEqual(['free', '*1 *2 :7 :2']);
  });

  test('keeps its place ahead of later waits, through two silences and a failover', () => {
    const { cluster, holder, client } = start();
    talk(cluster.node(3).open(), 'KLOCK a later 60000 WAIT 60000');
    cluster.run(silentMs);
    talk(client, 'PING');
    cluster.run(silentMs).lead(3);
    talk(client, 'PING');
    talk(holder, 'KUNLOCK a me');
    expect(stateOf(cluster, 'a')).toBe('x +1');
  });

  test('keeps its deadline', () => {
    const { cluster, client } = start('KLOCK a x 60000 WAIT 7500 ASYNC 7');
    cluster.run(6_000);
    expect([poll(client), poll(client)]).toEqual(['*0', '*1 *2 :7 $-1']);
  });

  test.for([
    ['free', 'KUNLOCK a me', ':2'],
    ['taken', 'PING', '$-1'],
  ])('gets a last try at a %s lock if its time has run out', ([, command = '', result]) => {
    const { cluster, holder, client } = start('KLOCK a x 60000 WAIT 6000 ASYNC 7');
    cluster.run(20_000);
    talk(holder, command);
    expect(poll(client)).toBe(`*1 *2 :7 ${result}`);
  });

  test('keeps a nil from before the silence', () => {
    const { cluster, holder, client } = start('KLOCK a x 60000 WAIT 100 ASYNC 7');
    cluster.run(20_000);
    talk(holder, 'KUNLOCK a me');
    expect([poll(client), stateOf(cluster, 'a')]).toEqual(['*1 *2 :7 $-1', 'free']);
  });

  test('gives back a grant that it has not fetched, and never gets that token', () => {
    const { cluster, holder, client } = start();
    talk(holder, 'KUNLOCK a me');
    expect(stateOf(cluster, 'a')).toBe('x +0');
    cluster.run(silentMs);
    expect(talk(holder, 'KLOCK a me 60000')).toBe(':3');
    expect(poll(client)).toBe('*0');
    talk(holder, 'KUNLOCK a me');
    expect(poll(client)).toBe('*1 *2 :7 :4');
  });

  test('keeps a token that was written to it, but gets no further one', () => {
    const { cluster, holder, client } = start();
    talk(client, waitFor('a', 'y', 8), 'KPOLL');
    talk(holder, 'KUNLOCK a me');
    cluster.run(30_000);
    expect([take(client), stateOf(cluster, 'a')]).toEqual(['*1 *2 :7 :2', 'x +0']);
  });

  test('never gets a revoked token, however soon it sends something again', () => {
    for (let count = 0; count < 8; count += 1) {
      const { cluster, holder, client } = start();
      talk(holder, 'KUNLOCK a me');
      cluster.run(limits.silentConnectionMs).tick();
      for (let at = 0; at < count; at += 1) cluster.deliver(2, 1) || cluster.deliver(1, 2);
      expect([poll(client), stateOf(cluster, 'a')]).toEqual(['*1 *2 :7 :3', 'x +0']);
    }
  });

  test('cancels a wait that was passed over with its release', () => {
    const { cluster, holder, client } = start();
    cluster.run(silentMs);
    talk(holder, 'KUNLOCK a me');
    expect(talk(client, 'KUNLOCK a x', 'KPOLL')).toBe(':0 *1 *2 :7 $-1');
    expect([stateOf(cluster.run(1_000), 'a'), client.node.router.waits.room.count]).toEqual([
      'free',
      0,
    ]);
  });

  test('keeps its room until it closes', () => {
    const { cluster, client } = start();
    const { room } = client.node.router.waits;
    const { bytes } = room;
    cluster.run(silentMs);
    expect([room.count, room.bytes]).toEqual([1, bytes]);
    client.close();
    expect([room.count, room.bytes, stateOf(cluster.run(100), 'a')]).toEqual([0, 0, 'me +0']);
  });

  test('is not silent while it waits for a reply, and has five seconds after that', () => {
    const { cluster, client } = start();
    talk(client, 'BLPOP jobs 20');
    cluster.run(24_900);
    expect([take(client), stateOf(cluster, 'a')]).toEqual(['*-1', 'me +1']);
    expect(stateOf(cluster.run(500), 'a')).toBe('me +0');
  });

  test('is not silent while its node is paused', () => {
    const { cluster } = start();
    cluster.timeMs += 60_000;
    expect(stateOf(cluster.run(1_000), 'a')).toBe('me +1');
  });
});
