import { describe, expect, test } from 'vitest';
import { packStrings } from '../../../src/keyspace/collections/packed.ts';
import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import { error, NULL, OK, type Reply } from '../../../src/resp/reply.ts';
import type { OpaquePacket } from '../../../src/transport/packet.ts';
import {
  type LateWrite,
  lateTag,
  markPrefix,
  requestsOf,
  targetOf,
  type WriteKind,
} from '../clients/late-write.ts';
import { checkCertainty } from './certainty.ts';
import { type Journey, LateChecker } from './late-checker.ts';

const LATE = error('LATE the command was delayed');
const overwrites = 'a late command never overwrites a newer write';
const waits = 'a client that waits gets no early LATE';

interface Times {
  readonly sentMs: number;
  readonly args?: readonly string[];
  readonly hungUpMs?: number;
  readonly unreadMs?: readonly [from: number, until: number];
  readonly pauseMs?: readonly [from: number, until: number];
}

function spansOf(ms: Times['pauseMs']): Journey['pauses'] {
  return ms ? [{ fromMicros: 1_000 * ms[0], untilMicros: 1_000 * ms[1] }] : [];
}

function start() {
  const network = { delayMicrosMax: 300, lossOneIn: 0, duplicateOneIn: 0, holdBackOneIn: 0 };
  let nowMs = 0;
  const partition = { leaders: 1, term: 1 };
  const profile = { tickMs: 50, drift: 0, network, partitionCount: 1 };
  const checker = new LateChecker({ profile, nowMicros: () => 1_000 * nowMs });
  const raft = { lastIndex: 0 };
  const replicaOf = (servingTerm: number) => {
    const keyspace: { effects: readonly unknown[] } = { effects: [] };
    return { servingTerm, appliedIndex: 0, counts: { installedSnapshots: 0 }, raft, keyspace };
  };
  /** The clients use the follower, which applies each entry at once unless it lags. */
  const [follower, leader] = [{ ...replicaOf(0), lags: false }, replicaOf(1)];
  const observe = (atMs: number): void => {
    nowMs = atMs;
    leader.servingTerm = partition.term;
    checker.observe(
      [follower, leader].map((it, at) => ({ nodeId: at + 1, process: { partitions: [it, it] } })),
    );
  };
  const commit = (effects: readonly object[], atMs: number): void => {
    raft.lastIndex += 1;
    leader.appliedIndex = raft.lastIndex;
    leader.keyspace.effects = [];
    if (!follower.lags) follower.appliedIndex = raft.lastIndex;
    observe(atMs);
    const entry = { index: raft.lastIndex, term: partition.term, appendedAtMicros: 1_000 * atMs };
    // The cast is safe: the checker reads only the fields that these tests set.
    checker.committed(effects as AppliedEffect[], entry, partition);
  };
  observe(0);
  const send = (times: Times, own: Partial<LateWrite> = {}, connection: object = {}) => {
    const { sentMs, hungUpMs = Infinity, pauseMs, unreadMs } = times;
    const write: LateWrite = { id: checker.nextId(), kind: 'set', place: 0, ...own };
    const journey: Journey = {
      args: times.args ?? requestsOf(write).at(-1) ?? [],
      sentAtMicros: 1_000 * sentMs,
      arrivesAtMicros: 1_000 * sentMs,
      hungUpAtMicros: 1_000 * hungUpMs,
      socketPauses: spansOf(unreadMs),
      pauses: spansOf(pauseMs),
    };
    checker.sent(write, journey, connection, 1);
    return {
      id: write.id,
      pass(fromMs: number, untilMs: number): void {
        const packet: OpaquePacket = { kind: 'request', body: Buffer.from(journey.args.join()) };
        nowMs = fromMs;
        checker.packetSent(packet);
        nowMs = untilMs;
        checker.packetRead(packet);
      },
      run(atMs: number, token: number | 'removed' = 1, holdCount = 1): void {
        const [key, field] = targetOf(write);
        const value = field === undefined ? '' : packStrings([field, `${holdCount}`]);
        const lease = { key, type: field === undefined ? 'string' : 'hash', value, token };
        const change = token === 'removed' ? { kind: 'delete', key } : { kind: 'put', lease };
        const mark = { kind: 'put', lease: { key: `${markPrefix}${write.id}` } };
        commit([change, mark], atMs);
      },
      reply(atMs: number, reply: Reply = LATE): void {
        observe(atMs);
        checker.written(journey, reply);
        checker.answered(write.id, reply);
      },
    };
  };
  return { checker, send, partition, follower, leader, observe, commit };
}

