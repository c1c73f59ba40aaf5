import { describe, expect, test } from 'vitest';
import { cancellableIdOf } from '../../../src/keyspace/grant.ts';
import { encodeReply, type Reply } from '../../../src/resp/reply.ts';
import { callerWith } from '../../caller.ts';
import { OnePartition } from '../one-partition.ts';

function onePartition(leaseGuardPercent = 0): OnePartition {
  const partition = new OnePartition({ leaseGuardPercent });
  partition.advanceClock(1);
  return partition;
}

function text(reply: Reply): string {
  return encodeReply(reply, 2).replaceAll('\r\n', ' ').trim();
}

describe('KLOCK', () => {
  test('grants a free lock with the next token, starting at 1', () => {
    const partition = onePartition();
    expect(text(partition.runLine('KLOCK a me 1000'))).toBe(':1');
    expect(text(partition.runLine('KLOCK b me 1000'))).toBe(':2');
    expect(text(partition.runLine('PTTL a'))).toBe(':1000');
  });

  test('returns nil if another owner holds the lock, and uses up no token', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 1000');
    expect(text(partition.runLine('KLOCK a you 1000'))).toBe('$-1');
    expect(text(partition.runLine('KLOCK b you 1000'))).toBe(':2');
  });

  test('returns the same token to the same owner and keeps the later expiry', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 5000');
    expect(text(partition.runLine('KLOCK a me 1000'))).toBe(':1');
    expect(text(partition.runLine('PTTL a'))).toBe(':5000');
    partition.advanceClock(3000);
    expect(text(partition.runLine('KLOCK a me 4000'))).toBe(':1');
    expect(text(partition.runLine('PTTL a'))).toBe(':4000');
  });

  test('writes the lease again for the same owner, even if its expiry stays', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 5000');
    const before = partition.keyspace.find(0, 'a');
    partition.runLine('KLOCK a me 5000');
    expect(partition.keyspace.find(0, 'a')).toEqual(before);
    expect(partition.keyspace.find(0, 'a')).not.toBe(before);
  });

  test('adds no expiry if its owner holds the lock without one', () => {
    const partition = onePartition();
    partition.runLine('SET a me');
    expect(text(partition.runLine('KLOCK a me 1000'))).toBe(':1');
    expect(text(partition.runLine('PTTL a'))).toBe(':-1');
  });

  test('grants an expired lock to another owner with a larger token', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 1000');
    partition.advanceClock(999);
    expect(text(partition.runLine('KLOCK a you 1000'))).toBe('$-1');
    partition.advanceClock(1);
    expect(text(partition.runLine('KLOCK a you 1000'))).toBe(':2');
  });

  test('rejects an empty owner, which all clients would share', () => {
    const partition = onePartition();
    const message = '-ERR the owner is empty';
    expect(text(partition.run('KLOCK', 'a', '', '1000'))).toBe(message);
    expect(text(partition.run('KLOCK', 'a', '', '1000', 'LIMIT', '2'))).toBe(message);
    expect(text(partition.run('KMLOCK', '1', 'a', '', '1000'))).toBe(message);
    expect(text(partition.runLine('DBSIZE'))).toBe(':0');
  });

  test('rejects an invalid time to live', () => {
    const partition = onePartition();
    const invalid = "-ERR invalid expire time in 'klock' command";
    expect(text(partition.runLine('KLOCK a me 0'))).toBe(invalid);
    expect(text(partition.runLine('KLOCK a me -1'))).toBe(invalid);
    expect(text(partition.runLine('KLOCK a me 9223372036854775807'))).toBe(invalid);
    const noInteger = '-ERR value is not an integer or out of range';
    expect(text(partition.runLine('KLOCK a me 1.5'))).toBe(noInteger);
    expect(text(partition.runLine('KLOCK a me soon'))).toBe(noInteger);
    expect(text(partition.runLine('KLOCK a me'))).toMatch(/wrong number of arguments for 'klock'/);
    expect(text(partition.runLine('DBSIZE'))).toBe(':0');
  });

  test.each([
    ['WAIT', 'syntax error'],
    ['WAIT 1 2', 'syntax error'],
    ['LIMIT 0', 'the limit must be between 1 and 10000'],
    ['WAIT 1 WAIT 2', 'syntax error'],
    ['LIMIT 2 LIMIT 3', 'syntax error'],
    ['LIMIT 2 SHARED', 'syntax error'],
    ['FOO 1', 'syntax error'],
    ['1', 'syntax error'],
    ['WAIT x', 'value is not an integer or out of range'],
    ['WAIT 1.5', 'value is not an integer or out of range'],
    ['WAIT 9223372036854775808', 'value is not an integer or out of range'],
    ['WAIT -1', 'the time to wait is negative'],
  ])('with the option %s returns the error "%s", even if the lock is free', (option, message) => {
    const partition = onePartition();
    expect(text(partition.runLine(`KLOCK a me 1000 ${option}`))).toBe(`-ERR ${message}`);
    expect(text(partition.runLine('DBSIZE'))).toBe(':0');
  });

  test.each([50, 150])('repeated with %i ms left keeps the margin for clock drift', (ttlMs) => {
    const partition = onePartition(10);
    partition.keyspace.enter(callerWith(), cancellableIdOf('1'));
    partition.runLine('KLOCK a me 1000');
    partition.keyspace.leave();
    partition.advanceClock(900);
    expect(text(partition.runLine(`KLOCK a me ${ttlMs}`))).toBe(':1');
    partition.advanceClock(199);
    expect(text(partition.runLine('KGET a'))).toContain('me');
  });

  test.each(['', ' SHARED', ' LIMIT 1'])('with WITHREPEAT%s reports a repetition', (mode) => {
    const partition = onePartition();
    const lock = () => text(partition.runLine(`KLOCK a me 1000 withrepeat${mode}`));
    expect([lock(), lock()]).toEqual(['*2 :1 :0', '*2 :1 :1']);
    expect(text(partition.runLine('KLOCK a you 1000 WITHREPEAT'))).toBe('$-1');
    partition.advanceClock(2_000);
    expect(lock()).toBe('*2 :2 :0');
  });

  test.each(['SESSION', 'QUEUE 0', 'WAIT 1 ASYNC 1'])('refuses WITHREPEAT with %s', (option) => {
    const partition = onePartition();
    expect(text(partition.runLine(`KLOCK a me 9000 WITHREPEAT ${option}`))).toContain('combined');
    expect(text(partition.runLine('EXISTS a'))).toBe(':0');
  });

  test('accepts the option WAIT in any case', () => {
    const partition = onePartition();
    expect(text(partition.runLine('KLOCK a me 1000 wait 0'))).toBe(':1');
    expect(text(partition.runLine('KLOCK a you 1000 Wait 9223372036854775807'))).toBe('$-1');
  });
});

