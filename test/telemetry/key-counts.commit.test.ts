import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pino } from 'pino';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { Config } from '../../src/config/config.ts';
import { type RunningServer, startServer } from '../../src/server/start.ts';
import { Connection } from '../harness/connection.ts';
import { lacks } from '../harness/requirements.ts';
import { type ServerProcess, startServer as startProcess } from '../harness/server-process.ts';

const counted = [
  'expired_keys',
  'evicted_keys',
  'keyspace_hits',
  'keyspace_misses',
  'total_error_replies',
];

const release = `if redis.call("get",KEYS[1]) == ARGV[1] then
  return redis.call("del",KEYS[1])
else
  return 0
end`;
const releaseOnOneLine =
  'if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end';

/** A command. A string is split at spaces. `WAIT-EMPTY` waits until the last key has expired. */
type Line = string | readonly string[];

const cases: Readonly<Record<string, readonly Line[]>> = {
  'reading values': ['SET k v', 'GET k', 'GET none', 'STRLEN k', 'STRLEN none'],
  'reading substrings': ['SET k v', 'GETRANGE k 0 1', 'GETRANGE none 0 1', 'SUBSTR k 0 0'],
  'reading several keys': ['SET k v', 'MGET k none k', 'EXISTS k k none', 'TOUCH k none none'],
  'reading expiry times': [
    'SET k v PX 90000',
    'TTL k',
    'PTTL none',
    'EXPIRETIME k',
    'PEXPIRETIME k',
  ],
  'reading types': ['SET k v', 'TYPE k', 'TYPE none', 'OBJECT ENCODING k'],
  'OBJECT subcommands': [
    'SET k v',
    'OBJECT REFCOUNT none',
    'OBJECT IDLETIME k',
    'OBJECT FREQ none',
  ],
  'reading and writing': ['SET k v', 'GETSET k w', 'GETSET n v', 'GETEX k PX 90000', 'GETEX x'],
  'reading and deleting': ['SET k v', 'GETDEL k', 'GETDEL k'],
  'SET with GET': ['SET k v GET', 'SET k w GET', 'SET k x NX GET', 'SET n x XX GET'],
  writes: ['SET k v NX', 'SET k v NX', 'SET n v XX', 'SETNX k v', 'MSETNX k 1 n 2', 'SETEX k 9 v'],
  'writing numbers and text': ['INCR n', 'DECRBY n 2', 'APPEND k x', 'APPEND k y', 'MSET a 1'],
  'deleting and renaming': [
    'SET k v',
    'DEL k none',
    'UNLINK k',
    'SET k v',
    'RENAME k n',
    'RENAME k n',
  ],
  'setting expiry times': [
    'SET k v',
    'PEXPIRE k 90000',
    'EXPIRE none 9',
    'PERSIST k',
    'PERSIST none',
  ],
  'expiry times in the past': [
    'SET k v',
    'PEXPIRE k -1',
    'GET k',
    'SET k v',
    'EXPIREAT k 1',
    'GET k',
  ],
  'commands that read all keys': ['SET k v', 'KEYS *', 'SCAN 0', 'DBSIZE', 'RANDOMKEY', 'FLUSHALL'],
  'SCAN with a type': ['MSET k v n v', 'SCAN 0 TYPE string', 'SCAN 0 MATCH k TYPE string'],
  'SCAN with another type': ['MSET k v n v', 'SCAN 0 TYPE list', 'SCAN 0 MATCH k TYPE list'],
  'MEMORY USAGE': ['SET k v', 'MEMORY USAGE k', 'MEMORY USAGE none'],
  transactions: ['WATCH k', 'MULTI', 'GET k', 'SET k v', 'GET k', 'EXEC'],
  'other databases': ['SET k v', 'SELECT 1', 'GET k', 'SELECT 0', 'GET k'],
  'other scripts': [
    'SET k v',
    ['EVAL', 'return {redis.call("get", "k"), redis.call("exists", "n", "k")}', '0'],
    ['EVAL', 'redis.call("set", "n", 1) redis.call("del", "n") return redis.call("ttl", "n")', '0'],
  ],
  'lock scripts': [
    'SET k v',
    ['EVAL', release, '1', 'k', 'w'],
    ['EVAL', releaseOnOneLine, '1', 'k', 'w'],
    ['EVAL', releaseOnOneLine, '1', 'k', 'v'],
    ['EVAL', releaseOnOneLine, '1', 'k', 'v'],
  ],
  'keys that expire in the background': [
    'SET a v PX 20',
    'SET b v PX 30',
    'SET c v PX 1',
    'WAIT-EMPTY',
  ],
  'keys that have expired when they are read': [
    'SET a v PX 20',
    'WAIT-EMPTY',
    'GET a',
    'SET a v NX',
    'GET a',
  ],
  errors: ['GET', 'NOPE', 'INCR a b', 'SET k v', 'INCR k', 'SET k v PX 0', 'EXPIRE k x', 'GET k'],
  'script errors': [
    ['EVAL', 'return redis.call("incr")', '0'],
    ['EVAL', 'error("x")', '0'],
  ],
};