/** Runs a write that was sent at 0 ms after one that was sent at 600 ms, or after a timeout. */
function overtake(times: Omit<Times, 'sentMs'>, ranMs: number, passMs?: readonly [number, number]) {
  const { send } = start();
  const old = send({ sentMs: 0, ...times });
  const sentMs = ranMs > 1_000 ? 1_000 : 600;
  send({ sentMs }).run(sentMs + 1);
  if (passMs !== undefined) old.pass(...passMs);
  old.run(ranMs);
}

describe('LateChecker', () => {
  test.each([
    [700, false],
    [500, true],
  ])('after a reply without an effect at %i ms, a pipeline is overtaken: %s', (atMs, isLate) => {
    const { send } = start();
    const connection = {};
    const first = send({ sentMs: 0, hungUpMs: 800 }, { kind: 'del' }, connection);
    const second = send({ sentMs: 0, hungUpMs: 800 }, {}, connection);
    if (atMs < 600) first.reply(atMs, NULL);
    send({ sentMs: 600 }).run(601);
    if (atMs > 600) first.reply(atMs, NULL);
    second.pass(900, 901);
    const run = expect(() => second.run(902));
    (isLate ? run : run.not).toThrow(overwrites);
  });

  test.each<[string, Parameters<typeof overtake>]>([
    ['its client hung up during a pause', [{ hungUpMs: 500, pauseMs: [0, 1_000] }, 1_000]],
    ['its client hung up before its node passed it on', [{ hungUpMs: 500 }, 902, [900, 901]]],
    ['its client hung up while a link stalled', [{ hungUpMs: 500 }, 901, [1, 900]]],
    ['its node was paused for 1.2 s', [{ pauseMs: [0, 1_200] }, 1_200]],
    ['the leader was paused for 1.2 s', [{}, 1_200, [1, 1_200]]],
  ])('negative control: rejects an overtaken write if %s', (_, args) => {
    expect(() => overtake(...args)).toThrow(overwrites);
  });

  test.each<[string, Parameters<typeof overtake>]>([
    ['its client waits during a pause of 800 ms', [{ pauseMs: [0, 800] }, 800]],
    ['its client waits while the leader is paused for 800 ms', [{}, 800, [1, 800]]],
    ['its client hung up after a healthy link had taken it', [{ hungUpMs: 500 }, 900, [1, 2]]],
    ['a stall ended while the last roll call was recent', [{ hungUpMs: 690 }, 701, [300, 700]]],
    ['its client hung up after it ran', [{ hungUpMs: 801, pauseMs: [0, 800] }, 800]],
  ])('accepts an overtaken write if %s', (_, args) => {
    expect(() => overtake(...args)).not.toThrow();
  });

  test.each([900, Infinity])(
    'an overloaded node may miss a hang-up during a short pause, but not a long one (until %d ms)',
    (readMs) => {
      const runAfter = (ms: number) => () =>
        overtake({ hungUpMs: 90, pauseMs: [0, ms], unreadMs: [ms, readMs] }, 900);
      expect(runAfter(130)).not.toThrow();
      expect(runAfter(500)).toThrow(overwrites);
    },
  );

  test('accepts and counts a late write after writes of other keys and of its connection', () => {
    const { checker, send } = start();
    const connection = {};
    const old = send({ sentMs: 0, hungUpMs: 500 }, {}, connection);
    send({ sentMs: 100 }, {}, connection).run(101);
    send({ sentMs: 600 }, { place: 1 }).run(601);
    old.run(1_000);
    expect(checker.appliedCount).toBe(1);
  });

  test('a delay begins after the last write of the connection that has run in time', () => {
    const runPipeline = (hungUpMs: number) => () => {
      const { send } = start();
      const connection = {};
      const head = send({ sentMs: 0, hungUpMs }, { place: 1 }, connection);
      const tail = send({ sentMs: 0, hungUpMs }, {}, connection);
      send({ sentMs: 600 }).run(601);
      head.run(800);
      tail.run(1_000);
    };
    expect(runPipeline(900)).not.toThrow();
    expect(runPipeline(700)).toThrow(overwrites);
  });

  test('a delay begins after a counter that the connection has started in time', () => {
    const runPipeline = (hungUpMs: number) => () => {
      const { checker, send, commit } = start();
      const connection = {};
      const key = `${lateTag}1:window`;
      const times = { sentAtMicros: 0, arrivesAtMicros: 0, hungUpAtMicros: 1_000 * hungUpMs };
      checker.sentWindow(key, { args: ['SET', key], pauses: [], ...times }, connection);
      const tail = send({ sentMs: 0, hungUpMs }, {}, connection);
      send({ sentMs: 600 }).run(601);
      commit([{ kind: 'put', lease: { key, type: 'string', value: '0.0' } }], 800);
      tail.run(1_000);
    };
    expect(runPipeline(900)).not.toThrow();
    expect(runPipeline(700)).toThrow(overwrites);
  });

  test('a delay begins after the whole entry of that write', () => {
    const runPipeline = (sharesEntry: boolean) => () => {
      const { send, commit } = start();
      const connection = {};
      const head = send({ sentMs: 0, hungUpMs: 900 }, { place: 1 }, connection);
      const tail = send({ sentMs: 0, hungUpMs: 900 }, {}, connection);
      const rival = send({ sentMs: 600 });
      for (const entry of sharesEntry ? [[head, rival]] : [[head], [rival]]) {
        const marks = entry.map(({ id }) => ({ kind: 'put', lease: { key: markPrefix + id } }));
        commit(marks, 800);
      }
      tail.run(1_000);
    };
    expect(runPipeline(true)).not.toThrow();
    expect(runPipeline(false)).toThrow(overwrites);
  });

  test('negative control: rejects a write that gets LATE and runs, in either order', () => {
    const { send } = start();
    const times = { sentMs: 0, hungUpMs: 500 };
    const [first, second] = [send(times), send(times)];
    first.run(1_000);
    expect(() => first.reply(1_000)).toThrow('never runs');
    second.reply(1_000);
    expect(() => second.run(1_000)).toThrow('never runs');
  });

  test('negative control: rejects LATE for a counter, and OK for a write that is missing', () => {
    const { send } = start();
    const times = { sentMs: 0, hungUpMs: 500 };
    expect(() => send(times, { kind: 'incr' }).reply(1_000)).toThrow('a counter never gets LATE');
    expect(() => send(times).reply(1_000, OK)).toThrow('an acknowledged command ran');
  });

  test('negative control: rejects LATE on a new connection, unless its node lags', () => {
    const drop = (lags: boolean) => () => {
      const { send, follower } = start();
      follower.lags = lags;
      send({ sentMs: 0 }).run(1);
      send({ sentMs: 1_000, hungUpMs: 1_500 }).reply(2_000);
    };
    expect(drop(false)).toThrow('nothing has overtaken');
    expect(drop(true)).not.toThrow();
  });

  test('accepts LATE for a field after the creation of its hash was dropped', () => {
    const { send, follower } = start();
    const connection = {};
    const times = { sentMs: 1_000, hungUpMs: 1_500 };
    follower.lags = true;
    send({ sentMs: 0 }, { kind: 'hdel' }).run(1, 'removed');
    const other = { kind: 'hset', place: 1 } as const;
    send(times, { kind: 'hset' }, connection).reply(2_000);
    send(times, other, connection).reply(2_000);
    expect(() => send(times, other).reply(2_000)).toThrow('nothing has overtaken');
  });

  test('dates a write by its run, although a stuck disk delays its entry', () => {
    const runAt = (ranMs: number) => () => {
      const { send, leader, observe } = start();
      const write = send({ sentMs: 0, hungUpMs: 500 }, { kind: 'setnx' });
      leader.keyspace.effects = ['change', 'mark'];
      observe(ranMs);
      write.run(4_000);
    };
    expect(runAt(1)).not.toThrow();
    expect(runAt(1_000)).toThrow('gets no free lock');
  });

  test('a client that waits may overwrite the writes of the first second', () => {
    const runAfter = (rivalMs: number, times: Omit<Times, 'sentMs'>) => () => {
      const { send } = start();
      const old = send({ sentMs: 0, ...times });
      send({ sentMs: rivalMs }).run(rivalMs + 1);
      old.run(7_000);
    };
    expect(runAfter(600, { pauseMs: [700, 7_000] })).not.toThrow();
    expect(runAfter(600, { pauseMs: [500, 7_000] })).not.toThrow();
    expect(runAfter(600, { pauseMs: [700, 7_000], hungUpMs: 5_000 })).toThrow(overwrites);
    expect(runAfter(1_300, { pauseMs: [1_500, 7_000] })).toThrow(overwrites);
  });

  test('only a flush may be partly late, and only after the same delay', () => {
    const reply = error('UNCERTAIN the command was late in some partitions');
    const calm = { waitedMs: 0, hasInstalledSnapshot: false, isStopping: false, spansLogs: false };
    expect(() => checkCertainty(['FLUSHDB'], reply, calm)).not.toThrow();
    expect(() => checkCertainty(['DEL', 'k'], reply, calm)).toThrow('the documented cases');
    const { send } = start();
    const flush = (sentMs: number) => send({ args: ['FLUSHDB'], sentMs, pauseMs: [0, 5_000] });
    expect(() => flush(4_900).reply(5_100, reply)).not.toThrow();
    expect(() => flush(6_000).reply(6_001, reply)).toThrow(waits);
  });

  test('a client that waits may get LATE only after 0.9 s', () => {
    const { send, follower } = start();
    follower.lags = true;
    send({ sentMs: 0 }).run(1);
    expect(() => send({ sentMs: 4_900, pauseMs: [0, 5_000] }).reply(5_100)).not.toThrow();
    expect(() => send({ sentMs: 0, pauseMs: [0, 800] }).reply(950)).not.toThrow();
    expect(() => send({ sentMs: 0, pauseMs: [0, 650] }).reply(750)).toThrow(waits);
    expect(() => send({ sentMs: 6_000, pauseMs: [0, 5_000] }).reply(6_001)).toThrow(waits);
    expect(() => send({ sentMs: 0 }).reply(750)).toThrow(waits);
    expect(() => send({ sentMs: 0 }).reply(950)).not.toThrow();
    expect(() => send({ sentMs: 500, unreadMs: [100, 500] }).reply(850)).toThrow(waits);
    expect(() => send({ sentMs: 500, unreadMs: [100, 500] }).reply(1_050)).not.toThrow();
  });
});

