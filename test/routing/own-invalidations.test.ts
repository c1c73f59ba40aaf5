import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import type { TrackingMode } from '../../src/commands/context.ts';
import type { Outcome } from '../../src/partition/outcome.ts';
import { Tracking } from '../../src/server/tracking.ts';
import { type Client, plainReply, queued, SmallCluster } from './small-cluster.ts';

const plainMode: TrackingMode = {
  redirect: 0,
  isBroadcast: false,
  prefixes: new Set(),
  optIn: false,
  optOut: false,
  noLoop: false,
  isCachingGiven: false,
  isRedirectBroken: false,
};

/** Node 1 leads. A client of node 2 has read `k`, and node 2 then stops receiving entries. */
function laggingFollower(mode: Partial<TrackingMode> = {}) {
  const trackings = new Map<number, Tracking>();
  const trackingOf = (id: number): Tracking => {
    const tracking =
      trackings.get(id) ??
      new Tracking({
        sessions: { find: (session) => cluster.node(id).sessions.get(session) },
        deliveries: () => cluster.node(id).turn.deliveries,
        processId: `node ${id}`,
      });
    trackings.set(id, tracking);
    return tracking;
  };
  const cluster: SmallCluster = new SmallCluster({ tracking: trackingOf });
  cluster.lead(1);
  const client = cluster.node(2).open();
  client.run('SCRIPT', 'LOAD', script);
  client.say('SET other v');
  cluster.run(200);
  const pushes: unknown[] = [];
  Object.assign(client.session, { protocol: 3, push: (reply: unknown) => pushes.push(reply) });
  trackingOf(2).setMode(client.session, { ...plainMode, ...mode });
  trackingOf(2).addReads(client.session, [queued(['GET', 'k'])]);
  const send = cluster.send.bind(cluster);
  cluster.send = (from, to, packet) =>
    (to === 2 && packet.kind === 'raft') || send(from, to, packet);
  const endLag = (): void => {
    cluster.send = send;
    cluster.run(1_000);
  };
  return { cluster, client, pushes, endLag };
}

const script = "return redis.call('set', KEYS[1], 'v')";
const broadcast = (prefix: string) => ({ isBroadcast: true, prefixes: new Set([prefix]) });

type Case = readonly [string, (client: Client) => Outcome, unknown, Partial<TrackingMode>?];

describe('a follower sends the reply only after the invalidation', () => {
  test.for<Case>([
    ['for a write', (client) => client.say('SET k v'), 'OK'],
    ['for a script', (client) => client.run('EVAL', script, '1', 'k'), 'OK'],
    ['for a transaction', (client) => client.transaction('GET x', 'SET k v'), [null, 'OK']],
    ['for a command that may wait', (client) => client.say('KLOCK k me 9000 WAIT 500'), 2],
    ['for FLUSHALL', (client) => client.say('FLUSHALL'), 'OK'],
    ['with BCAST', (client) => client.say('SET key v'), 'OK', broadcast('ke')],
  ])('%s', ([, send, reply, mode]) => {
    const { cluster, client, pushes, endLag } = laggingFollower(mode);
    const outcome = send(client);
    cluster.settle();
    expect([plainReply(outcome), pushes.length]).toEqual(['waits', 0]);
    endLag();
    expect([plainReply(outcome), pushes.length]).toEqual([reply, 1]);
  });
});

describe("a follower doesn't delay the reply", () => {
  test.for<Case>([
    ['to a read', (client) => client.say('GET k'), null],
    ['to a write of a key that the client has not read', (client) => client.say('SET x v'), 'OK'],
    ['with NOLOOP', (client) => client.say('SET k v'), 'OK', { noLoop: true }],
    ['with BCAST for other keys', (client) => client.say('SET k v'), 'OK', broadcast('x')],
  ])('%s', ([, send, reply, mode]) => {
    const { cluster, client } = laggingFollower(mode);
    const outcome = send(client);
    cluster.settle();
    expect(plainReply(outcome)).toEqual(reply);
  });
});

test('a follower that cannot catch up still sends the real reply', () => {
  const { cluster, client } = laggingFollower();
  const outcome = client.say('SET k v');
  cluster.settle().run(limits.leaderWaitMs + 200);
  expect(plainReply(outcome)).toBe('OK');
});
