import { afterEach, beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { plainReply } from '../../harness/small-client.ts';
import { stateOf, talk } from '../../routing/wire.ts';
import {
  type Args,
  enter,
  extend,
  leave,
  permit,
  REFUSED,
  recover,
  redlock,
  renewPermit,
  script,
  spring,
  steal,
} from './recovering-cluster.ts';

// These tests concern the time after the first minute, which `first-minute.test.ts` covers.
const { recoveryMinuteMs } = limits;
beforeEach(() => void Object.assign(limits, { recoveryMinuteMs: 0 }));
afterEach(() => void Object.assign(limits, { recoveryMinuteMs }));

describe('an acquisition of 3 s is refused for 3 s, and leaves nothing behind', () => {
  test.each<[string, Args, ...Args[]]>([
    ['SET NX', 'SET k b NX PX 3000'],
    ['SET NX of a number', 'SET k 1 NX EX 3'],
    ['KLOCK', 'KLOCK k b 3000'],
    ['KLOCK with SESSION', 'KLOCK k b 3000 SESSION'],
    ['KMLOCK', 'KMLOCK 2 k other b 3000'],
    ['a script that checks first', script(redlock, 'b', '3000')],
    ['a reentrant script', script(enter, 'b', '3000')],
    ['KLOCK in a script', script("return redis.call('klock', KEYS[1], 'b', 3000)")],
    [
      'SETNX and PEXPIRE in a script',
      script("redis.call('setnx', KEYS[1], 'b') return redis.call('pexpire', KEYS[1], 3000)"),
    ],
    ['joining readers', 'KLOCK k b 3000 SHARED', 'KLOCK k a 60000 SHARED'],
    ['joining a semaphore', 'KLOCK k b 3000 LIMIT 2', 'KLOCK k a 60000 LIMIT 2'],
    ['joining a sorted set', script(permit, 'b', '3000'), script(permit, 'a', '60000')],
    ['repeating KLOCK', 'KLOCK k a 3000', 'KLOCK k a 60000'],
    ['re-entering a hash', script(enter, 'a', '3000'), script(enter, 'a', '60000')],
    ['taking over a stale lock', script(steal, '9', '3000'), 'SET k 1 NX PX 60000'],
  ])('%s', (_, args, ...restored) => {
    const { cluster, ask } = recover(...restored);
    const stored = () => cluster.node(2).partition(1).keyspace.committed.find(0, 'k');
    const before = stored();
    expect(ask(args)).toEqual(REFUSED);
    cluster.run(2_800);
    expect([ask(args), stored()]).toEqual([REFUSED, before]);
    cluster.run(300);
    expect(`${ask(args)}`).toMatch(/^(OK|[1-9][\d,]*)$/);
  });

  test.each([
    ['SET NX', [], ['SET k b NX PX 3000']],
    ['SETNX and EXPIRE', [], ['SETNX k b', 'EXPIRE k 3']],
    ['a SET after WATCH', ['k'], ['SET k b PX 3000']],
    ['ZADD and PEXPIRE', [], ['ZADD k 1 b', 'PEXPIRE k 3000', 'ZRANK k b']],
  ])('a transaction with %s', (_, watched, lines) => {
    const { cluster, ask } = recover();
    const run = () => {
      const client = cluster.node(1).open();
      if (watched.length > 0) client.watch(...watched);
      cluster.settle();
      const answer = client.transaction(...lines);
      cluster.settle();
      return plainReply(answer);
    };
    expect([run(), ask('EXISTS k')]).toEqual([REFUSED, 0]);
    cluster.run(3_100);
    expect([run(), ask('EXISTS k')]).toEqual([expect.any(Array), 1]);
  });
});

describe('in a recovery period', () => {
  const held = 'SET k a NX PX 60000';
  const entered = script(enter, 'a', '60000');
  test.each<[string, Args, unknown, ...Args[]]>([
    ['a plain SET', 'SET k b PX 60000', 'OK'],
    ['SETNX', 'SETNX k b', 1],
    ['a rate limit', 'CL.THROTTLE k 5 5 60', expect.any(Array)],
    [
      'a counter',
      script("redis.call('incr', KEYS[1]) return redis.call('expire', KEYS[1], 60)"),
      1,
    ],
    [
      'a counter that SET NX starts',
      script("redis.call('set', KEYS[1], 0, 'EX', 60, 'NX') return redis.call('incr', KEYS[1])"),
      1,
    ],
    [
      'a counter in a hash',
      script("redis.call('hincrby', KEYS[1], 'n', 1) return redis.call('expire', KEYS[1], 60)"),
      1,
    ],
    [
      'a list',
      script("redis.call('rpush', KEYS[1], 1) return redis.call('expire', KEYS[1], 60)"),
      1,
    ],
    ['KEXTEND', 'KEXTEND k a 90000', expect.any(Number), held],
    ['an extension with SET', 'SET k a PX 90000 IFEQ a', 'OK', held],
    ["ShedLock's extension", 'SET k later XX PX 90000', 'OK', held],
    ['an extension by a script', script(extend, 'a', '90000'), 1, held],
    ['an extension that would also take a free lock', script(spring, 'a', '90000'), 1, held],
    ['the renewal of a permit', script(renewPermit, 'a', '90000'), 1, script(permit, 'a', '60000')],
    ['KUNLOCK', 'KUNLOCK k a', 1, 'KLOCK k b 60000 SHARED', 'KLOCK k a 60000 SHARED'],
    ["Redisson's inner unlock", script(leave, 'a', '60000'), 1, entered, entered],
    ["Redisson's last unlock", script(leave, 'a', '60000'), 1, entered],
    ['a request for a held lock', 'KLOCK k b 60000', null, held],
  ])('%s gets its usual reply', (_, args, reply, ...restored) => {
    expect(recover(...restored).ask(args)).toEqual(reply);
  });

  test('a waiter is served when its time has come, and a shorter one passes it', () => {
    const { cluster, send, ask } = recover();
    const long = send('KLOCK k long 4000 WAIT 9000');
    const later = send('KMLOCK 1 k later 4000 WAIT 9000');
    const short = send('KLOCK k short 1000 WAIT 9000');
    const states = () => [long, later, short].map(({ isDone }) => isDone);
    expect(states()).toEqual([false, false, false]);
    cluster.run(1_100);
    expect([states(), ask('KUNLOCK k short')]).toEqual([[false, false, true], 1]);
    cluster.run(2_700);
    expect([states(), ask('GET k')]).toEqual([[false, false, true], null]);
    cluster.run(300);
    expect([states(), ask('KUNLOCK k long'), ask('GET k')]).toEqual([
      [true, false, true],
      1,
      'later',
    ]);
  });

  test('a waiting writer whose time has not come keeps no reader out', () => {
    const { cluster, send, ask } = recover();
    send('KLOCK k writer 60000 WAIT 9000');
    cluster.run(1_100);
    const readers = [ask('KLOCK k a 1000 SHARED'), ask('KLOCK k b 1000 SHARED')];
    expect(readers).toEqual([expect.any(Number), expect.any(Number)]);
  });

  test.each([
    'KLOCK k b 60000 WAIT 2000',
    'KLOCK k b 60000 WAIT 2000 GET',
    'KMLOCK 1 k b 60000 WAIT 2000',
  ])('%s ends with the refusal, also if a restored lease expires meanwhile', (args) => {
    for (const restored of [[], ['KLOCK k a 500']]) {
      const { cluster, send, ask } = recover(...restored);
      const answer = send(args);
      cluster.run(1_900);
      expect(answer.isDone).toBe(false);
      cluster.run(300);
      expect([plainReply(answer), ask('EXISTS k')]).toEqual([REFUSED, 0]);
    }
  });

  test('a wait whose time has come ends with nil if another client holds the lock', () => {
    const { cluster, send } = recover();
    const answers = [send('KLOCK k a 2000 WAIT 3000'), send('KLOCK k b 2000 WAIT 3000')];
    cluster.run(3_200);
    expect(answers.map(plainReply)).toEqual([expect.any(Number), null]);
  });

  test('a wait with ASYNC is queued, also after another command', () => {
    const { cluster } = recover();
    const client = cluster.node(1).open();
    const replies = talk(client, 'GET k', 'KLOCK k b 2000 WAIT 9000 ASYNC 1');
    expect(replies).toMatch(/QUEUED/);
    expect(talk(client, 'GET k', 'KLOCK j b 2000 WAIT 0 ASYNC 2')).toMatch(/TRYAGAIN/);
    cluster.run(2_100);
    expect(stateOf(cluster, 'k')).toBe('b +0');
  });

  test('a waiter that has left gets no lock', () => {
    const { cluster, ask } = recover();
    const client = cluster.node(1).open();
    client.say('KLOCK k b 2000 WAIT 9000');
    cluster.run(500);
    client.close();
    cluster.run(1_800);
    expect(ask('EXISTS k')).toBe(0);
  });

  test('the next leader continues the period, and its waits', () => {
    const { cluster, send, ask } = recover();
    const answer = send('KLOCK k b 9000 WAIT 60000');
    cluster.lead(3).run(5_000);
    expect([answer.isDone, ask('KLOCK j b 9000')]).toEqual([false, REFUSED]);
    cluster.run(6_000);
    expect(plainReply(answer)).toEqual(expect.any(Number));
  });

  test.each(['FLUSHALL', 'FLUSHDB'])('%s neither ends nor restarts it', (flush) => {
    const { cluster, ask } = recover('SET k a');
    cluster.run(1_100);
    expect([ask(flush), ask('DBSIZE')]).toEqual(['OK', 0]);
    expect([ask('SET k b NX PX 2000'), ask('SET k b NX PX 1000')]).toEqual([REFUSED, 'OK']);
  });

  test('FENCEPOST END-RECOVERY ends it for waiters too, and a new one can begin', () => {
    const { cluster, send, ask, begin } = recover();
    const answer = send('KLOCK k b 60000 WAIT 9000');
    expect([ask('FENCEPOST END-RECOVERY'), ask('FENCEPOST END-RECOVERY')]).toEqual([1, 0]);
    cluster.run(100);
    expect([plainReply(answer), ask('SET j b NX EX 60')]).toEqual([expect.any(Number), 'OK']);
    begin();
    expect(ask('SET i b NX EX 60')).toEqual(REFUSED);
  });

  test('a lock of a week is refused only until the period reaches its limit', () => {
    const week = 'SET k b NX EX 604800';
    expect(recover().ask(week)).toContain('for 86400 s');
    const { recoveryPeriodMsMax } = limits;
    onTestFinished(() => void Object.assign(limits, { recoveryPeriodMsMax }));
    Object.assign(limits, { recoveryPeriodMsMax: 2_000 });
    const { cluster, ask } = recover();
    cluster.run(1_800);
    expect(ask(week)).toEqual(REFUSED);
    cluster.run(300);
    expect(ask(week)).toBe('OK');
  });
});
