import { performance } from 'node:perf_hooks';
import { describe, expect, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { RequestParser } from '../../src/resp/request-parser.ts';
import { checksRealTime, expectRealTimeBelow } from '../harness/real-time.ts';
import { requestOf } from '../harness/request.ts';
import { errorOf, parse, parserLimits } from './request-bytes.ts';

const everyByte = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte)).toString('latin1');

describe('a request', () => {
  test('can contain any bytes', () => {
    const args = ['SET', everyByte, '', '\r\n$3\r\n', 'x'.repeat(limits.argumentBytesMax)];
    expect(parse([requestOf(args)]).requests).toEqual([args]);
  });

  test('can arrive in the same chunk as others', () => {
    const requests = [['PING'], ['SET', 'k', 'a longer value than short'], ['GET', 'k']];
    expect(parse([requests.map(requestOf).join('')]).requests).toEqual(requests);
  });

  test('can arrive one byte at a time', () => {
    const requests = [['SET', 'key', everyByte], ['PING']];
    const bytes = `${requests.map(requestOf).join('')}ECHO "a b"\r\n*0\r\n*1\r\n$4\r\nPI`;
    const { requests: parsed, pendingBytes } = parse([...bytes]);
    expect(parsed).toEqual([...requests, ['ECHO', 'a b']]);
    expect(pendingBytes).toBe(2);
  });

  test.each(['*0', '*-1', '*-10', '*-9007199254740991'])(
    'is ignored if it has no arguments: %s',
    (head) => {
      expect(parse([`${head}\r\nPING\r\n`]).requests).toEqual([['PING']]);
    },
  );

  test.each([
    ['*1\r\n$-9007199254740991\r\n', 'invalid bulk length'],
    ['*abc\r\n', 'invalid multibulk length'],
    ['*\r\n', 'invalid multibulk length'],
    ['*+1\r\n', 'invalid multibulk length'],
    ['*01\r\n', 'invalid multibulk length'],
    ['*1 \r\n', 'invalid multibulk length'],
    ['*-0\r\n', 'invalid multibulk length'],
    ['*-\r\n', 'invalid multibulk length'],
    ['*1.5\r\n', 'invalid multibulk length'],
    ['*4294967296\r\n', 'invalid multibulk length'],
    ['*9223372036854775808\r\n', 'invalid multibulk length'],
    ['*-9223372036854775809\r\n', 'invalid multibulk length'],
    ['*1048577\r\n', 'invalid multibulk length'],
    ['*1\rx', 'invalid multibulk length'],
    ['*1\r\nfoo\r\n', "expected '$', got 'f'"],
    ['*1\r\n*1\r\n', "expected '$', got '*'"],
    ['*1\r\n$-1\r\n', 'invalid bulk length'],
    ['*1\r\n$-10\r\n', 'invalid bulk length'],
    ['*1\r\n$blabla\r\n', 'invalid bulk length'],
    ['*1\r\n$\r\n', 'invalid bulk length'],
    ['*1\r\n$04\r\nPING\r\n', 'invalid bulk length'],
    [`*1\r\n$${limits.refusedBytesMax + 1}\r\n`, 'invalid bulk length'],
    ['*1\r\n$2000000000\r\n', 'invalid bulk length'],
    ['*1\r\n$3\r\nPING\r\n', 'invalid bulk length'],
    ['*1\r\n$4\r\nPINGxx', 'invalid bulk length'],
  ])('is rejected if it is malformed: %j', (bytes, reason) => {
    expect(errorOf(bytes)).toBe(`ERR Protocol error: ${reason}`);
  });

  test('is rejected only once the malformed line is complete', () => {
    expect(parse(['*1\r\nfoo']).violation).toBeUndefined();
    expect(parse(['*abc']).violation).toBeUndefined();
  });

  test('is ignored after a malformed request', () => {
    const { requests, violation } = parse(['PING\r\n*x\r\nPING\r\n', 'PING\r\n']);
    expect(requests).toEqual([['PING']]);
    expect(violation).toEqual({
      kind: 'protocol',
      text: 'ERR Protocol error: invalid multibulk length',
    });
  });
});