describe.skipIf(lacks('redis-7.0'))(
  'INFO stats reports the same counts as redis-server 7.0',
  () => {
    const folder = mkdtempSync(join(tmpdir(), 'fencepost-'));
    let own: RunningServer;
    let redis: ServerProcess;
    const connections: Connection[] = [];

    beforeAll(async () => {
      own = await startServer({
        config: new Config(new Map(Object.entries({ dir: folder, port: '0' }))),
        log: pino({ level: 'silent' }),
        readFile: () => '',
        onShutdown: () => {},
        onFailure: () => {},
      });
      redis = await startProcess({ kind: 'redis' });
      for (const port of [own.addresses[0]?.port ?? 0, redis.port]) {
        connections.push(await Connection.open(port));
      }
    });

    afterAll(async () => {
      for (const connection of connections) connection.close();
      await Promise.all([own?.stop(), redis?.stop()]);
      rmSync(folder, { recursive: true });
    });

    test.for(Object.entries(cases))('%s', async ([, lines]) => {
      const [ours, theirs] = await Promise.all(connections.map((each) => countsAfter(each, lines)));
      expect(ours).toEqual(theirs);
    });

    test('the cases above include hits, misses, expired keys and errors', async () => {
      const lines = Object.values(cases).flat();
      const [ours] = await Promise.all(connections.map((each) => countsAfter(each, lines)));
      const { keyspace_hits, keyspace_misses, expired_keys, total_error_replies } = ours ?? {};
      expect(keyspace_hits).toBeGreaterThan(20);
      expect(keyspace_misses).toBeGreaterThan(20);
      expect(expired_keys).toBeGreaterThanOrEqual(4);
      expect(total_error_replies).toBeGreaterThan(5);
    });

    test('CONFIG RESETSTAT sets all counters to zero', async () => {
      for (const connection of connections) {
        const counts = await countsAfter(connection, ['GET none', 'CONFIG RESETSTAT']);
        expect(counts).toEqual(Object.fromEntries(counted.map((name) => [name, 0])));
      }
    });
  },
);

/** Resets the server, runs the commands, and returns the counters. */
async function countsAfter(
  connection: Connection,
  lines: readonly Line[],
): Promise<Readonly<Record<string, number>>> {
  await connection.sendAllRaw([['FLUSHALL'], ['CONFIG', 'RESETSTAT']]);
  for (const line of lines) {
    if (line === 'WAIT-EMPTY') await untilEmpty(connection);
    else await connection.sendAllRaw([typeof line === 'string' ? line.split(' ') : line]);
  }
  const text = await connection.sendRaw('INFO', 'stats');
  const values = counted.map((name) => new RegExp(`^${name}:(\\d+)\r$`, 'm').exec(text)?.[1]);
  return Object.fromEntries(counted.map((name, at) => [name, Number(values[at])]));
}

/** Waits until the server has expired all keys, without reading any of them. */
async function untilEmpty(connection: Connection): Promise<void> {
  while ((await connection.sendRaw('DBSIZE')) !== ':0\r\n') {
    await new Promise((resolve) => setImmediate(resolve));
  }
}
