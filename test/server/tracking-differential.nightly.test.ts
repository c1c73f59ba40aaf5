import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { everything, invalidatedKeys } from '../harness/replies.ts';
import { lacks } from '../harness/requirements.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/** The clients of one server. `me` tracks keys, and `other` changes them. */
interface Clients {
  readonly me: Connection;
  readonly other: Connection;
  /** Receives the invalidations of `me` if a test redirects them. */
  readonly receiver: Connection;
}

const names = ['me', 'other', 'receiver'] as const;

const read = "return redis.call('get', KEYS[1])";
const write = "redis.call('get', KEYS[1]) return redis.call('set', KEYS[1], ARGV[1])";

/** The client, and its request: a line, or a list of arguments if they contain spaces. */
type Step = string | readonly string[];

const cases: Readonly<Record<string, readonly Step[]>> = {
  'keys that were read': [
    ...['me CLIENT TRACKING ON', 'me GET a', 'me MGET b c a', 'other SET x 1', 'other SET a 1'],
    ...['other SET a 2', 'other MSET b 1 c 1', 'me TTL a', 'other EXPIRE a 100', 'me EXISTS a'],
    ...['other PERSIST a', 'me TYPE a', 'other DEL a', 'me STRLEN a', 'other INCR a', 'me GET a'],
    ...['other RENAME a b', 'other SET a 1'],
  ],
  collections: [
    ...['me CLIENT TRACKING ON', 'me HGET h f', 'other HSET h f v', 'me HGETALL h'],
    ...['other HSET h f w', 'me SISMEMBER s m', 'other SADD s m', 'me ZSCORE z m'],
    ...['other ZADD z 1 m', 'me LLEN l', 'other RPUSH l m', 'me LLEN l', 'other LPOP l'],
  ],
  'set algebra': [
    ...['me CLIENT TRACKING ON', 'me ZUNION 2 y z', 'other ZADD z 1 m', 'other ZUNIONSTORE y 1 z'],
    ...['me SINTERCARD 2 s t', 'other SADD s m', 'other SMOVE s t m', 'me ZINTERSTORE d 2 y z'],
    ...['other ZPOPMIN y', 'me ZSCAN d 0', 'other ZRANGESTORE d y 0 -1'],
  ],
  'commands that only write, or that change nothing': [
    ...['me CLIENT TRACKING ON', 'me SET a 1', 'me DEL a', 'other SET a 1', 'me GET a'],
    ...['other SET a 2 NX', 'other DEL x', 'other GET a', 'other DEL a'],
  ],
  'own changes': ['me CLIENT TRACKING ON', 'me GET a', 'me SET a 1', 'me GET a', 'me DEL a'],
  'own changes with NOLOOP': [
    ...['me CLIENT TRACKING ON NOLOOP', 'me MGET a b', 'me SET a 1', 'me GET a', 'other SET a 2'],
    ...['me DEL b', 'me GET a', 'other SET a 3', 'me MULTI', 'me GET a', 'me SET a 4', 'me GET a'],
    ...[
      'me EXEC',
      'other SET a 5',
      ['me', 'EVAL', write, '1', 'a', '6'],
      'me GET a',
      'other SET a 7',
    ],
  ],
  'other databases': ['me CLIENT TRACKING ON', 'me SELECT 3', 'me GET a', 'other SET a 1'],
  'scripts and transactions': [
    ...['me CLIENT TRACKING ON', ['me', 'EVAL', read, '1', 'a'], ['me', 'EVAL_RO', read, '1', 'b']],
    ...['me MULTI', 'me GET c', 'me PING', 'me EXEC', 'me MULTI', 'me GET d', 'me DISCARD'],
    ...['other SET a 1', 'other SET b 1', 'other SET c 1', 'other SET d 1'],
    ...[
      'me GET e',
      'other MULTI',
      'other SET e 1',
      'other EXEC',
      ['me', 'EVAL', write, '1', 'f', '1'],
    ],
  ],
  OPTIN: [
    ...['me CLIENT TRACKING ON OPTIN', 'me GET a', 'me CLIENT CACHING YES', 'me GET b', 'me GET c'],
    ...['me CLIENT CACHING YES', 'me CLIENT ID', 'me GET d', 'me CLIENT CACHING YES', 'me PING'],
    ...['me GET e', 'me CLIENT CACHING YES', 'me MULTI', 'me GET f', 'me GET g', 'me EXEC'],
    ...['me GET h', 'other MSET a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1'],
  ],
  OPTOUT: [
    ...['me CLIENT TRACKING ON OPTOUT', 'me GET a', 'me CLIENT CACHING NO', 'me GET b', 'me GET c'],
    ...['me CLIENT CACHING NO', 'me PING', 'me GET d', 'me CLIENT CACHING NO', 'me FOO'],
    ...['me GET e', 'me CLIENT CACHING NO', 'me MULTI', 'me GET f', 'me EXEC', 'me GET g'],
    ...['other MSET a 1 b 1 c 1 d 1 e 1 f 1 g 1'],
  ],
  BCAST: [
    ...['me CLIENT TRACKING ON BCAST', 'other SET a 1', 'me SET b 1', 'other DEL a'],
    ...['other SELECT 2', 'other SET c 1'],
  ],
  'BCAST with prefixes': [
    ...['me CLIENT TRACKING ON BCAST PREFIX a PREFIX bc', 'other SET a 1', 'other SET abc 1'],
    ...['other SET b 1', 'other SET bc 1', 'me CLIENT TRACKING ON BCAST PREFIX x'],
    ...['other SET xy 1', 'other SET bcd 1', 'other SET y 1'],
  ],
  'BCAST with NOLOOP': [
    ...['me CLIENT TRACKING ON BCAST NOLOOP', 'me SET a 1', 'other SET a 1', 'me DEL a'],
  ],
  'tracking that is turned off and on': [
    ...['me CLIENT TRACKING ON', 'me GET a', 'me CLIENT TRACKING OFF', 'other SET a 1'],
    ...['me GET a', 'me CLIENT TRACKING ON', 'other SET a 2', 'me GET b', 'other SET b 1'],
    ...['me RESET', 'me HELLO 3', 'me GET a', 'other SET a 3', 'me CLIENT TRACKING ON'],
  ],
};

