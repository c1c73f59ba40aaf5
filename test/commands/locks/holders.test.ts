import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { cancellableIdOf, requestIdOf } from '../../../src/keyspace/grant.ts';
import { holdersOf } from '../../../src/keyspace/holders.ts';
import { encodeReply } from '../../../src/resp/reply.ts';
import { callerWith } from '../../caller.ts';
import { shownReply } from '../../harness/small-client.ts';
import { OnePartition } from '../one-partition.ts';

/** Runs commands in one partition and returns their replies. */
function start(options?: ConstructorParameters<typeof OnePartition>[0]): {
  readonly partition: OnePartition;
  readonly run: (...lines: readonly string[]) => unknown;
} {
  const partition = new OnePartition(options);
  partition.advanceClock(1);
  const run = (...lines: readonly string[]): unknown => {
    const replies = lines.map((line) => shownReply(partition.runLine(line)));
    return replies.length === 1 ? replies[0] : replies;
  };
  return { partition, run };
}

const wrongType = expect.stringMatching(/^WRONGTYPE/);
const otherMode = 'ERR this owner already holds the lock in another mode';

describe('KLOCK with SHARED', () => {
  test('gives all readers the same token, and keeps writers out until the last one leaves', () => {
    const { run } = start();
    expect(run('KLOCK a r1 1000 SHARED', 'KLOCK a r2 1000 SHARED')).toEqual([1, 1]);
    expect(run('KLOCK a w 1000', 'KUNLOCK a r1', 'KLOCK a w 1000')).toEqual([null, 1, null]);
    expect(run('KLOCK a r3 1000 SHARED', 'KUNLOCK a r2', 'KUNLOCK a r2')).toEqual([1, 1, 0]);
    expect(run('KUNLOCK a r3', 'KLOCK a w 1000')).toEqual([1, 2]);
    expect(run('KLOCK a r1 1000 SHARED')).toBeNull();
  });

  test('gives readers a larger token after a writer', () => {
    const { run } = start();
    run('KLOCK a r 1000 SHARED', 'KUNLOCK a r', 'KLOCK a w 1000', 'KUNLOCK a w');
    expect(run('KLOCK a r 1000 SHARED')).toBe(3);
  });

  test('returns an error if the owner already holds the lock in another mode', () => {
    const { run } = start();
    run('KLOCK a me 1000', 'KLOCK b me 1000 SHARED', 'KLOCK c me 1000 LIMIT 2');
    expect(run('KLOCK a me 1000 SHARED', 'KLOCK a me 1000 LIMIT 2')).toEqual([
      otherMode,
      otherMode,
    ]);
    expect(run('KLOCK b me 1000', 'KLOCK b me 1000 LIMIT 2')).toEqual([otherMode, otherMode]);
    expect(run('KLOCK c me 1000', 'KLOCK c me 1000 SHARED')).toEqual([otherMode, otherMode]);
  });
});

describe('KLOCK with LIMIT', () => {
  test('grants up to n permits, each with its own token', () => {
    const { run } = start();
    expect(run('KLOCK a p1 1000 LIMIT 2', 'KLOCK a p2 1000 LIMIT 2')).toEqual([1, 2]);
    expect(run('KLOCK a p3 1000 LIMIT 2', 'KLOCK a p3 1000 LIMIT 3')).toEqual([null, 3]);
    expect(run('KUNLOCK a p1', 'KLOCK a p4 1000 LIMIT 3')).toEqual([1, 4]);
  });

  test('does not mix with readers or writers', () => {
    const { run } = start();
    run('KLOCK a p 1000 LIMIT 5', 'KLOCK b r 1000 SHARED');
    expect(run('KLOCK a r 1000 SHARED', 'KLOCK a w 1000')).toEqual([null, null]);
    expect(run('KLOCK b p 1000 LIMIT 5')).toBeNull();
  });

  test.each(['LIMIT', 'SHARED'])('allows at most 1000 holders with %s', (mode) => {
    const { partition, run } = start();
    const option = mode === 'LIMIT' ? `LIMIT ${limits.holderCountMax}` : 'SHARED';
    for (let at = 0; at < limits.holderCountMax; at += 1) run(`KLOCK a ${at} 1000 ${option}`);
    expect(run(`KLOCK a late 1000 ${option}`, 'KUNLOCK a 7')).toEqual([null, 1]);
    expect(run(`KLOCK a late 1000 ${option}`)).toBeGreaterThan(0);
    partition.advanceClock(1000);
    expect(run('EXISTS a')).toBe(0);
  });

  test('admits 10,000 holders, of which only KGET lists all', () => {
    const { partition, run } = start();
    for (let at = 0; at < 10_000; at += 1) run(`KLOCK a o${at} 1000 LIMIT 10000`);
    expect(run('KLOCK a late 1000 LIMIT 10000')).toBe(null);
    const textOf = (line: string) => encodeReply(partition.runLine(line), 2);
    expect(textOf('KGET a')).toContain('holders\r\n*10000\r\n');
    expect(textOf('KGET a OWNER o7')).toMatch(/o7\r\n.*:8\r\n.*holders\r\n\*1\r\n.*:10000\r\n$/s);
    expect(run('KGET a OWNER late')).toBe(null);
    for (const line of ['KLOCKS', 'KLOCK a late 1000 LIMIT 10000 GET']) {
      expect(textOf(line)).toMatch(/holders\r\n\*1000\r\n.*holder-count\r\n:10000\r\n$/s);
    }
  });

  test('returns an error if the owners are too long', () => {
    const { partition, run } = start();
    const count = limits.collectionBytesMax / limits.valueBytesMax;
    for (let at = 0; at < count; at += 1) {
      const owner = `${at}`.padEnd(limits.valueBytesMax - 1000);
      partition.run('KLOCK', 'a', owner, '1000', 'LIMIT', '99');
    }
    const long = 'y'.repeat(1000 * count);
    expect(run(`KLOCK a ${long} 1000 LIMIT 99`)).toMatch(/^ERR the holders of a lock/);
    expect(run('KLOCK a short 1000 LIMIT 99')).toBe(count + 1);
  });
});

