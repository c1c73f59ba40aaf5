import { describe, expect, test } from 'vitest';
import type { ByteString } from '../../../src/base/byte-string.ts';
import { limits } from '../../../src/base/limits.ts';
import { addIntegers, parseInteger } from '../../../src/commands/arguments.ts';
import { digestOf } from '../../../src/commands/keys/set-options.ts';
import { mget, set } from '../../../src/commands/keys/strings.ts';
import { refuseLongArguments } from '../../../src/commands/size-limits.ts';
import { encodeReply } from '../../../src/resp/reply.ts';
import { OnePartition } from '../one-partition.ts';

/*
 * Tests options from Redis 8.4 and Valkey 9, and Fencepost's limits. For all other string commands,
 * redis-differential.commit.test.ts compares the replies with redis-server 7.0.
 */
const SYNTAX_ERROR = '-ERR syntax error';

function replies(lines: readonly string[], partition = new OnePartition()): readonly string[] {
  partition.advanceClock(1);
  return lines.map((line) => ask(partition, line.split(' ')));
}

function ask(partition: OnePartition, args: readonly ByteString[]): string {
  return encodeReply(partition.run(...args), 2)
    .replaceAll('\r\n', ' ')
    .trim();
}

describe('SET IFEQ and IFNE (redis.io/commands/set, 8.4)', () => {
  test('IFEQ sets the key and its expiry if the current value matches', () => {
    expect(replies(['SET k a', 'SET k b IFEQ a PX 900', 'GET k', 'PTTL k'])).toEqual([
      '+OK',
      '+OK',
      '$1 b',
      ':900',
    ]);
  });

  test('IFEQ changes nothing if the value differs or the key is missing', () => {
    expect(
      replies(['SET k a', 'SET k b IFEQ z EX 9', 'SET m b IFEQ z', 'GET k', 'TTL k', 'EXISTS m']),
    ).toEqual(['+OK', '$-1', '$-1', '$1 a', ':-1', ':0']);
  });

  test('IFNE sets the key if its value differs or the key is missing', () => {
    expect(
      replies(['SET k a', 'SET k b IFNE a', 'SET k b ifne z', 'SET m b IFNE z', 'MGET k m']),
    ).toEqual(['+OK', '$-1', '+OK', '+OK', '*2 $1 b $1 b']);
  });

  test('GET returns the previous value whether or not the condition is met', () => {
    expect(
      replies(['SET k a', 'SET k b GET IFEQ a', 'SET k c IFEQ a GET', 'SET m x IFNE y GET']),
    ).toEqual(['+OK', '$1 a', '$1 b', '$-1']);
  });

  test.each([
    'SET k v IFEQ',
    'SET k v IFEQ a NX',
    'SET k v XX IFNE a',
    'SET k v IFEQ a IFNE b',
    'SET k v IFDEQ',
    'SET k v IFDEQ 0123456789abcdef IFEQ a',
    'SET k v IFEQ a KEEPTTL EX 5',
  ])('%s is a syntax error', (line) => {
    expect(replies([line])).toEqual([SYNTAX_ERROR]);
  });

  test('StackExchange.Redis 3 can extend a lock only for its owner', () => {
    expect(
      replies(['SET k me NX PX 500', 'SET k me EX 5 IFEQ me', 'SET k you EX 5 IFEQ you', 'PTTL k']),
    ).toEqual(['+OK', '+OK', '$-1', ':5000']);
  });
});

