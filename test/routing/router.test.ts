import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { partitionOfSlot, slotOf } from '../../src/keyspace/slot.ts';
import { OK, type Reply } from '../../src/resp/reply.ts';
import { Routed } from './routed.ts';
import { plainReply, SmallCluster } from './small-cluster.ts';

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

function textsOf(reply: Reply | undefined): string[] {
  if (reply?.kind !== 'array') return [];
  return reply.items.map((item) => (item.kind === 'bulk' ? item.value : item.kind));
}

describe('routing', () => {
  test('a key is written in the partition that owns its slot, and in no other', () => {
    const routed = new Routed(4).lead();
    const keys = keysOfEach(4);
    for (const key of keys) routed.run('SET', key, 'me');
    routed.settle();
    const held = routed.partitions.map(({ keyspace }) =>
      [...keyspace.leases(0)].map(({ key }) => key),
    );
    expect(held).toEqual([[], ...keys.map((key) => [key])]);
  });

  test('keys in two slots are refused with CROSSSLOT, and nothing is written', () => {
    const routed = new Routed(4).lead();
    const outcome = routed.say('MSET a 1 b 2');
    expect(outcome.isDone).toBe(true);
    expect(outcome.reply).toEqual(crossSlot);
    expect(routed.partitions.every(({ keyspace }) => keyspace.effectCount === 0)).toBe(true);
  });

  test('keys with the same hash tag can be combined, and all keys in a single partition', () => {
    expect(new Routed(4).lead().say('MSET {t}a 1 {t}b 2').reply).toMatchObject({ text: 'OK' });
    expect(new Routed(1).lead().say('MSET a 1 b 2').reply).toMatchObject({ text: 'OK' });
  });

  test('a command for all partitions returns once all of them have replied', () => {
    const routed = new Routed(3).lead();
    for (const key of keysOfEach(3)) routed.run('SET', key, 'me');
    const outcome = routed.say('DBSIZE');
    for (const id of [1, 2]) {
      routed.settle(id);
      expect(outcome.isDone).toBe(false);
    }
    routed.settle(3);
    expect(outcome.isDone).toBe(true);
    expect(outcome.reply).toEqual({ kind: 'integer', value: 3 });
  });

  test('every command waits until there is a leader, and then runs', () => {
    const routed = new Routed(2);
    const outcomes = ['GET k', 'DBSIZE', 'SCAN 0', 'SCRIPT EXISTS x'].map((line) =>
      routed.say(line),
    );
    outcomes.push(routed.router.watch(routed.client, ['k']), routed.transaction('GET k'));
    routed.settle();
    expect(outcomes.some(({ isDone }) => isDone)).toBe(false);
    routed.lead().settle();
    expect(outcomes.every(({ isDone }) => isDone)).toBe(true);
    expect(outcomes.map(({ reply }) => reply.kind)).not.toContain('error');
  });
});

test('a command for all partitions that starts late in a turn delays no other command', () => {
  const routed = new Routed(1).lead();
  routed.turn.begin();
  routed.clock.micros += limits.turnMicrosMax;
  routed.say('KEYS *');
  expect(routed.say('SET a b').reply).toEqual(OK);
});