describe('KEXTEND', () => {
  test('sets a later or an earlier expiry, and keeps the token', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 5000');
    expect(text(partition.runLine('KEXTEND a me 1000'))).toBe(':1');
    expect(text(partition.runLine('PTTL a'))).toBe(':1000');
    expect(text(partition.runLine('KEXTEND a me 9000'))).toBe(':1');
    expect(text(partition.runLine('PTTL a'))).toBe(':9000');
  });

  test('returns nil if the lock is free or another owner holds it', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 5000');
    expect(text(partition.runLine('KEXTEND a you 9000'))).toBe('$-1');
    expect(text(partition.runLine('KEXTEND b me 9000'))).toBe('$-1');
    expect(text(partition.runLine('PTTL a'))).toBe(':5000');
    expect(text(partition.runLine('KEXTEND a me 0'))).toMatch(/invalid expire time in 'kextend'/);
  });
});

describe('KUNLOCK', () => {
  test('releases a lock only for its owner, and only once', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 5000');
    expect(text(partition.runLine('KUNLOCK a you'))).toBe(':0');
    expect(text(partition.runLine('KUNLOCK a me'))).toBe(':1');
    expect(text(partition.runLine('KUNLOCK a me'))).toBe(':0');
    expect(text(partition.runLine('KLOCK a you 1000'))).toBe(':2');
  });
});