describe.skipIf(lacks('redis-7.0'))('CLIENT TRACKING compared with redis-server 7.0', () => {
  let servers: readonly ServerProcess[] = [];

  beforeAll(async () => {
    servers = await Promise.all([startServer(), startServer({ kind: 'redis' })]);
  });

  afterAll(async () => {
    await Promise.all(servers.map((server) => server.stop()));
  });

  /** Runs `use` against both servers, and returns both results. */
  async function withBoth<T>(use: (clients: Clients) => Promise<T>): Promise<readonly T[]> {
    return await Promise.all(
      servers.map(async ({ port }) => {
        const [me, other, receiver] = await Promise.all(names.map(() => Connection.open(port)));
        if (me === undefined || other === undefined || receiver === undefined) throw new Error();
        try {
          for (const client of [me, other, receiver]) await client.sendRaw('HELLO', '3');
          return await use({ me, other, receiver });
        } finally {
          for (const client of [me, other, receiver]) client.close();
        }
      }),
    );
  }

  async function run(clients: Clients, steps: readonly Step[]): Promise<readonly string[]> {
    const replies: string[] = [];
    for (const step of steps) {
      const [who, ...request] = typeof step === 'string' ? step.split(' ') : step;
      const name = names.find((each) => each === who) ?? 'me';
      replies.push(await clients[name].sendRaw(...request));
      // A busy server sends invalidations a turn later, and merges those of several steps.
      await clients.other.sendRaw('PING');
    }
    return replies;
  }

  /** Returns the ID of a connection, as text. */
  async function idOf(client: Connection): Promise<string> {
    return (await client.sendRaw('CLIENT', 'ID')).slice(1, -2);
  }

  /** Returns how CLIENT INFO describes the tracking mode. */
  async function infoOf(client: Connection): Promise<readonly (string | undefined)[]> {
    const info = await client.sendRaw('CLIENT', 'INFO');
    return [/ flags=\S+/, / redir=\S+/].map((field) => field.exec(info)?.[0]);
  }

  // This test runs first, because it counts all clients.
  test('the fields of INFO', async () => {
    const [own, theirs] = await withBoth(async (clients) => {
      await run(clients, ['me CLIENT TRACKING ON', 'receiver CLIENT TRACKING ON', 'me MGET a b']);
      await run(clients, ['receiver GET a', 'other CLIENT TRACKING ON BCAST PREFIX x PREFIX y']);
      const info = await clients.me.sendRaw('INFO');
      return info.split('\r\n').filter((line) => line.startsWith('tracking_'));
    });
    expect(own).toEqual(theirs);
    expect(own).toHaveLength(4);
  });

  test.for(Object.entries(cases))('%s', async ([, lines]) => {
    const [own, theirs] = await withBoth(async (clients) => {
      await run(clients, lines);
      // All tracking clients learn about a flush, whatever their mode.
      await run(clients, ['other SET end 1', 'other FLUSHALL']);
      return invalidatedKeys(await clients.me.takeMessages(everything));
    });
    expect(own).toEqual(theirs);
  });

  test('a key that expires', async () => {
    const [own, theirs] = await withBoth(async (clients) => {
      await run(clients, ['me CLIENT TRACKING ON', 'other SET a 1 PX 50', 'me GET a']);
      return invalidatedKeys(await clients.me.takeMessages('a'));
    });
    expect(own).toEqual(['a']);
    expect(theirs).toEqual(['a']);
  });

  test('messages to a subscriber in RESP2', async () => {
    const [own, theirs] = await withBoth(async (clients) => {
      const { me, receiver } = clients;
      const id = await idOf(receiver);
      await run(clients, ['receiver HELLO 2', 'receiver SUBSCRIBE __redis__:invalidate']);
      await run(clients, ['me HELLO 2', `me CLIENT TRACKING ON REDIRECT ${id}`, 'me MGET a b']);
      await run(clients, ['other SET a 1', 'other DEL a', 'other SET b 1', 'other FLUSHALL']);
      const info = (await infoOf(me)).map((field) => field?.replace(id, 'id'));
      const redirect = await me.sendRaw('CLIENT', 'GETREDIR');
      return [await receiver.takeMessages('$-1'), info, redirect === `:${id}\r\n`];
    });
    expect(own).toEqual(theirs);
  });

  test('a receiver that disconnects', async () => {
    const [own, theirs] = await withBoth(async (clients) => {
      const { me, other, receiver } = clients;
      const id = await idOf(receiver);
      await run(clients, [`me CLIENT TRACKING ON REDIRECT ${id}`, 'me MGET a b', 'other SET a 1']);
      const received = await receiver.takeMessages('a');
      await run(clients, [`other CLIENT KILL ID ${id}`, 'other SET b 1']);
      const broken = await me.takeMessages('tracking-redir-broken');
      const info = [...broken, await me.sendRaw('CLIENT', 'TRACKINGINFO'), ...(await infoOf(me))];
      await other.sendRaw('DEL', 'a', 'b');
      return [received, ...info.map((text) => text?.replaceAll(id, 'id'))];
    });
    expect(own).toEqual(theirs);
  });

  const modes = [
    ...['ON', 'on noloop', 'ON OPTIN', 'ON OPTOUT', 'ON OPTIN OPTOUT', 'ON BCAST', 'OFF', 'MAYBE'],
    ...['ON OPTOUT NOLOOP', 'ON OPTIN', 'ON', 'ON FOO', 'ON PREFIX a', 'ON PREFIX', 'ON REDIRECT'],
    ...['ON REDIRECT x', 'ON REDIRECT 0', 'ON REDIRECT 999999999', 'OFF FOO', 'OFF REDIRECT x'],
    ...['OFF', 'ON BCAST OPTIN', 'ON BCAST PREFIX b PREFIX a', 'ON BCAST PREFIX ab', 'ON OPTIN'],
    ...['ON BCAST PREFIX c PREFIX cd', 'ON BCAST PREFIX c', 'ON BCAST NOLOOP', 'ON BCAST PREFIX x'],
    ...['OFF', 'ON BCAST', 'OFF'],
  ];

  test.for(['2', '3'])('replies in RESP%s', async (protocol) => {
    const [own, theirs] = await withBoth(async (clients) => {
      const replies = [...(await run(clients, [`me HELLO ${protocol}`])).slice(1)];
      for (const mode of modes) {
        const commands = [`TRACKING ${mode}`, 'CACHING YES', 'TRACKINGINFO', 'CACHING NO'];
        const rest = ['TRACKINGINFO', 'GETREDIR', 'CACHING', 'CACHING x', 'TRACKING'];
        for (const command of [...commands, ...rest]) {
          replies.push(`${mode}: ${command}: ${await run(clients, [`me CLIENT ${command}`])}`);
        }
        replies.push(String(await infoOf(clients.me)));
      }
      return replies;
    });
    expect(own).toEqual(theirs);
  });
});
