import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { Connection } from '../../harness/connection.ts';
import { monitorLines, withoutTimes } from '../../harness/replies.ts';
import { lacks } from '../../harness/requirements.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';
import { runScript } from '../request-script.ts';

const release = "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end";
/** Fencepost has a native implementation of this script. */
const knownRelease =
  "if redis.call('get', KEYS[1]) == ARGV[1] then " +
  "return redis.call('del', KEYS[1]) else return 0 end";

/** The requests of a client while another one monitors the server. */
const cases: Readonly<Record<string, readonly string[]>> = {
  'a lock': ['SET k me NX PX 60000', 'set k you nx px 60000', `EVAL "${release}" 1 k me`],
  'special characters': [
    ...['ECHO a"b\\c\'', 'ECHO "a b\n\r\t\x07\b\x00\x1b\x7f\x80\xff"', 'eChO ""'],
    ...['SET k 00012', 'SET k 12', 'DEL k'],
  ],
  'other databases': ['SELECT 3', 'GET k', 'SELECT 99', 'SELECT 0', 'GET k'],
  'failed and rejected commands': [
    ...['SET k v', 'INCR k', 'GET', 'FOO', 'GET a b', 'CLIENT FOO', 'EXEC', 'DEL k'],
  ],
  'administrative commands': [
    ...['CONFIG GET timeout', 'CLIENT LIST', 'CLIENT NO-EVICT off', 'SLOWLOG LEN', 'ACL USERS'],
    ...['CLIENT SETNAME me', 'CLIENT GETNAME', 'ROLE', 'COMMAND COUNT', 'INFO clients'],
  ],
  passwords: [
    ...['AUTH secret', 'AUTH default secret', 'AUTH', 'HELLO 2 AUTH default secret SETNAME me'],
    ...['HELLO 2', 'HELLO 2 AUTH bob secret'],
  ],
  scripts: [
    `EVAL "return redis.call('SET', KEYS[1], ARGV[1], 'PX', 1000)" 1 k "a b"`,
    `EVAL "redis.call('select', 2) redis.call('get', 'k') redis.pcall('foo') return 1" 0`,
    `EVAL "redis.pcall('incr', KEYS[1]) return redis.pcall('config', 'get', 'x')" 1 k`,
    `EVAL "return redis.call('monitor')" 0`,
    ...[`EVAL "${knownRelease}" 1 k x`, `EVAL "${knownRelease}" 1 k "a b"`],
    ...[`EVALSHA ${'0'.repeat(40)} 0`, 'EVAL "return nothing" 0', 'EVAL x', 'SCRIPT LOAD "return"'],
  ],
  transactions: [
    ...['MULTI', 'SET k v', 'SELECT 1', 'GET k', 'SELECT 0', 'CONFIG GET timeout', 'EXEC'],
    ...['MULTI', 'GET k', 'DISCARD', 'MULTI', 'GET k', 'GET', 'EXEC', 'MULTI', 'MULTI', 'EXEC'],
    ...['WATCH k', 'SET k w', 'MULTI', 'GET k', 'EXEC', 'WATCH k', 'UNWATCH', 'DEL k'],
  ],
  subscriptions: ['SUBSCRIBE a', 'PING', 'GET k', 'UNSUBSCRIBE a', 'PUBLISH a m', 'RESET'],
};

/** The requests of a client that monitors the server itself. */
const ownCases: Readonly<Record<string, readonly string[]>> = {
  'its own commands': ['MONITOR', 'PING', 'SELECT 1', 'CLIENT SETNAME me', 'MONITOR', 'RESET'],
  'commands that use keys': [
    ...['MONITOR', 'GET k', 'SET k v', 'EVAL "return 1" 0', 'PUBLISH a m', 'KEYS *', 'DBSIZE'],
    ...['SCRIPT EXISTS x', 'TIME x', 'WATCH k', 'MULTI', 'GET k', 'EXEC', 'RESET', 'GET k'],
  ],
  'a second time after RESET': ['MONITOR', 'RESET', 'PING', 'MONITOR', 'PING', 'RESET', 'PING'],
  'in a transaction': ['MULTI', 'PING', 'MONITOR', 'EXEC', 'PING', 'MONITOR x'],
  'with subscriptions': ['MONITOR', 'SUBSCRIBE a', 'PUBLISH a m', 'PING', 'RESET', 'PING'],
  'without replies': ['MONITOR', 'CLIENT REPLY OFF', 'PING', 'CLIENT REPLY ON', 'RESET'],
};

describe.skipIf(lacks('redis-7.0'))('MONITOR compared with redis-server 7.0', () => {
  let servers: readonly ServerProcess[] = [];

  beforeAll(async () => {
    servers = await Promise.all([startServer(), startServer({ kind: 'redis' })]);
  });

  afterAll(async () => {
    await Promise.all(servers.map((server) => server.stop()));
  });

  const linesOf = async (
    port: number,
    lines: readonly string[],
    first: readonly string[],
  ): Promise<readonly string[]> => {
    const monitor = await Connection.open(port);
    await monitor.sendAllRaw([...first.map((line) => line.split(' ')), ['MONITOR']]);
    await runScript(port, lines);
    const shown = monitorLines(await monitor.takeMessages('"ECHO" "MARK"'));
    monitor.close();
    return shown;
  };

  test.for(Object.entries(cases))('%s', async ([, lines]) => {
    for (const first of [[], ['HELLO 3']]) {
      const [own, theirs] = await Promise.all(
        servers.map(({ port }) => linesOf(port, lines, first)),
      );
      expect(theirs?.length).toBeGreaterThan(1);
      expect(own).toEqual(theirs);
    }
  });

  test.for(Object.entries(ownCases))('a client can monitor %s', async ([, lines]) => {
    const [own, theirs] = await Promise.all(servers.map(({ port }) => runScript(port, lines)));
    expect(withoutTimes(own ?? '')).toBe(withoutTimes(theirs ?? ''));
  });

  test('CLIENT LIST marks a monitoring client', async () => {
    const list = ['CLIENT LIST TYPE normal', 'CLIENT LIST TYPE pubsub'];
    for (const { port } of servers) {
      const monitor = await Connection.open(port);
      await monitor.send('MONITOR');
      expect(await runScript(port, list)).toMatch(/ flags=O .* cmd=monitor /);
      monitor.close();
    }
  });
});