describe('the token of a lock', () => {
  test.each([
    ['SET a me', 'the same value'],
    ['SET a me XX PX 5', 'the same value with an expiry'],
    ['GETSET a me', 'the same value'],
    ['PEXPIRE a 77', 'another expiry'],
    ['PERSIST a', 'no expiry'],
    ['GETEX a PX 10', 'another expiry'],
    ['MSET a me', 'the same value'],
  ])('is unchanged after %s (%s)', (line) => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 5000');
    partition.runLine(line);
    expect(text(partition.runLine('KGET a'))).toMatch(/token :1 /);
  });

  test.each([
    ['SET a you'],
    ['GETSET a you'],
    ['MSET a you'],
    ['APPEND a x'],
    ['SET a you KEEPTTL'],
    ['SET a you IFEQ me'],
  ])('changes after %s, which sets another owner', (line) => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 5000');
    partition.runLine(line);
    expect(text(partition.runLine('KGET a'))).toMatch(/token :2 /);
  });

  test('changes after RENAME', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 5000');
    partition.runLine('RENAME a b');
    expect(text(partition.runLine('KGET b'))).toMatch(/owner .2 me .5 token :2 .6 ttl-ms :5000 /);
    partition.runLine('RENAME b b');
    expect(text(partition.runLine('KGET b'))).toMatch(/token :2 /);
  });
});

describe('the lease guard', () => {
  test('extends each lease by 1 %, and PTTL counts down the extra time', () => {
    const partition = onePartition(1);
    partition.runLine('KLOCK a me 10000');
    expect(text(partition.runLine('PTTL a'))).toBe(':10000');
    partition.advanceClock(10_050);
    expect(text(partition.runLine('PTTL a'))).toBe(':50');
    expect(text(partition.runLine('KLOCK a you 1000'))).toBe('$-1');
    partition.advanceClock(50);
    expect(text(partition.runLine('KLOCK a you 1000'))).toBe(':2');
  });
});

test('EPHEMERAL is an option of KLOCK, KEXTEND and KUNLOCK, and changes no reply', () => {
  const partition = onePartition();
  expect(text(partition.runLine('KLOCK a me 1000 EPHEMERAL'))).toBe(':1');
  expect(text(partition.runLine('KEXTEND a me 1000 ephemeral'))).toBe(':1');
  expect(text(partition.runLine('KEXTEND a me 1000 FAST'))).toBe('-ERR syntax error');
  expect(text(partition.runLine('KUNLOCK a me EPHEMERAL EPHEMERAL'))).toBe('-ERR syntax error');
  expect(text(partition.runLine('KUNLOCK a me EPHEMERAL'))).toBe(':1');
});

test.each([
  ['KLOCK b me 1000 LIMIT', /syntax/],
  ['KLOCK b me 1000 LIMIT two', /not an integer/],
  ['KLOCK b me 1000 SHARED LIMIT 2', /syntax/],
  ['KMUNLOCK 0 a me', /^-ERR/],
  ['KMUNLOCK 9 a me', /^-ERR/],
  ['RENAMENX a b', /^-WRONGTYPE/],
  ['FLUSHDB 1', /syntax/],
  ['FLUSHALL SYNC 1', /syntax/],
])('%s is refused, and neither grants nor releases a lock', (line, reason) => {
  const partition = onePartition();
  partition.runLine('KLOCK a me 1000 SHARED');
  expect(text(partition.runLine(line))).toMatch(reason);
  expect(text(partition.runLine('KEYS *'))).toBe('*1 $1 a');
});

test.each([
  ['SET a me NX', '+OK', '$-1'],
  ['SET a me NX GET', '$-1', '$2 me'],
  ['SETNX a me', ':1', ':0'],
])('%s succeeds again only for the request that has got the lock', (line, granted, refused) => {
  const partition = onePartition();
  const replies = ['1', '1', '2'].map((requestId) => {
    partition.keyspace.enter(callerWith(), requestId);
    const reply = text(partition.runLine(line));
    partition.keyspace.leave();
    return reply;
  });
  expect(replies).toEqual([granted, granted, refused]);
});

test.each(['', ' SHARED', ' LIMIT 1'])(
  'KLOCK WITHREPEAT%s reports no repetition to the request that has got the lock',
  (mode) => {
    const partition = onePartition();
    const replies = ['1', '1', '2'].map((requestId) => {
      partition.keyspace.enter(callerWith(), requestId);
      const reply = text(partition.runLine(`KLOCK a me 1000 WITHREPEAT${mode}`));
      partition.keyspace.leave();
      return reply;
    });
    expect(replies).toEqual(['*2 :1 :0', '*2 :1 :0', '*2 :1 :1']);
  },
);