/** Acquires a lock with the token 1. Its node then pauses from 1 s to 6 s. */
function holdAndPause(acquisition: WriteKind, own: Partial<LateWrite> = {}, holdCount = 1) {
  const { checker, send, partition, leader, observe } = start();
  const connection = {};
  for (let count = 1; count <= holdCount; count += 1) {
    const entry = send({ sentMs: 0 }, { ...own, kind: acquisition }, connection);
    entry.run(1, 1, count);
    entry.reply(2, OK);
  }
  const paused = { sentMs: 1_000, pauseMs: [1_000, 6_000] } as const;
  return {
    checker,
    partition,
    leader,
    observe,
    delayed: (kind: WriteKind, hungUpMs = Infinity) =>
      send({ ...paused, hungUpMs }, { ...own, kind }, connection),
    /** Uses another connection to the paused node. */
    alsoDelayed: (kind: WriteKind) => send({ ...paused, sentMs: 1_100 }, { ...own, kind }),
    meanwhile: (kind: WriteKind, token: number | 'removed', count = 1) =>
      send({ sentMs: 2_100 }, { ...own, kind }).run(2_101, token, count),
  };
}

describe('LateChecker with locks', () => {
  test('accepts and counts a late unlock after a further entry', () => {
    const { checker, delayed, meanwhile } = holdAndPause('enter');
    meanwhile('enter', 1, 2);
    delayed('unlock').run(6_000);
    expect([checker.unlockCount, checker.leftLocks.size]).toEqual([1, 0]);
  });

  test('negative control: rejects LATE for that unlock', () => {
    const { delayed, meanwhile } = holdAndPause('enter');
    meanwhile('enter', 1, 2);
    expect(() => delayed('unlock').reply(6_000)).toThrow('has an older hold');
  });

  test('negative control: rejects LATE from a new leader that has the whole log', () => {
    const { partition, delayed } = holdAndPause('enter');
    Object.assign(partition, { leaders: 2, term: 2 });
    expect(() => delayed('unlock').reply(6_000)).toThrow('nothing has overtaken');
  });

  test('accepts LATE from a leader with a newer snapshot, and counts the lock that stays', () => {
    const { checker, partition, leader, delayed } = holdAndPause('enter');
    Object.assign(partition, { leaders: 2, term: 2 });
    Object.assign(leader, { appliedIndex: 2, counts: { installedSnapshots: 1 } });
    delayed('unlock').reply(6_000);
    expect(checker.leftLocks.size).toBe(1);
  });

  test('accepts LATE for an old hold from a leader that has lost writes in an earlier term', () => {
    const { partition, leader, observe, delayed, meanwhile } = holdAndPause('enter');
    leader.keyspace.effects = ['a new hold'];
    for (const term of [1, 0, 2]) {
      partition.term = term;
      observe(1_500);
    }
    const unlock = delayed('unlock');
    expect(() => unlock.reply(6_000)).toThrow('nothing has overtaken');
    meanwhile('renew', 1);
    expect(() => unlock.reply(6_000)).not.toThrow();
  });

  test('accepts LATE after a late removal that an earlier leader has run', () => {
    const { partition, delayed, alsoDelayed } = holdAndPause('setnx');
    alsoDelayed('del').run(6_000, 'removed');
    Object.assign(partition, { leaders: 2, term: 2 });
    expect(() => delayed('setnx').reply(6_000)).not.toThrow();
  });

  test('negative control: an unlock of a newer hold may get LATE, but not run', () => {
    const { delayed, meanwhile } = holdAndPause('enter');
    meanwhile('unlock', 'removed');
    meanwhile('enter', 2);
    delayed('unlock').reply(6_000);
    expect(() => delayed('unlock').run(6_000, 'removed')).toThrow('ends a newer hold');
  });

  test('accepts a second late unlock from the leader that has only committed the first', () => {
    const { checker, partition, delayed, alsoDelayed, meanwhile } = holdAndPause('enter');
    meanwhile('enter', 1, 2);
    alsoDelayed('unlock').run(6_000);
    partition.term += 1;
    delayed('unlock').run(6_000, 'removed');
    expect(checker.unlockCount).toBe(2);
  });

  test('negative control: a second late unlock of one old hold may get LATE, but not run', () => {
    const { delayed, alsoDelayed, meanwhile } = holdAndPause('enter');
    meanwhile('enter', 1, 2);
    alsoDelayed('unlock').run(6_000);
    delayed('unlock').reply(6_000);
    expect(() => delayed('unlock').run(6_000, 'removed')).toThrow('ends a newer hold');
  });

  test('negative control: the unlock of a second old hold may run, but not get LATE', () => {
    const { delayed, alsoDelayed } = holdAndPause('enter', {}, 2);
    alsoDelayed('unlock').run(6_000);
    expect(() => delayed('unlock').reply(6_000)).toThrow('has an older hold');
    delayed('unlock').run(6_000, 'removed');
  });

  test('negative control: rejects LATE for a reader after a renewal and a new token', () => {
    const { delayed, meanwhile } = holdAndPause('enter', { reader: 'a' });
    meanwhile('renew', 2);
    expect(() => delayed('unlock').reply(6_000)).toThrow('has an older hold');
  });

  test.each(['enter', 'renew'] as const)(
    "a reader's %s needs another reader to get LATE",
    (kind) => {
      const { send } = start();
      const drop = () =>
        send({ sentMs: 1_000, pauseMs: [1_000, 6_000] }, { kind, reader: 'a' }).reply(6_000);
      expect(drop).toThrow('nothing has overtaken');
      send({ sentMs: 2_000 }, { kind: 'renew', reader: 'b' }).run(2_001);
      expect(drop).not.toThrow();
    },
  );

  test('negative control: a read unlock after a further entry may get LATE, but not run', () => {
    const { checker, delayed, meanwhile } = holdAndPause('enter', { reader: 'a' });
    meanwhile('enter', 1, 2);
    delayed('unlock').reply(6_000);
    expect(checker.leftLocks.size).toBe(1);
    expect(() => delayed('unlock').run(6_000)).toThrow('the expiry of a newer hold');
  });

  test.each(['setnx', 'klock'] as const)(
    'negative control: %s must not run after a hang-up',
    (kind) => {
      const { delayed } = holdAndPause('set');
      delayed(kind, 1_500).reply(6_000);
      delayed(kind).run(6_000);
      expect(() => delayed(kind, 1_500).run(6_000)).toThrow('gets no free lock');
    },
  );

  test('negative control: rejects LATE for a plain SET, and for an acquisition that waits', () => {
    const { delayed } = holdAndPause('set');
    expect(() => delayed('set', 1_500).reply(6_000)).toThrow('nothing has overtaken');
    expect(() => delayed('setnx').reply(6_000)).toThrow('nothing has overtaken');
  });

  test('negative control: a late write may run after a late removal, but not get LATE', () => {
    const { delayed, alsoDelayed } = holdAndPause('setnx');
    alsoDelayed('del').run(6_000, 'removed');
    expect(() => delayed('setnx').reply(6_000)).toThrow('a late removal overtakes no other');
    expect(() => delayed('setnx').run(6_000, 2)).not.toThrow();
  });

  test('negative control: an acquisition may read nil only if the lock was held meanwhile', () => {
    const { delayed, meanwhile } = holdAndPause('del');
    const { send } = start();
    expect(() => send({ sentMs: 0 }, { kind: 'setnx' }).reply(1_000, NULL)).toThrow('reads nil');
    meanwhile('setnx', 2);
    meanwhile('del', 'removed');
    expect(() => delayed('setnx').reply(6_000, NULL)).not.toThrow();
  });

  test('negative control: a removal in time still overtakes a late write', () => {
    const { delayed, meanwhile } = holdAndPause('setnx');
    meanwhile('del', 'removed');
    delayed('setnx').reply(6_000);
    expect(() => delayed('setnx').run(6_000, 2)).toThrow(overwrites);
  });
});