describe('DELEX (redis.io/commands/delex, 8.4)', () => {
  test('deletes the key if there is no condition', () => {
    expect(replies(['SET k a', 'DELEX k', 'DELEX k'])).toEqual(['+OK', ':1', ':0']);
  });

  test('IFEQ and IFNE compare the value', () => {
    expect(
      replies(['SET k a', 'DELEX k IFEQ b', 'DELEX k IFEQ a', 'DELEX k IFEQ a', 'DELEX k IFNE a']),
    ).toEqual(['+OK', ':0', ':1', ':0', ':0']);
    expect(replies(['SET k a', 'delex k ifne a', 'delex k ifne b'])).toEqual(['+OK', ':0', ':1']);
  });

  test('checks the number of arguments before it looks up the key', () => {
    const wrong = "-ERR wrong number of arguments for 'delex' command";
    expect(replies(['DELEX k IFEQ', 'DELEX k IFEQ a b', 'DELEX'])).toEqual([wrong, wrong, wrong]);
  });

  test('rejects unknown conditions if the key exists', () => {
    const invalid = '-ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE';
    expect(replies(['DELEX k FOO a', 'SET k a', 'DELEX k FOO a', 'GET k'])).toEqual([
      ':0',
      '+OK',
      invalid,
      '$1 a',
    ]);
  });
});

/** The digest of `hello`. */
const helloDigest = '9555e8555c62dcfd';

describe('DIGEST, IFDEQ and IFDNE (redis.io/commands/digest, 8.4)', () => {
  test('DIGEST returns 16 digits, nil for a missing key, and an error for a hash', () => {
    const partition = new OnePartition();
    partition.run('HSET', 'h', 'f', 'v');
    expect(replies(['SET k hello', 'DIGEST k', 'DIGEST m', 'DIGEST h'], partition)).toEqual([
      '+OK',
      `$16 ${helloDigest}`,
      '$-1',
      expect.stringMatching(/^-WRONGTYPE /),
    ]);
    const value =
      'v8lf0c11xh8ymlqztfd3eeq16kfn4sspw7fqmnuuq3k3t75em5wdizgcdw7uc2' +
      '6nnf961u2jkfzkjytls2kwlj7626sd';
    expect(replies([`SET k ${value}`, 'DIGEST k'])).toEqual(['+OK', '$16 00006c38adf31777']);
  });

  test('SET and DELEX compare the digest, in upper or lower case', () => {
    expect(
      replies([
        ...['SET k hello', `SET k b IFDNE ${helloDigest}`, `DELEX k IFDNE ${helloDigest}`],
        ...[`SET k hello IFDEQ ${helloDigest.toUpperCase()} PX 900`, 'PTTL k'],
        ...[`SET k hello IFDEQ ${'0'.repeat(16)}`, `DELEX k IFDEQ ${helloDigest}`, 'EXISTS k'],
      ]),
    ).toEqual(['+OK', '$-1', ':0', '+OK', ':900', '$-1', ':1', ':0']);
  });

  test('a digest of another length is invalid, but ignored if the key is missing', () => {
    const invalid = '-ERR must be exactly 16 hexadecimal characters';
    expect(replies(['SET m v IFDEQ 12', 'DELEX m IFDEQ 12', 'SET m v IFDNE 12'])).toEqual([
      '$-1',
      ':0',
      '+OK',
    ]);
    expect(replies(['SET k v', 'SET k w IFDNE 12', 'DELEX k IFDNE 12', 'GET k'])).toEqual([
      '+OK',
      invalid,
      invalid,
      '$1 v',
    ]);
  });

  test('the digest of a long value counts towards the time limit', () => {
    let steps = 0;
    const meter = {
      step(count: number) {
        steps += count;
      },
    };
    digestOf('a'.repeat(limits.valueBytesMax), meter);
    expect(steps).toBeGreaterThan(limits.stepsPerClockRead);
  });
});