describe.each(['SHARED', 'LIMIT 9'])('a lock with several holders (%s)', (mode) => {
  test('expires for each holder separately', () => {
    const { partition, run } = start();
    run(`KLOCK a short 1000 ${mode}`, `KLOCK a long 3000 ${mode}`);
    expect(run('PTTL a')).toBe(1000);
    partition.advanceClock(1000);
    expect(run('KEXTEND a short 1000', 'KUNLOCK a short', 'PTTL a')).toEqual([null, 0, 2000]);
    expect(run('KLOCK a w 1000', 'EXISTS a', 'KEYS *')).toEqual([null, 1, ['a']]);
    partition.advanceClock(2000);
    expect(run('EXISTS a', 'KEYS *')).toEqual([0, []]);
  });

  test('is listed by KEYS and SCAN while one of its holders has expired', () => {
    const { partition, run } = start();
    run(`KLOCK a short 1000 ${mode}`, `KLOCK a long 3000 ${mode}`);
    partition.advanceClock(1000);
    expect(run('KEYS *', 'SCAN 0')).toEqual([['a'], ['0', ['a']]]);
  });

  test('removes holders without a command once their time is over', () => {
    const { partition, run } = start();
    run(`KLOCK a one 1000 ${mode}`, `KLOCK a two 2000 ${mode}`, `KLOCK a three 3000 ${mode}`);
    const { keyspace } = partition;
    const owners = (): readonly string[] => {
      keyspace.expireDue(10, 1000);
      keyspace.seal(100);
      return [...keyspace.leases(0)].flatMap(holdersOf).map(({ owner }) => owner);
    };
    partition.advanceClock(2000);
    expect(owners()).toEqual(['three']);
    keyspace.commit(100, keyspace.nowMs);
    partition.advanceClock(1000);
    expect(owners()).toEqual([]);
    keyspace.commit(100, keyspace.nowMs);
    expect(keyspace.committed.size(0)).toBe(0);
  });

  test('returns the same token to an owner that repeats KLOCK, and keeps the later expiry', () => {
    const { run } = start();
    run(`KLOCK a me 5000 ${mode}`);
    expect(run(`KLOCK a me 1000 ${mode}`, 'PTTL a')).toEqual([1, 5000]);
    expect(run(`KLOCK a me 9000 ${mode}`, 'PTTL a')).toEqual([1, 9000]);
  });

  test('is extended with KEXTEND for one holder', () => {
    const { partition, run } = start();
    run(`KLOCK a me 1000 ${mode}`, `KLOCK a you 1000 ${mode}`);
    expect(run('KEXTEND a me 5000', 'KEXTEND a other 5000')).toEqual([1, null]);
    partition.advanceClock(1000);
    expect(run('KUNLOCK a you', 'KUNLOCK a me')).toEqual([0, 1]);
  });

  test('keeps the margin for clock drift of each holder', () => {
    const { partition, run } = start({ leaseGuardPercent: 10 });
    run(`KLOCK a me 1000 ${mode}`, `KLOCK a you 2000 ${mode}`);
    partition.advanceClock(1099);
    expect(run('KEXTEND a me 500')).toBe(1);
    partition.advanceClock(550);
    expect(run('KEXTEND a me 500', 'KUNLOCK a you')).toEqual([null, 1]);
  });

  test('has a type of its own, which GET rejects, SET replaces and DEL releases', () => {
    const { run } = start();
    run(`KLOCK a me 1000 ${mode}`, `KLOCK a you 1000 ${mode}`);
    expect(run('TYPE a', 'GET a', 'STRLEN a')).toEqual(['holders', wrongType, wrongType]);
    expect(run('SET a thief NX', 'SET a thief GET')).toEqual([null, wrongType]);
    expect(run('PEXPIRE a 5', 'PERSIST a', 'RENAME a b')).toEqual([
      wrongType,
      wrongType,
      wrongType,
    ]);
    expect(run('MGET a', 'OBJECT ENCODING a')).toEqual([[null], 'raw']);
    expect(run('DEL a', 'KUNLOCK a me')).toEqual([1, 0]);
    run(`KLOCK a me 1000 ${mode}`);
    expect(run('SET a other', 'KUNLOCK a me', 'GET a')).toEqual(['OK', 0, 'other']);
  });

  test('stores the request that created each hold', () => {
    const { partition, run } = start();
    for (const owner of ['one', 'two']) {
      partition.keyspace.enter(callerWith(), cancellableIdOf(owner));
      run(`KLOCK a ${owner} 1000 ${mode}`);
    }
    partition.keyspace.leave();
    // The owner uses its lease again, so its first request can't be cancelled any more.
    run(`KLOCK a one 10 ${mode}`);
    const ids = [...partition.keyspace.leases(0)].flatMap(holdersOf).map(requestIdOf);
    expect(ids).toEqual(['n', 'wtwo']);
  });

  test('is unchanged after a transaction is rolled back', () => {
    const { partition, run } = start();
    run(`KLOCK a me 1000 ${mode}`);
    const { keyspace } = partition;
    const point = keyspace.savepoint();
    keyspace.join(0, 'a', 'you', 9000, mode === 'SHARED' ? 'shared' : 'limit');
    keyspace.rollback(point);
    expect(run('KUNLOCK a you', 'KUNLOCK a me', 'EXISTS a')).toEqual([0, 1, 0]);
    expect(run('KLOCK a me 1000')).toBe(2);
  });
});

