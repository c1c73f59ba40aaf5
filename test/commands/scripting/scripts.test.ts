import { describe, expect, test, vi } from 'vitest';
import type { ByteString } from '../../../src/base/byte-string.ts';
import { limits } from '../../../src/base/limits.ts';
import { TrialOver } from '../../../src/base/meter.ts';
import { sha1OfScript } from '../../../src/commands/scripting/script-sources.ts';
import { slotOf } from '../../../src/keyspace/slot.ts';
import { encodeReply } from '../../../src/resp/reply.ts';
import { checksRealTime, expectRealTimeBelow } from '../../harness/real-time.ts';
import { sha1Hex } from '../../harness/request.ts';
import { OnePartition } from '../one-partition.ts';

/*
 * Tests the differences from redis-server: limits, partitions, and the cluster-wide script cache.
 */

function ask(partition: OnePartition, ...args: ByteString[]): string {
  return encodeReply(partition.run(...args), 2)
    .replaceAll('\r\n', ' ')
    .trim();
}

/** Creates a partition that owns the lower half of the slots. */
function halfPartition(): OnePartition {
  const owns = (keys: readonly ByteString[]): boolean => keys.every((key) => slotOf(key) < 8192);
  const partition = new OnePartition({ owns });
  partition.advanceClock(1);
  return partition;
}

const NOSCRIPT = '-NOSCRIPT No matching script. Please use EVAL.';
const sha1OfReturn1 = 'e0e1f9fabfc9d4800c877a703b823ac0578ff8db';

describe('math.random', () => {
  test('returns different numbers each time a script runs', () => {
    const partition = new OnePartition();
    const owner = (): string => ask(partition, 'EVAL', 'return math.random(2^31 - 2)', '0');
    expect(new Set(Array.from({ length: 100 }, owner)).size).toBe(100);
  });
});

describe('the script cache', () => {
  test('EVAL and SCRIPT LOAD cache a script for EVALSHA', () => {
    for (const line of [
      ['EVAL', 'return 1', '0'],
      ['SCRIPT', 'LOAD', 'return 1'],
    ]) {
      const partition = new OnePartition();
      expect(ask(partition, 'EVALSHA', sha1OfReturn1, '0')).toBe(NOSCRIPT);
      ask(partition, ...line);
      expect(ask(partition, 'EVALSHA', sha1OfReturn1, '0')).toBe(':1');
      expect(ask(partition, 'EVALSHA_RO', sha1OfReturn1.toUpperCase(), '0')).toBe(':1');
      const asked = ['SCRIPT', 'EXISTS', sha1OfReturn1, 'x', sha1OfReturn1.toUpperCase()];
      expect(ask(partition, ...asked)).toBe('*3 :1 :0 :1');
    }
  });

  test('SCRIPT LOAD returns the SHA-1', () => {
    const reply = ask(new OnePartition(), 'SCRIPT', 'LOAD', 'return 1');
    expect(reply).toBe(`$40 ${sha1OfReturn1}`);
  });

  test('SCRIPT FLUSH removes all scripts', () => {
    const partition = new OnePartition();
    ask(partition, 'EVAL', 'return 1', '0');
    expect(ask(partition, 'SCRIPT', 'FLUSH', 'async')).toBe('+OK');
    expect(ask(partition, 'EVALSHA', sha1OfReturn1, '0')).toBe(NOSCRIPT);
    expect(ask(partition, 'SCRIPT', 'FLUSH', 'now')).toMatch(/^-ERR SCRIPT FLUSH only support/);
  });

  test('adding a script twice stores it only once', () => {
    const partition = new OnePartition();
    ask(partition, 'EVAL', 'return 1', '0');
    const before = partition.meta.scriptBytes;
    ask(partition, 'EVAL', 'return 1', '0');
    expect(partition.meta.scriptBytes).toBe(before);
    expect(partition.meta.scriptCount).toBe(1);
  });

  test("a script that doesn't compile is not cached", () => {
    const partition = new OnePartition();
    expect(ask(partition, 'SCRIPT', 'LOAD', 'return return')).toMatch(
      /^-ERR Error compiling script \(new function\): user_script:1:/,
    );
    expect(partition.meta.scriptCount).toBe(0);
  });

  test('a full cache is flushed before a script is added', () => {
    const partition = new OnePartition();
    const fill = (): void => {
      const filler = 'x'.repeat(limits.argumentBytesMax - 1024);
      for (let at = 0; at < 64; at += 1) partition.meta.addScript(`filler ${at}`, filler);
      expect(partition.meta.scriptBytes).toBe(limits.scriptCacheBytesMax);
    };
    // The script that redis-py uses to release a lock.
    const release = `
        local token = redis.call('get', KEYS[1])
        if not token or token ~= ARGV[1] then
            return 0
        end
        redis.call('del', KEYS[1])
        return 1
    `;
    const sha1 = 'c3f8721cbb97f72bc19e972846bd7aaf91901658';
    ask(partition, 'SET', 'lock', 'me');
    fill();
    expect(ask(partition, 'EVALSHA', sha1, '1', 'lock', 'me')).toBe(NOSCRIPT);
    expect(ask(partition, 'SCRIPT', 'LOAD', release)).toBe(`$40 ${sha1}`);
    expect(ask(partition, 'EVALSHA', sha1, '1', 'lock', 'me')).toBe(':1');
    expect(partition.meta.scriptCount).toBe(1);
    ask(partition, 'SCRIPT', 'FLUSH');
    fill();
    expect(ask(partition, 'EVAL', 'return 1', '0')).toBe(':1');
    expect(ask(partition, 'EVALSHA', sha1OfReturn1, '0')).toBe(':1');
  });
});

