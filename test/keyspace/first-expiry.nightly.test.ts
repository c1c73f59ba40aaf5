import { describe, expect, test } from 'vitest';
import { assert } from '../../src/base/errors.ts';
import { Draft } from '../../src/keyspace/collections/collection.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import type { AppliedEffect } from '../../src/keyspace/effect.ts';
import { isKeyEffect } from '../../src/keyspace/effect.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { type Lease, NEVER } from '../../src/keyspace/lease.ts';
import { expandFlags } from '../../src/partition/key-event-flags.ts';
import { publishKeyEvents } from '../../src/partition/key-events.ts';
import { SmallCluster } from '../harness/small-cluster.ts';

/** Runs calls such as `del k` as one script. Returns what the leader and a follower report. */
function observe(calls: readonly string[], { ttlMsMax = 0, merges = true } = {}) {
  const cluster = new SmallCluster().lead(1);
  cluster.ttlMsMax = ttlMsMax;
  const leader = cluster.node(1).partition(1);
  if (!merges) Object.assign(leader.keyspace, { mergeFirstExpiry: () => false });
  const follower = cluster.node(2).partition(1);
  const effects: AppliedEffect['kind'][] = [];
  const keyEvents: string[] = [];
  follower.onEffect = (effect, previous) => {
    if (!isKeyEffect(effect)) return;
    effects.push(effect.kind);
    publishKeyEvents({ effect, previous }, expandFlags('KAn'), (_, event) => keyEvents.push(event));
  };
  const script = calls.map((call) => `redis.call('${call.replaceAll(' ', "','")}')`).join(' ');
  const reply = cluster.node(1).open().ask('EVAL', script, '1', 'k');
  const replicas = cluster.run(200).nodes.map((node) => {
    const { committed, history } = node.partition(1).keyspace;
    const lease = committed.find(0, 'k');
    const events = history.eventsOf(0, 'k', lease);
    return { lease, events, counts: history.counts.events, lastToken: committed.lastToken };
  });
  return { effects, visible: { reply, keyEvents, replicas } };
}

const acquire = ['exists k', 'hincrby k me 1', 'pexpire k 5000'];

test('a script that creates a lock and sets its expiry has one effect, and all its events', () => {
  const { effects, visible } = observe(acquire);
  expect(effects).toEqual(['put']);
  expect(observe(acquire, { merges: false }).effects).toEqual(['put', 'set-expiry']);
  expect(visible.keyEvents).toEqual(['new', 'hset', 'expire']);
  expect(visible.replicas[1]?.events.map(({ kind }) => kind)).toEqual(['granted', 'extended']);
});

describe.each([0, 60_000])('with max-ttl %i, separate effects would show the same', (ttlMsMax) => {
  test.each([
    acquire,
    [...acquire, 'del k'],
    [...acquire, 'hincrby k me -1', 'del k', ...acquire],
    [...acquire, 'pexpire k 9000'],
    [...acquire, 'persist k', 'hset k you 1', 'pexpire k 9000'],
    [...acquire, 'nothing'],
    ['exists k', 'zadd k 1 me', 'pexpire k 5000'],
    ['exists k', 'rpush k me', 'set other 1', 'pexpire k 5000'],
    ['exists k', 'sadd k me', 'sadd k you', 'pexpire k 5000'],
    ['exists k', 'set k me', 'sadd s me', 'sunionstore k s', 'pexpire k 5000'],
    ['exists k', 'setnx k me', 'pexpire k 5000'],
    ['hincrby k me 1', 'pexpire k 5000'],
  ])('for script %#', (...calls) => {
    const separate = observe(calls, { ttlMsMax, merges: false });
    expect(observe(calls, { ttlMsMax }).visible).toEqual(separate.visible);
  });
});

test.each([
  ['RENAME', ['exists k s', 'hincrby s me 1', 'pexpire s 5000', 'rename s k']],
  ['max-ttl', ['exists k', 'hset k me 1']],
])('an expiry from %s is no extension', (_, calls) => {
  const { replicas } = observe(calls, { ttlMsMax: 60_000 }).visible;
  expect(replicas[1]?.events.map(({ kind }) => kind)).toEqual(['granted']);
});

describe('a rollback', () => {
  function create(keyspace: Keyspace): Lease {
    const draft = new Draft('hash');
    draft.set('me', '1');
    keyspace.noteMiss('k');
    keyspace.putCollection(0, 'k', draft);
    const lease = keyspace.find(0, 'k');
    assert(lease !== undefined, 'the key has a lease');
    return lease;
  }
  const open = (): Keyspace => new Keyspace(new CommittedState(1), { leaseGuardPercent: 0 });

  test('undoes a merged effect', () => {
    const keyspace = open();
    const savepoint = keyspace.savepoint();
    keyspace.setExpiry(create(keyspace), 5_000);
    expect(keyspace.effectCount).toBe(1);
    keyspace.rollback(savepoint);
    expect([keyspace.find(0, 'k'), keyspace.size(0), keyspace.lastToken]).toEqual([
      undefined,
      0,
      0,
    ]);
  });

  test('can end between the creation and the expiry', () => {
    const keyspace = open();
    const lease = create(keyspace);
    const savepoint = keyspace.savepoint();
    keyspace.setExpiry(lease, 5_000);
    keyspace.rollback(savepoint);
    expect(keyspace.find(0, 'k')?.expiresAtMs).toBe(NEVER);
  });
});
