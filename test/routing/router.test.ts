import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { partitionOfSlot, slotOf } from '../../src/keyspace/slot.ts';
import type { Reply } from '../../src/resp/reply.ts';
import type { Client } from '../harness/small-client.ts';
import { plainReply } from '../harness/small-client.ts';
import { openSingle, SmallCluster } from '../harness/small-cluster.ts';

const crossSlot = { kind: 'error', text: "CROSSSLOT Keys in request don't hash to the same slot" };

const { transactionEffectBytesMax, replyBytesMax, valueBytesMax } = limits;
const tooLarge = {
  kind: 'error',
  text:
    `ERR the transaction would write more than ${transactionEffectBytesMax} bytes; ` +
    'nothing was written',
};
const tooLong = {
  kind: 'error',
  text: `ERR the reply is larger than ${replyBytesMax} bytes; nothing was written`,
};

/** Returns one key for each partition from 1 to `count`. */
function keysOfEach(count: number): string[] {
  const keys: string[] = [];
  for (let at = 0; keys.filter((key) => key !== undefined).length < count; at += 1) {
    keys[partitionOfSlot(slotOf(`k${at}`), count) - 1] ??= `k${at}`;
  }
  return keys;
}

/** Returns a client of the leader of three nodes, whose partitions can commit one by one. */
function openLeader(partitionCount = 1): Client {
  return new SmallCluster({ partitionCount }).lead(1).node(1).open();
}

function textsOf(reply: Reply | undefined): string[] {
  if (reply?.kind !== 'array') return [];
  return reply.items.map((item) => (item.kind === 'bulk' ? item.value : item.kind));
}

describe('routing', () => {
  test('a key is written in the partition that owns its slot, and in no other', () => {
    const client = openSingle({ partitionCount: 4 });
    const keys = keysOfEach(4);
    for (const key of keys) client.run('SET', key, 'me');
    client.node.cluster.settle();
    const held = client.node.partitions.map(({ keyspace }) =>
      [...keyspace.leases(0)].map(({ key }) => key),
    );
    expect(held).toEqual([[], ...keys.map((key) => [key])]);
  });

  test('keys in two slots are refused with CROSSSLOT, and nothing is written', () => {
    const client = openSingle({ partitionCount: 4 });
    const outcome = client.say('MSET a 1 b 2');
    expect(outcome.isDone).toBe(true);
    expect(outcome.reply).toEqual({ ...crossSlot, reason: 'partitions' });
    expect(client.node.partitions.every(({ keyspace }) => keyspace.effectCount === 0)).toBe(true);
  });

  test('keys with the same hash tag can be combined, and all keys in a single partition', () => {
    expect(openSingle({ partitionCount: 4 }).say('MSET {t}a 1 {t}b 2').reply).toMatchObject({
      text: 'OK',
    });
    expect(openSingle().say('MSET a 1 b 2').reply).toMatchObject({ text: 'OK' });
  });

  test('a command for all partitions returns once all of them have replied', () => {
    const client = openLeader(3);
    for (const key of keysOfEach(3)) client.run('SET', key, 'me');
    const outcome = client.say('DBSIZE');
    for (const id of [1, 2]) {
      client.node.cluster.settleOnly(id);
      expect(outcome.isDone).toBe(false);
    }
    client.node.cluster.settleOnly(3);
    expect(outcome.isDone).toBe(true);
    expect(outcome.reply).toEqual({ kind: 'integer', value: 3 });
  });

  test('every command waits until there is a leader, and then runs', () => {
    const cluster = new SmallCluster({ nodeCount: 1, partitionCount: 2 });
    const client = cluster.node(1).open();
    const outcomes = ['GET k', 'DBSIZE', 'SCAN 0', 'SCRIPT EXISTS x'].map((line) =>
      client.node.open().say(line),
    );
    outcomes.push(client.watch('k'), client.transaction('GET k'));
    client.node.cluster.settle();
    expect(outcomes.some(({ isDone }) => isDone)).toBe(false);
    cluster.lead(1);
    expect(outcomes.every(({ isDone }) => isDone)).toBe(true);
    expect(outcomes.map(({ reply }) => reply.kind)).not.toContain('error');
  });
});