describe('a script that fails', () => {
  test('is rolled back if it exceeds the memory limit', () => {
    const partition = new OnePartition();
    const greedy = `
      redis.call('set', 'a', 'after')
      local held = {} for i = 1, 1000000 do held[i] = string.rep('x', 1000) .. i end`;
    expect(ask(partition, 'EVAL', greedy, '0')).toMatch(/^-ERR /);
    expect(ask(partition, 'EXISTS', 'a')).toBe(':0');
  });

  test('is not rolled back if it raises an error, as in Redis', () => {
    const partition = new OnePartition();
    const failing = "redis.call('set', 'a', 'kept') return redis.call('incr', 'a')";
    expect(ask(partition, 'EVAL', failing, '0')).toMatch(/^-ERR value is not an integer/);
    expect(ask(partition, 'GET', 'a')).toBe('$4 kept');
  });
});

describe('a script on a server with several partitions', () => {
  const inside = ['b', 'c'].filter((key) => slotOf(key) < 8192)[0] ?? '';
  const outside = ['a', 'd'].filter((key) => slotOf(key) >= 8192)[0] ?? '';

  test('cannot access keys of another partition', () => {
    const partition = halfPartition();
    const crossing = `redis.call('set', '${inside}', 'v') return redis.call('get', '${outside}')`;
    const CROSSSLOT = "-CROSSSLOT Keys in request don't hash to the same slot";
    expect(ask(partition, 'EVAL', crossing, '0')).toBe(CROSSSLOT);
    const caught = `redis.call('set', '${inside}', 'v') redis.pcall('get', '${outside}') return 1`;
    expect(ask(partition, 'EVAL', caught, '0')).toBe(CROSSSLOT);
    expect(ask(partition, 'EXISTS', inside)).toBe(':0');
  });

  test('can access all keys of its partition, declared or not', () => {
    const partition = halfPartition();
    const own = `redis.call('set', '${inside}', 'v') return redis.call('get', KEYS[1])`;
    expect(ask(partition, 'EVAL', own, '1', inside)).toBe('$1 v');
  });

  test('cannot call commands that run on all partitions', () => {
    const partition = halfPartition();
    for (const call of ["'keys', '*'", "'dbsize'", "'flushall'", "'scan', '0'"]) {
      expect(ask(partition, 'EVAL', `return redis.call(${call})`, '0')).toMatch(
        /^-ERR scripts can only call '[a-z]+' on a server with one partition script: /,
      );
    }
  });
});

describe('read-only scripts', () => {
  test.each([
    ['EVAL_RO', "return redis.call('set', 'a', 'v')"],
    ['EVAL_RO', "return redis.call('publish', 'a', 'v')"],
    ['EVAL', "#!lua flags=no-writes\nreturn redis.call('set', 'a', 'v')"],
  ])('%s rejects %j', (command, source) => {
    const partition = new OnePartition();
    expect(ask(partition, command, source, '0')).toMatch(
      /^-ERR Write commands are not allowed from read-only scripts\. script: /,
    );
    expect(ask(partition, 'EXISTS', 'a')).toBe(':0');
  });

  test('can read keys, but are rejected if they are declared as writing', () => {
    const partition = new OnePartition();
    ask(partition, 'SET', 'a', 'v');
    expect(ask(partition, 'EVAL_RO', "return redis.call('get', 'a')", '0')).toBe('$1 v');
    expect(ask(partition, 'EVAL_RO', '#!lua\nreturn 1', '0')).toBe(
      '-ERR Can not execute a script with write flag using *_ro command.',
    );
  });
});

