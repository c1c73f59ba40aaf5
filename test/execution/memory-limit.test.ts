import { beforeEach, describe, expect, test } from 'vitest';
import type { Reply } from '../../src/resp/reply.ts';
import type { Client } from '../harness/small-client.ts';
import { openSingle } from '../harness/small-cluster.ts';

const OOM = "OOM command not allowed when used memory > 'maxmemory'.";
const long = 'x'.repeat(2_000);
const minutes = '600000';
const days = '864000000';

let client: Client;

function run(...args: readonly string[]): Reply {
  const { reply } = client.run(...args);
  client.node.cluster.settle();
  return reply;
}

function transaction(...lines: readonly string[]): Reply {
  return client.exec(...lines);
}

/** Returns the text of an error, or the kind of any other reply. */
function errorOf(reply: Reply): string {
  return reply.kind === 'error' ? reply.text : reply.kind;
}

function setGrowthLimit(bytes: number, lockBytes: number): void {
  for (const { keyspace } of client.node.partitions) keyspace.setGrowthLimit({ bytes, lockBytes });
}

beforeEach(() => {
  client = openSingle();
  run('SET', 'held', 'me', 'PX', minutes);
  run('SET', 'kept', 'value');
  setGrowthLimit(-1, 100_000);
});

describe('beyond maxmemory', () => {
  test.for([
    ['SET', 'k', 'v'],
    ['SET', 'k', long, 'PX', minutes],
    ['SET', 'kept', 'other', 'XX'],
    ['SETNX', 'k', 'v'],
    ['MSET', 'k', 'v', 'l', 'w'],
    ['GETSET', 'k', 'v'],
    ['APPEND', 'kept', 'v'],
    ['INCR', 'k'],
    ['PSETEX', 'k', minutes, long],
    ['SET', 'k', 'v', 'EX', '3601'],
    ['SET', 'held', 'me'],
    ['PERSIST', 'held'],
    ['GETEX', 'held', 'PERSIST'],
    ['KLOCK', 'k', long, minutes],
    ['EVAL', 'return redis.call("SET", KEYS[1], "v")', '1', 'k'],
  ])('%s is refused with %s and leaves nothing', (args) => {
    expect(errorOf(run(...args))).toBe(OOM);
    expect(run('EXISTS', 'k', 'l')).toEqual({ kind: 'integer', value: 0 });
    expect(run('GET', 'kept')).toEqual({ kind: 'bulk', value: 'value' });
    expect(run('PTTL', 'held')).toEqual({ kind: 'integer', value: Number(minutes) });
  });

  test('locks are granted, extended and released', () => {
    expect(run('SET', 'lock', 'me', 'NX', 'PX', minutes)).toMatchObject({ text: 'OK' });
    expect(run('KLOCK', 'second', 'me', '3600000')).toEqual({ kind: 'integer', value: 4 });
    expect(run('KEXTEND', 'second', 'me', minutes)).toEqual({ kind: 'integer', value: 4 });
    expect(run('PEXPIRE', 'lock', minutes)).toEqual({ kind: 'integer', value: 1 });
    expect(run('SET', 'held', 'me', 'XX', 'PX', minutes)).toMatchObject({ text: 'OK' });
    expect(run('DEL', 'lock', 'second')).toEqual({ kind: 'integer', value: 2 });
  });

  test('a script may acquire a lock with two commands, but not without an expiry', () => {
    const acquire =
      'if redis.call("SETNX", KEYS[1], ARGV[1]) == 1 then ' +
      'redis.call("PEXPIRE", KEYS[1], ARGV[2]) return 1 end return 0';
    expect(run('EVAL', acquire, '1', 'k', 'me', minutes)).toEqual({ kind: 'integer', value: 1 });
    const forget = 'return redis.call("SETNX", KEYS[1], ARGV[1])';
    expect(errorOf(run('EVAL', forget, '1', 'l', 'me'))).toBe(OOM);
    expect(run('EXISTS', 'k', 'l')).toEqual({ kind: 'integer', value: 1 });
  });

  test('a script can handle the refusal of its first write, as in Redis', () => {
    const careful = 'local r = redis.pcall("SET", KEYS[1], ARGV[1]) return r.err';
    expect(run('EVAL', careful, '1', 'k', long)).toEqual({ kind: 'bulk', value: OOM });
    const plain = 'return redis.call("SET", KEYS[1], ARGV[1])';
    expect(errorOf(run('EVAL', plain, '1', 'k', long))).toMatch(`${OOM} script: `);
  });

  test('a script whose later write is refused is rolled back', () => {
    const half =
      'redis.call("SET", KEYS[1], "me", "PX", ARGV[2]) ' +
      'redis.pcall("SET", KEYS[2], ARGV[1]) return "done"';
    expect(errorOf(run('EVAL', half, '2', 'k', 'l', long, minutes))).toBe(OOM);
    expect(run('EXISTS', 'k', 'l')).toEqual({ kind: 'integer', value: 0 });
  });

  test("EXEC is refused as a whole, with Redis' error message", () => {
    const aborted = `EXECABORT Transaction discarded because of: ${OOM}`;
    expect(errorOf(transaction('DEL held', 'SET k v'))).toBe(aborted);
    expect(errorOf(transaction(`SET k v PX ${minutes}`, `SET l ${long}`))).toBe(aborted);
    expect(run('EXISTS', 'held', 'k', 'l')).toEqual({ kind: 'integer', value: 1 });
    expect(transaction('SETNX k me', `PEXPIRE k ${minutes}`)).toMatchObject({ kind: 'array' });
    expect(transaction('GET k', 'DEL kept')).toMatchObject({ kind: 'array' });
  });

  test('a refused transaction does not change the database of its session', () => {
    expect(errorOf(transaction('SELECT 3', 'SET k v'))).toMatch(/^EXECABORT .*OOM/);
    expect(client.session.db).toBe(0);
    expect(transaction('SELECT 3', 'GET k')).toMatchObject({ kind: 'array' });
    expect(client.session.db).toBe(3);
  });

  test('a refused write does not invalidate WATCH', () => {
    client.watch('k');
    expect(errorOf(run('SET', 'k', 'v'))).toBe(OOM);
    expect(transaction('GET k')).toMatchObject({ kind: 'array' });
  });

  test('locks are refused once their reserve is used up, but not extensions or releases', () => {
    setGrowthLimit(-1, -1);
    expect(errorOf(run('SET', 'lock', 'me', 'NX', 'PX', minutes))).toBe(OOM);
    expect(errorOf(run('KLOCK', 'lock', 'me', minutes))).toBe(OOM);
    expect(run('PEXPIRE', 'held', minutes)).toEqual({ kind: 'integer', value: 1 });
    expect(run('KLOCK', 'held', 'me', minutes)).toEqual({ kind: 'integer', value: 1 });
    expect(run('SET', 'held', 'me', 'XX', 'PX', minutes)).toMatchObject({ text: 'OK' });
    expect(run('KEXTEND', 'held', 'me', days)).toEqual({ kind: 'integer', value: 1 });
    expect(run('SET', 'held', 'me', 'PX', days)).toMatchObject({ text: 'OK' });
    expect(run('KUNLOCK', 'held', 'me')).toEqual({ kind: 'integer', value: 1 });
  });

  test('a transaction that would exceed the limit is refused before it writes', () => {
    setGrowthLimit(1_000, 1_000);
    expect(errorOf(transaction(`SET k ${long}`))).toMatch(/^EXECABORT .*OOM/);
    expect(run('SET', 'k', 'v')).toMatchObject({ text: 'OK' });
  });
});