describe('KLOCK with GET', () => {
  test('returns the holder if the lock is taken', () => {
    const { run } = start();
    expect(run('KLOCK a me 1000 GET', 'KLOCK a me 1000 GET')).toEqual([1, 1]);
    expect(run('KLOCK a you 1000 GET')).toEqual(run('KGET a'));
    expect(run('KLOCK a you 1000 SHARED GET')).toEqual(run('KGET a'));
  });

  test('returns the lock of a library that uses another type', () => {
    const { run } = start();
    run('HSET redisson client:1 1');
    expect(run('KLOCK redisson you 1000 GET')).toEqual(run('KGET redisson'));
    expect(run('KLOCK redisson you 1000', 'KMLOCK 1 redisson you 1000')).toEqual([null, null]);
  });
});

describe('KMLOCK', () => {
  test('acquires all locks, or none if one of them is taken', () => {
    const { run } = start();
    expect(run('KMLOCK 3 a b c me 1000')).toEqual([1, 2, 3]);
    expect(run('KMLOCK 2 x b you 1000', 'EXISTS x')).toEqual([null, 0]);
    expect(run('KLOCK x r 1000 SHARED', 'KMLOCK 1 x you 1000')).toEqual([4, null]);
    expect(run('PTTL c', 'GET a', 'KUNLOCK b me', 'KMLOCK 1 b you 1000')).toEqual([
      1000,
      'me',
      1,
      [5],
    ]);
  });

  test('returns the same tokens to the same owner, and keeps the later expiry', () => {
    const { run } = start();
    run('KLOCK b me 5000');
    expect(run('KMLOCK 3 a b a me 1000', 'KMLOCK 2 b a me 2000')).toEqual([
      [2, 1, 2],
      [1, 2],
    ]);
    expect(run('PTTL a', 'PTTL b')).toEqual([2000, 5000]);
  });

  test.each([
    ['0 me 1000 WAIT 5', 'ERR invalid numkeys value'],
    ['x a me 1000', 'ERR invalid numkeys value'],
    ['9 a me 1000', 'ERR invalid numkeys value'],
    ['2 a b me', 'ERR syntax error'],
    ['1 a me 1000 WAIT', 'ERR syntax error'],
    ['1 a me 1000 SHARED', 'ERR syntax error'],
    ['1 a me 1000 WAIT 5 GET', 'ERR syntax error'],
    ['1 a me 1000 WAIT -5', 'ERR the time to wait is negative'],
    ['1 a me 0', "ERR invalid expire time in 'kmlock' command"],
    ['1 shared me 1000', otherMode],
    [`101 ${'a '.repeat(101)}me 1000`, 'ERR at most 100 locks can be acquired at once'],
  ])('%s returns an error', (args, message) => {
    const { run } = start();
    run('SADD set x', 'KLOCK shared me 1000 SHARED');
    expect(run(`KMLOCK ${args}`, 'EXISTS a')).toEqual([message, 0]);
  });
});

describe('KMUNLOCK', () => {
  test('releases the locks that the owner still holds, and returns their number', () => {
    const { run } = start();
    run('KMLOCK 2 a b me 1000', 'KLOCK c you 1000', 'KLOCK d me 1000 SHARED', 'SADD e me');
    expect(run('KMUNLOCK 5 a b c d e me', 'KMUNLOCK 2 a b me')).toEqual([3, 0]);
    expect(run('EXISTS a b c d e')).toBe(2);
    expect(run('KMUNLOCK 2 a me', 'KMUNLOCK 1 a me x')).toEqual([
      'ERR syntax error',
      'ERR syntax error',
    ]);
  });
});