describe('MSETEX (redis.io/commands/msetex, 8.4)', () => {
  test('sets all keys with one expiry, or none if a key violates the condition', () => {
    expect(
      replies([
        ...['MSETEX 2 a 1 b 2 PX 900', 'MGET a b', 'PTTL b'],
        ...['MSETEX 2 c 3 a 3 NX', 'MSETEX 2 a 3 c 3 XX', 'MGET a c'],
        ...['MSETEX 2 a 3 b 3 xx keepttl', 'PTTL a', 'MSETEX 1 a 4', 'PTTL a'],
      ]),
    ).toEqual([
      ...[':1', '*2 $1 1 $1 2', ':900'],
      ...[':0', ':0', '*2 $1 1 $-1'],
      ...[':1', ':900', ':1', ':-1'],
    ]);
  });

  test('deletes the keys if the expiry is in the past', () => {
    expect(replies(['SET a 1', 'MSETEX 2 a 2 b 2 PXAT 1', 'EXISTS a b'])).toEqual([
      '+OK',
      ':1',
      ':0',
    ]);
  });

  test.each([
    ['MSETEX 0 a 1', '-ERR invalid numkeys value'],
    ['MSETEX x a 1', '-ERR invalid numkeys value'],
    ['MSETEX 2147483648 a 1', '-ERR invalid numkeys value'],
    ['MSETEX 2 a 1', '-ERR wrong number of key-value pairs'],
    ['MSETEX 2 a 1 b', '-ERR wrong number of key-value pairs'],
    ['MSETEX 1 a 1 b 2', SYNTAX_ERROR],
    ['MSETEX 1 a 1 GET', SYNTAX_ERROR],
    ['MSETEX 1 a 1 IFEQ 1', SYNTAX_ERROR],
    ['MSETEX 1 a 1 NX XX', SYNTAX_ERROR],
    ['MSETEX 1 a 1 EX 5 KEEPTTL', SYNTAX_ERROR],
    ['MSETEX 1 a 1 EX 0', "-ERR invalid expire time in 'msetex' command"],
    ['MSETEX 1 a', "-ERR wrong number of arguments for 'msetex' command"],
  ])('%s returns %s', (line, reply) => {
    expect(replies([line, 'EXISTS a'])).toEqual([reply, ':0']);
  });
});

describe('DELIFEQ (valkey.io/commands/delifeq)', () => {
  test('deletes the key only if it has the given value', () => {
    expect(replies(['SET k a', 'DELIFEQ k b', 'DELIFEQ k a', 'DELIFEQ k a'])).toEqual([
      '+OK',
      ':0',
      ':1',
      ':0',
    ]);
  });
});

describe('expiry times', () => {
  test('SET with an expiry in the past deletes the key and uses up no token', () => {
    const partition = new OnePartition();
    expect(
      replies(['SET k a', 'SET k b PXAT 1000', 'GET k', 'SET k b EXAT 1', 'SET k c'], partition),
    ).toEqual(['+OK', '+OK', '$-1', '+OK', '+OK']);
    expect(partition.keyspace.lastToken).toBe(2);
  });

  test('an expiry before the start of log time also deletes the key', () => {
    const partition = new OnePartition();
    partition.advanceClock(5_000);
    ask(partition, ['SET', 'k', 'a']);
    const at = String(partition.wallMs - 5_000);
    expect(ask(partition, ['PEXPIREAT', 'k', at])).toBe(':1');
    expect(ask(partition, ['EXISTS', 'k'])).toBe(':0');
    expect(ask(partition, ['SET', 'k', 'a', 'PXAT', at])).toBe('+OK');
    expect(ask(partition, ['EXISTS', 'k'])).toBe(':0');
  });

  test("a wall clock jump doesn't change when a lease expires", () => {
    const partition = new OnePartition();
    partition.advanceClock(1);
    const at = String(partition.wallMs + 10_000);
    ask(partition, ['SET', 'k', 'a', 'PXAT', at]);
    expect(ask(partition, ['PEXPIRETIME', 'k'])).toBe(`:${at}`);
    partition.wallMs += 3_600_000;
    expect(ask(partition, ['PTTL', 'k'])).toBe(':10000');
    expect(ask(partition, ['PEXPIRETIME', 'k'])).toBe(`:${Number(at) + 3_600_000}`);
  });

  test('PEXPIREAT with the same time again changes nothing, even if clocks are rounded', () => {
    const partition = new OnePartition();
    partition.advanceClock(1);
    const at = String(partition.wallMs + 10_000);
    ask(partition, ['SET', 'k', 'a', 'PXAT', at]);
    partition.wallMs += 1;
    expect(ask(partition, ['PEXPIREAT', 'k', at])).toBe(':1');
    expect(ask(partition, ['PTTL', 'k'])).toBe(':10000');
    partition.wallMs += 1;
    expect(ask(partition, ['PEXPIREAT', 'k', at])).toBe(':1');
    expect(ask(partition, ['PTTL', 'k'])).toBe(':9998');
  });

  test('times are exact up to 2^53 ms, even with a lease guard', () => {
    const partition = new OnePartition({ leaseGuardPercent: 100 });
    partition.advanceClock(1);
    const longest = 2 ** 53 - 2;
    // The first value is 3/10 of Number.MAX_SAFE_INTEGER, which the tests of node-redlock use.
    for (const ttlMs of [2_702_159_776_422_297, longest]) {
      expect(ask(partition, ['SET', 'k', 'v', 'PX', `${ttlMs}`])).toBe('+OK');
      expect(ask(partition, ['PTTL', 'k'])).toBe(`:${ttlMs}`);
      expect(ask(partition, ['KEXTEND', 'k', 'v', `${ttlMs}`])).toMatch(/^:\d+$/);
      expect(ask(partition, ['KGET', 'k'])).toContain(`:${ttlMs}`);
    }
  });
});

