import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { EventListener } from '../harness/event-listener.ts';
import { lacks } from '../harness/requirements.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

const args = ['--notify-keyspace-events', 'KEA'];

const acquire = 'SET k me NX PX 60000';
const release = "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end";
const extend = "return redis.call('pexpire',KEYS[1],ARGV[1])";

/** Each command is a line, or a list of arguments if they contain spaces. */
const cases: Readonly<Record<string, readonly (string | readonly string[])[]>> = {
  'a lock that is refused, extended and released': [
    acquire,
    acquire,
    'PEXPIRE k 70000',
    'DEL k',
    'DEL k',
  ],
  'a lock that scripts extend and release': [
    acquire,
    ['EVAL', extend, '1', 'k', '70000'],
    ['EVAL', release, '1', 'k', 'you'],
    ['EVAL', release, '1', 'k', 'me'],
  ],
  'strings and expiry': [
    'SET k a',
    'SET k b EX 100',
    'SET k c KEEPTTL',
    'PERSIST k',
    'PERSIST k',
    'GETEX k PX 5000',
    'SET k d',
    'EXPIRE k -1',
    'MSET a 1 b 2',
    'UNLINK a b',
    'SETEX k 100 a',
    'GETDEL k',
  ],
  collections: [
    'HSET k f v',
    'HSET k f w',
    'PEXPIRE k 60000',
    'DEL k',
    'RPUSH k a b',
    'DEL k',
    'SADD k a b',
    'SADD k a',
    'DEL k',
    'ZADD k 1 a',
    'DEL k',
  ],
  'a transaction in another database': ['SELECT 2', 'MULTI', acquire, 'DEL k', 'EXEC', 'SELECT 0'],
  'a flush': [acquire, 'FLUSHALL'],
};

describe.skipIf(lacks('redis-7.0'))('keyspace notifications compared with redis-server 7.0', () => {
  let servers: readonly ServerProcess[] = [];
  let listeners: readonly EventListener[] = [];
  let clients: readonly Connection[] = [];

  beforeAll(async () => {
    servers = await Promise.all([startServer({ args }), startServer({ kind: 'redis', args })]);
    listeners = await Promise.all(servers.map(({ port }) => EventListener.open(port)));
    clients = await Promise.all(servers.map(({ port }) => Connection.open(port)));
  });

  afterAll(async () => {
    for (const each of [...listeners, ...clients]) each.close();
    await Promise.all(servers.map((server) => server.stop()));
  });

  const runOnBoth = async (line: string | readonly string[]): Promise<void> => {
    const request = typeof line === 'string' ? line.split(' ') : line;
    await Promise.all(clients.map((client) => client.send(...request)));
  };

  const eventsUntil = async (event: string): Promise<readonly (readonly string[])[]> =>
    await Promise.all(listeners.map((listener) => listener.takeUntil(event)));

  test.for(Object.entries(cases))('%s', async ([, lines]) => {
    for (const line of lines) await runOnBoth(line);
    await runOnBoth('SET end x');
    const [own, theirs] = await eventsUntil('__keyevent@0__:set end');
    await runOnBoth('DEL end');
    await eventsUntil('__keyevent@0__:del end');
    expect(theirs?.length).toBeGreaterThan(0);
    expect(own).toEqual(theirs);
  });

  test('a lock that expires', async () => {
    await runOnBoth('SET k me NX PX 20');
    const [own, theirs] = await eventsUntil('__keyevent@0__:expired k');
    expect(own).toEqual(theirs);
  });

  test('CONFIG SET turns them off and on', async () => {
    await runOnBoth(['CONFIG', 'SET', 'notify-keyspace-events', '']);
    await runOnBoth('SET k hidden');
    await runOnBoth('CONFIG SET notify-keyspace-events Eg');
    await runOnBoth('SET k other');
    await runOnBoth('DEL k');
    expect(await eventsUntil('__keyevent@0__:del k')).toEqual([
      ['__keyevent@0__:del k'],
      ['__keyevent@0__:del k'],
    ]);
    await runOnBoth('CONFIG SET notify-keyspace-events KEA');
  });
});