test('a command for all partitions that starts late in a turn delays no other command', () => {
  const client = openSingle();
  client.node.turn.begin();
  client.node.clock.micros += limits.turnMicrosMax;
  // The connection has already admitted these commands.
  const { dispatcher } = client.node.services;
  dispatcher.dispatch(client.connection, ['KEYS', '*']);
  dispatcher.dispatch(client.connection, ['SET', 'a', 'b']);
  expect(client.node.partition(1).keyspace.find(0, 'a')?.value).toBe('b');
});

test('SCAN visits all partitions with one cursor and returns every key once', () => {
  const client = openSingle({ partitionCount: 3 });
  const keys = Array.from({ length: 50 }, (_, at) => `key:${at}`);
  for (const key of keys) client.run('SET', key, 'me');
  client.node.cluster.settle();
  const seen: string[] = [];
  let cursor = '0';
  for (let step = 0; step < 100; step += 1) {
    const outcome = client.run('SCAN', cursor, 'COUNT', '4');
    client.node.cluster.settle();
    const { reply } = outcome;
    if (reply.kind !== 'array') break;
    const [next, found] = reply.items;
    seen.push(...textsOf(found));
    cursor = next?.kind === 'bulk' ? next.value : '';
    if (cursor === '0') break;
  }
  expect(cursor).toBe('0');
  expect(seen.sort()).toEqual(keys.sort());
});

describe('transactions', () => {
  test('run atomically, and their reply waits until their entry is durable', () => {
    const client = openSingle({ partitionCount: 4 });
    const outcome = client.transaction('SET {t}a 1', 'GET {t}a', 'INCR {t}a');
    expect(outcome.isDone).toBe(false);
    client.node.cluster.settle();
    expect(outcome.isDone).toBe(true);
    expect(outcome.reply).toMatchObject({
      items: [{ text: 'OK' }, { value: '1' }, { value: 2 }],
    });
  });

  test('with keys in several slots are refused and end all watches', () => {
    const client = openSingle({ partitionCount: 4 });
    const [here = '', there = ''] = keysOfEach(4);
    client.watch(here);
    expect(client.exec(`SET ${there} 1`)).toEqual({ ...crossSlot, reason: 'partitions' });
    expect(client.session.watchedKeys).toEqual([]);
    client.node.cluster.settle();
    expect(client.say(`GET ${there}`).reply).toEqual({ kind: 'null' });
  });

  test('do nothing if a watched key was changed and changed back', () => {
    const client = openSingle();
    client.watch('k');
    client.say('SET k me');
    client.say('DEL k');
    expect(client.exec('SET other 1')).toEqual({ kind: 'null-array' });
    expect(client.say('GET other').reply).toEqual({ kind: 'null' });
  });

  test('end all watches, so that later transactions run', () => {
    const client = openSingle();
    client.watch('k', 'k', 'other');
    expect(client.session.watchedKeys).toHaveLength(2);
    expect(client.exec('SET k 1')).toMatchObject({ kind: 'array' });
    expect(client.session.watchedKeys).toEqual([]);
    expect(client.node.partitions[1]?.keyspace.watchedVersion(0, 'k')).toBe(-1);
    expect(client.exec('SET k 2')).toMatchObject({ kind: 'array' });
  });

  test('a key stays watched until the last session stops watching it', () => {
    const client = openSingle();
    const other = client.node.open();
    client.watch('k');
    other.watch('k');
    other.say('UNWATCH');
    client.say('SET k me');
    expect(client.exec('GET k')).toEqual({ kind: 'null-array' });
  });

  test('are refused and write nothing if their effects are too large for the log', () => {
    const client = openSingle();
    const value = 'v'.repeat(valueBytesMax);
    const appends = Math.ceil(transactionEffectBytesMax / valueBytesMax) + 1;
    client.run('SET', 'k', value.slice(appends));
    client.node.cluster.settle();
    const queue = Array.from({ length: appends }, () => 'APPEND k x');
    const outcome = client.transaction(...queue);
    expect(client.node.partitions[1]?.keyspace.effectCount).toBe(0);
    client.node.cluster.settle();
    expect(outcome.reply).toEqual({ ...tooLarge, reason: 'written_bytes' });
    expect(client.say('STRLEN k').reply).toEqual({
      kind: 'integer',
      value: value.length - appends,
    });
  });
});