describe('limits', () => {
  const longKey = 'k'.repeat(limits.keyBytesMax + 1);

  test('APPEND cannot exceed the size limit of values', () => {
    const partition = new OnePartition();
    ask(partition, ['SET', 'k', 'v'.repeat(limits.valueBytesMax)]);
    expect(ask(partition, ['APPEND', 'k', 'x'])).toMatch(/^-ERR string exceeds maximum allowed/);
    expect(ask(partition, ['APPEND', 'k', ''])).toBe(`:${limits.valueBytesMax}`);
  });

  test('keys have a lower size limit than values', () => {
    expect(refuseLongArguments(mget, ['mget', 'a', longKey])).toBeUndefined();
    const neverStored = 'k'.repeat(limits.storedKeyBytesMax + 1);
    expect(refuseLongArguments(mget, ['mget', neverStored])).toMatchObject({ kind: 'error' });
    expect(refuseLongArguments(set, ['set', 'a', longKey])).toBeUndefined();
    expect(refuseLongArguments(set, ['set', longKey, 'a'])).toMatchObject({ kind: 'error' });
    const longValue = 'v'.repeat(limits.valueBytesMax + 1);
    expect(refuseLongArguments(set, ['set', 'a', longValue])).toMatchObject({ kind: 'error' });
  });
});

describe('integers', () => {
  test('are parsed exactly as in Redis, up to 64 bits', () => {
    expect(['0', '-1', '42', '9007199254740991'].map(parseInteger)).toEqual([
      0,
      -1,
      42,
      Number.MAX_SAFE_INTEGER,
    ]);
    expect(parseInteger('9007199254740993')).toBe(9007199254740993n);
    expect(parseInteger('-9223372036854775808')).toBe(-(2n ** 63n));
    const none = ['', '-', '-0', '+1', '01', ' 1', '1 ', '1.0', '1e3', '0x1', '\xb2', 'NaN'];
    const beyond = ['9223372036854775808', '-9223372036854775809', '1'.repeat(40)];
    for (const text of [...none, ...beyond]) expect(parseInteger(text), text).toBeUndefined();
  });

  test('are added exactly, unless the sum exceeds 64 bits', () => {
    expect(addIntegers(Number.MAX_SAFE_INTEGER, 2)).toBe(9007199254740993n);
    expect(addIntegers(9007199254740993n, -2)).toBe(Number.MAX_SAFE_INTEGER);
    expect(addIntegers(2n ** 63n - 1n, 1)).toBeUndefined();
    expect(addIntegers(-(2n ** 63n), -1)).toBeUndefined();
  });
});