describe('an oversized request', () => {
  const value = 'v'.repeat(limits.argumentBytesMax);
  const requests = [
    [['SET', 'k', `${value}v`, 'NX'], 'too large: argument bytes'],
    [['DEL', ...Array(limits.argumentCountMax).fill('k')], 'too large: argument count'],
    [['MSET', ...Array(64).fill(value)], 'too large: request bytes'],
  ] as const;

  test.each(requests)('is skipped, and the next request is parsed: %#', (request, excess) => {
    const bytes = `${requestOf(request)}PING\r\n`;
    const half = bytes.length / 2;
    expect(parse([bytes.slice(0, half), bytes.slice(half)])).toEqual({
      requests: [[excess], ['PING']],
      violation: undefined,
      pendingBytes: 0,
    });
  });

  test('is not buffered while it arrives', () => {
    const parser = new RequestParser(parserLimits);
    parser.feed(Buffer.from(`*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000000\r\n`));
    for (let count = 0; count < 1_000; count += 1) {
      parser.feed(Buffer.alloc(100_000));
      expect(parser.next()).toBeUndefined();
      expect(parser.takeExcess()).toBeUndefined();
      expect(parser.pendingBytes).toBe(0);
    }
    parser.feed(Buffer.from('\r\n'));
    expect(parser.next()).toBeUndefined();
    expect(parser.takeExcess()).toBe('argument bytes');
  });

  test('is a protocol error if it is too large even for Redis, or if a length is wrong', () => {
    const large = `$${limits.refusedBytesMax}\r\n`;
    expect(errorOf(`*2\r\n${large}`)).toEqual([]);
    expect(errorOf(`*2\r\n$2000000\r\n${'x'.repeat(2_000_000)}\r\n${large}`)).toBe(
      'ERR Protocol error: invalid bulk length',
    );
    expect(errorOf(`*1\r\n$2000000\r\n${'x'.repeat(2_000_002)}`)).toBe(
      'ERR Protocol error: invalid bulk length',
    );
  });
});

describe('a line without an end', () => {
  const long = '1'.repeat(limits.inlineBytesMax);

  test.each([
    ['a count', `*${long}`, 'too big mbulk count string'],
    ['a length', `*1\r\n$${long}`, 'too big bulk count string'],
    ['an invalid length', `*1\r\nx${long}`, 'too big bulk count string'],
    ['an inline request', `x${long}`, 'too big inline request'],
  ])('is rejected at the size limit: %s', (_name, bytes, reason) => {
    expect(parse([bytes.slice(0, -1)]).violation).toBeUndefined();
    expect(errorOf(bytes)).toBe(`ERR Protocol error: ${reason}`);
  });

  // Redis, tests/unit/protocol.tcl, "Protocol desync regression test".
  test.each(['\0', '*\0', '$\0'])('results from a NUL byte: %j', (start) => {
    const line = `${'A'.repeat(1024)}\n`;
    expect(parse([start, line]).requests).toEqual([]);
    expect(errorOf(start + line.repeat(65))).toMatch(/^ERR Protocol error: too big/);
  });
});

describe('an inline request', () => {
  test.each([
    ['PING\r\n', ['PING']],
    ['PING\n', ['PING']],
    ['  set\tkey  value \r\n', ['set', 'key', 'value']],
    ['echo ""\r\n', ['echo', '']],
    ['"" a\r\n', ['', 'a']],
    ['echo "a b" \'c d\'\r\n', ['echo', 'a b', 'c d']],
    ['echo "\\x41\\xff\\xZZ\\x4"\r\n', ['echo', 'A\xffxZZx4']],
    ['echo "\\n\\r\\t\\b\\a\\q\\\\\\""\r\n', ['echo', '\n\r\t\b\x07q\\"']],
    ["echo 'a\\'b\\n\"'\r\n", ['echo', 'a\'b\\n"']],
    ['echo a"b c"\r\n', ['echo', 'ab c']],
    ['echo a\vb \v c\r\n', ['echo', 'a\vb', 'c']],
  ])('is split into arguments: %j', (bytes, args) => {
    expect(parse([bytes]).requests).toEqual([args]);
  });

  test('is ignored if it is empty', () => {
    expect(parse(['\r\n\n  \r\nPING\r\n']).requests).toEqual([['PING']]);
  });

  test.each([
    'echo "a\r\n',
    "echo 'a\r\n",
    'echo "a"b\r\n',
    "echo 'a'b\r\n",
    'a """b"""\r\n',
    'a "\\',
  ])('is rejected if its quotes are unbalanced: %j', (bytes) => {
    expect(errorOf(`${bytes}\r\n`)).toBe('ERR Protocol error: unbalanced quotes in request');
  });
});

describe('other protocols', () => {
  test.each([
    'POST / HTTP/1.1\r\n',
    'post x\r\n',
    'Host: localhost\r\n',
    'GET / HTTP/1.1\r\nHost: x\r\n',
  ])('HTTP is detected: %j', (bytes) => {
    expect(errorOf(bytes)).toBe('HTTP');
  });

  test('a TLS handshake is detected, even if it is split into two chunks', () => {
    expect(errorOf('\x16\x03\x01\x02\x00')).toBe('TLS');
    expect(parse(['\x16', '\x03']).violation).toEqual({ kind: 'foreign', protocol: 'TLS' });
  });
});