describe('long replies', () => {
  test('become errors on every node, and the writes of the command or script are undone', () => {
    const cluster = new SmallCluster().lead(1);
    cluster.node(1).open().run('SET', 'large', 'v'.repeat(valueBytesMax));
    cluster.settle();
    // A single MGET can read the same large value thousands of times.
    const names = Array.from({ length: replyBytesMax / valueBytesMax }, () => 'large');
    const source = `redis.call('set', KEYS[1], 'me') return string.rep('x', ${replyBytesMax})`;
    for (const nodeId of [1, 2]) {
      const session = cluster.node(nodeId).open();
      const outcomes = [
        session.run('MGET', ...names),
        session.run('EVAL', source, '1', 'k'),
        session.run('EXISTS', 'k'),
      ];
      cluster.settle();
      expect(outcomes.map(plainReply)).toEqual([tooLong.text, tooLong.text, 0]);
    }
  });
});

describe('transactions with long replies', () => {
  test('are refused as soon as they are too long, and write nothing', () => {
    const client = openSingle();
    client.run('SET', 'k', 'v'.repeat(valueBytesMax));
    client.node.cluster.settle();
    const reads = Math.ceil(replyBytesMax / valueBytesMax);
    const queue = Array.from({ length: reads }, () => 'GET k');
    const outcome = client.transaction('SET other 1', ...queue, 'RENAME missing k');
    expect(client.node.partitions[1]?.keyspace.effectCount).toBe(0);
    client.node.cluster.settle();
    expect(outcome.reply).toEqual({ ...tooLong, reason: 'reply_size' });
    expect(client.exec('SET other 1', ...queue.slice(1)).kind).toBe('array');
  });
});

describe('scripts, which partition 0 stores', () => {
  const source = "return redis.call('set', KEYS[1], 'me')";

  test('a new script waits for both partitions that it changes', () => {
    for (const [first, second] of [
      [0, 1],
      [1, 0],
    ] as const) {
      const client = openLeader();
      const outcome = client.run('EVAL', source, '1', 'k');
      client.node.cluster.settleOnly(first);
      expect(outcome.isDone).toBe(false);
      client.node.cluster.settleOnly(second);
      expect(outcome.isDone).toBe(true);
      expect(outcome.reply).toMatchObject({ text: 'OK' });
    }
  });

  test('a known script waits only for its own partition', () => {
    const client = openLeader();
    client.run('SCRIPT', 'LOAD', source);
    client.node.cluster.settle();
    const outcome = client.run('EVAL', source, '1', 'k');
    client.node.cluster.settleOnly(1);
    expect(outcome.isDone).toBe(true);
  });

  test('a script whose source is not durable yet delays the replies of every client', () => {
    const client = openLeader();
    const loaded = client.run('SCRIPT', 'LOAD', 'return 1').reply;
    const sha1 = loaded.kind === 'bulk' ? loaded.value : '';
    client.node.cluster.settleOnly(1);
    const outcome = client.node.open().run('EVALSHA', sha1, '0');
    expect(outcome.reply).toEqual({ kind: 'integer', value: 1 });
    client.node.cluster.settleOnly(1);
    expect(outcome.isDone).toBe(false);
    client.node.cluster.settleOnly(0);
    expect(outcome.isDone).toBe(true);
  });
});