test('SCAN visits all partitions with one cursor and returns every key once', () => {
  const routed = new Routed(3).lead();
  const keys = Array.from({ length: 50 }, (_, at) => `key:${at}`);
  for (const key of keys) routed.run('SET', key, 'me');
  routed.settle();
  const seen: string[] = [];
  let cursor = '0';
  for (let step = 0; step < 100; step += 1) {
    const outcome = routed.run('SCAN', cursor, 'COUNT', '4');
    routed.settle();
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
    const routed = new Routed(4).lead();
    const outcome = routed.transaction('SET {t}a 1', 'GET {t}a', 'INCR {t}a');
    expect(outcome.isDone).toBe(false);
    routed.settle();
    expect(outcome.isDone).toBe(true);
    expect(outcome.reply).toMatchObject({
      items: [{ text: 'OK' }, { value: '1' }, { value: 2 }],
    });
  });

  test('with keys in several slots are refused and end all watches', () => {
    const routed = new Routed(4).lead();
    const [here = '', there = ''] = keysOfEach(4);
    routed.router.watch(routed.client, [here]);
    expect(routed.exec(`SET ${there} 1`)).toEqual(crossSlot);
    expect(routed.session.watchedKeys).toEqual([]);
    routed.settle();
    expect(routed.say(`GET ${there}`).reply).toEqual({ kind: 'null' });
  });

  test('do nothing if a watched key was changed and changed back', () => {
    const routed = new Routed(1).lead();
    routed.router.watch(routed.client, ['k']);
    routed.say('SET k me');
    routed.say('DEL k');
    expect(routed.exec('SET other 1')).toEqual({ kind: 'null-array' });
    expect(routed.say('GET other').reply).toEqual({ kind: 'null' });
  });

  test('end all watches, so that later transactions run', () => {
    const routed = new Routed(1).lead();
    routed.router.watch(routed.client, ['k', 'k', 'other']);
    expect(routed.session.watchedKeys).toHaveLength(2);
    expect(routed.exec('SET k 1')).toMatchObject({ kind: 'array' });
    expect(routed.session.watchedKeys).toEqual([]);
    expect(routed.partitions[1]?.keyspace.watchedVersion(0, 'k')).toBe(-1);
    expect(routed.exec('SET k 2')).toMatchObject({ kind: 'array' });
  });

  test('a key stays watched until the last session stops watching it', () => {
    const routed = new Routed(1).lead();
    const other = routed.open();
    routed.router.watch(routed.client, ['k']);
    routed.router.watch(other, ['k']);
    routed.router.unwatch(other);
    routed.say('SET k me');
    expect(routed.exec('GET k')).toEqual({ kind: 'null-array' });
  });

  test('are refused and write nothing if their effects are too large for the log', () => {
    const routed = new Routed(1).lead();
    const value = 'v'.repeat(valueBytesMax);
    const appends = Math.ceil(transactionEffectBytesMax / valueBytesMax) + 1;
    routed.run('SET', 'k', value.slice(appends));
    routed.settle();
    const queue = Array.from({ length: appends }, () => 'APPEND k x');
    const outcome = routed.transaction(...queue);
    expect(routed.partitions[1]?.keyspace.effectCount).toBe(0);
    routed.settle();
    expect(outcome.reply).toEqual(tooLarge);
    expect(routed.say('STRLEN k').reply).toEqual({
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
    const routed = new Routed(1).lead();
    routed.run('SET', 'k', 'v'.repeat(valueBytesMax));
    routed.settle();
    const reads = Math.ceil(replyBytesMax / valueBytesMax);
    const queue = Array.from({ length: reads }, () => 'GET k');
    const outcome = routed.transaction('SET other 1', ...queue, 'RENAME missing k');
    expect(routed.partitions[1]?.keyspace.effectCount).toBe(0);
    routed.settle();
    expect(outcome.reply).toEqual(tooLong);
    expect(routed.exec('SET other 1', ...queue.slice(1)).kind).toBe('array');
  });
});

describe('scripts, which partition 0 stores', () => {
  const source = "return redis.call('set', KEYS[1], 'me')";

  test('a new script waits for both partitions that it changes', () => {
    for (const [first, second] of [
      [0, 1],
      [1, 0],
    ]) {
      const routed = new Routed(1).lead();
      const outcome = routed.run('EVAL', source, '1', 'k');
      routed.settle(first);
      expect(outcome.isDone).toBe(false);
      routed.settle(second);
      expect(outcome.isDone).toBe(true);
      expect(outcome.reply).toMatchObject({ text: 'OK' });
    }
  });

  test('a known script waits only for its own partition', () => {
    const routed = new Routed(1).lead();
    routed.run('SCRIPT', 'LOAD', source);
    routed.settle();
    const outcome = routed.run('EVAL', source, '1', 'k');
    routed.settle(1);
    expect(outcome.isDone).toBe(true);
  });

  test('a script whose source is not durable yet delays the replies of every client', () => {
    const routed = new Routed(1).lead();
    const loaded = routed.run('SCRIPT', 'LOAD', 'return 1').reply;
    const sha1 = loaded.kind === 'bulk' ? loaded.value : '';
    routed.settle(1);
    const outcome = routed.run('EVALSHA', sha1, '0');
    expect(outcome.reply).toEqual({ kind: 'integer', value: 1 });
    routed.settle(1);
    expect(outcome.isDone).toBe(false);
    routed.settle(0);
    expect(outcome.isDone).toBe(true);
  });
});