describe('redis.call', () => {
  test("SELECT in a script doesn't change the connection's database", () => {
    const partition = new OnePartition();
    const elsewhere = "redis.call('select', 7) redis.call('set', 'a', 'v') return 1";
    expect(ask(partition, 'EVAL', elsewhere, '0')).toBe(':1');
    expect(partition.session.db).toBe(0);
    expect(ask(partition, 'EXISTS', 'a')).toBe(':0');
    partition.session.db = 7;
    expect(ask(partition, 'GET', 'a')).toBe('$1 v');
  });

  test('supports KLOCK, KGET and KUNLOCK', () => {
    const partition = new OnePartition();
    partition.advanceClock(1);
    const source = `
      local token = redis.call('KLOCK', KEYS[1], ARGV[1], 1000)
      return {token, redis.call('KGET', KEYS[1])[2], redis.call('KUNLOCK', KEYS[1], ARGV[1])}`;
    expect(ask(partition, 'EVAL', source, '1', 'a', 'me')).toBe('*3 :1 $2 me :1');
  });

  test('stops a script that writes too much, and rolls back its changes', () => {
    const partition = new OnePartition();
    ask(partition, 'SET', 'a', 'v'.repeat(500_000));
    const source = "for i = 1, 1000 do redis.call('append', KEYS[1], 'v') end";
    const reply = ask(partition, 'EVAL', source, '1', 'a');
    expect(reply).toBe(
      `-ERR Script stopped: it wrote more than ${limits.scriptEffectBytesMax} bytes`,
    );
    expect(ask(partition, 'STRLEN', 'a')).toBe(':500000');
  });

  test('rejects keys and values that are too long', () => {
    const partition = new OnePartition();
    const longKey = "return redis.call('set', string.rep('k', 70000), 'v')";
    expect(ask(partition, 'EVAL', longKey, '0')).toMatch(/^-ERR key is longer than 16000 bytes/);
    const longValue = "return redis.call('set', 'k', string.rep('v', 1024 * 1024 + 1))";
    expect(ask(partition, 'EVAL', longValue, '0')).toMatch(/^-ERR string exceeds maximum/);
  });

  test('redis.log writes to the server log', () => {
    const partition = new OnePartition();
    ask(partition, 'EVAL', "redis.log(redis.LOG_WARNING, 'hear', 'this')", '0');
    expect(partition.logged).toEqual([[3, 'hear this']]);
  });
});

test('only scripts that V8 hashes by their content are cached by their source', () => {
  const digestCountOf = (sourceBytes: number): number => {
    const server = { sha1Hex: vi.fn(sha1Hex) };
    const source = 'counted'.padStart(sourceBytes);
    for (let round = 0; round < 3; round += 1) sha1OfScript(server, source);
    return server.sha1Hex.mock.calls.length;
  };
  expect([digestCountOf(16_000), digestCountOf(16_384)]).toEqual([1, 3]);
});

test.skipIf(!checksRealTime)('long scripts of equal length are looked up quickly', () => {
  const millisOf = (sourceBytes: number): number => {
    const sources = Array.from({ length: 400 }, (_, at) => `${at}`.padStart(sourceBytes));
    const startMs = performance.now();
    for (let round = 0; round < 5; round += 1) {
      for (const source of sources) sha1OfScript({ sha1Hex }, source);
    }
    return performance.now() - startMs;
  };
  // V8 hashes strings of more than 16,383 characters by their length only, so all of these would
  // collide.
  const [short, long] = [millisOf(16_000), millisOf(16_400)];
  expectRealTimeBelow(long / short, 10);
});

test("a script can't catch the end of its trial, and shows nothing until a trial counts", () => {
  const partition = new OnePartition();
  const source = `redis.log(redis.LOG_WARNING, ARGV[1]) redis.call('get', 'a') redis.pcall('nope')
    return pcall(function() for i = 1, ARGV[1] do end end)`;
  partition.timeLimit.begin(2_000);
  expect(() => partition.run('EVAL', source, '0', '1e9')).toThrow(TrialOver);
  partition.timeLimit.begin(2_000);
  expect(ask(partition, 'EVAL', source, '0', '5')).toBe(':1');
  expect([partition.logged, partition.log.lines]).toEqual([[], []]);
  partition.timeLimit.count();
  expect(partition.logged).toEqual([[3, '5']]);
  expect(partition.log.lines).toEqual(['get', expect.stringContaining('refused: ERR Unknown')]);
});