describe('before authentication', () => {
  const unauthenticated = {
    ...parserLimits,
    argumentCountMax: limits.unauthenticatedArgumentCountMax,
    argumentBytesMax: limits.unauthenticatedArgumentBytesMax,
    authenticated: false,
  };

  test('a request can have at most ten arguments of 16 KiB', () => {
    const args = Array.from({ length: 10 }, () => 'x'.repeat(16 * 1024));
    expect(parse([requestOf(args)], unauthenticated).requests).toEqual([args]);
    expect(errorOf('*11\r\n', unauthenticated)).toBe(
      'ERR Protocol error: unauthenticated multibulk length',
    );
    expect(errorOf('*1\r\n$16385\r\n', unauthenticated)).toBe(
      'ERR Protocol error: unauthenticated bulk length',
    );
  });

  test('the limits can change between two requests in the same chunk', () => {
    const parser = new RequestParser(unauthenticated);
    const large = Array.from({ length: 11 }, () => 'x');
    parser.feed(Buffer.from(requestOf(['AUTH', 'secret']) + requestOf(large)));
    expect(parser.next()).toEqual(['AUTH', 'secret']);
    parser.limits = parserLimits;
    expect(parser.next()).toEqual(large);
  });
});

describe('a reused buffer', () => {
  const requests = [['SET', 'key', 'a longer value than short'], ['PING'], ['GET', 'key']];
  const bytes = Buffer.from(requests.map(requestOf).join(''), 'latin1');

  test.each([1, 2, 3])(
    'can be overwritten after keepRest once %i requests have been returned',
    (count) => {
      const parser = new RequestParser(parserLimits);
      const buffer = Buffer.concat([bytes, Buffer.from('after the end')]);
      parser.feed(buffer, bytes.length);
      const parsed = Array.from({ length: count }, () => parser.next());
      parser.keepRest();
      const { pendingBytes } = parser;
      buffer.fill('#');
      for (let args = parser.next(); args !== undefined; args = parser.next()) parsed.push(args);
      expect(parsed).toEqual(requests);
      expect(pendingBytes).toBe(requests.slice(count).map(requestOf).join('').length);
      expect(parser.violation).toBeUndefined();
    },
  );

  test("keeps its rest outside Node's pool, whose whole block it would keep alive", () => {
    const parser = new RequestParser(parserLimits);
    const ping = requestOf(['PING']);
    const [first, second] = [Buffer.from('*1\r\n$4\r\nP'), Buffer.from(`ING\r\n${ping}${ping}`)];
    const pooled = (['from', 'concat', 'allocUnsafe'] as const).map((name) =>
      vi.spyOn(Buffer, name),
    );
    for (const chunk of [first, second]) {
      parser.feed(chunk);
      parser.next();
      parser.keepRest();
    }
    const calls = pooled.flatMap((spy) => spy.mock.calls as unknown[]);
    vi.restoreAllMocks();
    expect(calls).toEqual([]);
    expect([parser.next(), parser.next()]).toEqual([['PING'], ['PING']]);
  });

  test('allows keepRest to be called twice, and after a protocol error', () => {
    const parser = new RequestParser(parserLimits);
    parser.feed(Buffer.from('*1\r\n$4\r\nPI'));
    expect(parser.next()).toBeUndefined();
    parser.keepRest();
    parser.keepRest();
    parser.feed(Buffer.from('NG\r\n*x\r\n'));
    expect(parser.next()).toEqual(['PING']);
    expect(parser.next()).toBeUndefined();
    parser.keepRest();
    expect(parser.violation?.kind).toBe('protocol');
    expect(parser.pendingBytes).toBe(0);
  });
});

describe('memory and time', () => {
  test('no memory is allocated for data that has not arrived', () => {
    const before = process.memoryUsage();
    const parsers = Array.from({ length: 1_000 }, () => {
      const parser = new RequestParser(parserLimits);
      parser.feed(Buffer.from('*65536\r\n$1048576\r\n'));
      expect(parser.next()).toBeUndefined();
      return parser;
    });
    const after = process.memoryUsage();
    expect(parsers.every(({ pendingBytes }) => pendingBytes < 64)).toBe(true);
    const grown = after.heapUsed + after.arrayBuffers - before.heapUsed - before.arrayBuffers;
    expect(grown).toBeLessThan(16 * 1024 * 1024);
  });

  function parseLongInputsByteByByte(): void {
    const value = 'v'.repeat(limits.argumentBytesMax / 4);
    expect(parse([...requestOf(['SET', 'k', value])]).requests).toEqual([['SET', 'k', value]]);
    expect(parse([...'x'.repeat(limits.inlineBytesMax)]).pendingBytes).toBe(limits.inlineBytesMax);
    expect(parse([...`*${'1'.repeat(limits.inlineBytesMax - 1)}`]).violation).toBeUndefined();
  }

  test('long inputs can arrive one byte at a time', parseLongInputsByteByByte);

  test.skipIf(!checksRealTime)('parsing one byte at a time takes linear time', () => {
    const startMs = performance.now();
    parseLongInputsByteByByte();
    expectRealTimeBelow(performance.now() - startMs, 5_000);
  });

  test('pendingBytes includes the arguments of an incomplete request', () => {
    const bytes = requestOf(['SET', 'key', 'value']);
    expect(parse([bytes.slice(0, -1)]).pendingBytes).toBe('SETkey$5\r\nvalue\r'.length - 4);
    expect(parse([bytes]).pendingBytes).toBe(0);
  });
});
