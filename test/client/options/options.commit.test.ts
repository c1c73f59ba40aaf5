import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import { Cluster, Redis } from 'ioredis';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { clientOptions } from '../../../src/cli/connection-options.ts';
import { redisServerOf } from '../../../src/cli/operate/redis-servers.ts';
import { isRepeatable, keyPositionsOf, mayBlock } from '../../../src/client/command-keys.ts';
import { readSettings } from '../../../src/client/options/settings.ts';
import { FencepostClient } from '../../../src/index.ts';
import { allCommands } from '../../../src/policies/hooks.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

const host = '127.0.0.1';
const password = 'p@ss,w/rd';
const ttlMs = 60_000;
let server: ServerProcess;
let port: number;
let url: string;

beforeAll(async () => {
  server = await startServer({ env: { FENCEPOST_REQUIREPASS: password } });
  port = server.port;
  url = `redis://:${encodeURIComponent(password)}@${host}:${port}`;
});

afterAll(() => server.stop());

/** Passes values as a JavaScript program can. */
const untyped = (value: unknown) => value as never;

function open(options: unknown): FencepostClient {
  const client = new FencepostClient(untyped(options));
  onTestFinished(() => client.close());
  return client;
}

function openRedis(options: object = {}): Redis {
  const redis = new Redis({ host, port, password, lazyConnect: true, ...options });
  onTestFinished(() => redis.disconnect());
  return redis;
}

/** Forwards connections to the server. `isLost` may drop a connection after a request. */
async function openProxy(path?: string, isLost = (_request: Buffer) => false): Promise<Server> {
  const sockets: Socket[] = [];
  const proxy = createServer((near) => {
    const far = connect(port, host).on('error', () => {});
    sockets.push(near, far);
    let dropsReply = false;
    near.on('error', () => {});
    near.on('data', (request: Buffer) => {
      dropsReply ||= isLost(request);
      far.write(request);
    });
    far.on('data', (reply) => (dropsReply ? near.destroy() : near.write(reply)));
  });
  await once(path === undefined ? proxy.listen(0, host) : proxy.listen(path), 'listening');
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy();
    proxy.close();
  });
  return proxy;
}

const portOf = (proxy: Server) => (proxy.address() as AddressInfo).port;

describe('the client locks in database 3 of the server that it is given as', () => {
  const sentinel = () => ({
    sentinels: [{ host, port }],
    name: 'mymaster',
    sentinelPassword: password,
    password,
    db: 3,
  });
  const forms: Record<string, () => unknown> = {
    'host and port': () => ({ host, port, password, db: 3 }),
    strings: () => ({ host, port: String(port), password, database: '3', tls: 'false' }),
    url: () => ({ url: `${url}/3` }),
    'a string': () => `${url}/3`,
    'a URL': () => new URL(`${url}/3`),
    'a list with one login': () => ({ nodes: `${host}:${port},${url}/3` }),
    'a list of objects': () => ({ nodes: [{ host, port, password }], db: 3 }),
    Sentinels: sentinel,
    'an ioredis with Sentinels': () => openRedis(sentinel()),
    'an ioredis with a socket': async () => {
      const path = join(server.dataFolder, 'socket');
      await openProxy(path);
      return openRedis({ path, db: 3, port: await findFreePort() });
    },
    'an ioredis after SELECT': async () => {
      const redis = openRedis();
      await redis.select(3);
      return redis;
    },
    'a Cluster with a login in its list': () => new Cluster([`${url}/3`], { lazyConnect: true }),
  };
  test.for(Object.keys(forms))('%s', async (form) => {
    const { owner } = await open(await forms[form]?.()).acquire(form, { ttlMs });
    expect(await openRedis({ db: 3 }).get(form)).toBe(owner);
  });

  test('a wrong password for the Sentinel is reported as such', async () => {
    const client = open({ ...sentinel(), sentinelPassword: 'wrong' });
    await expect(client.get('a')).rejects.toMatchObject({ code: 'WRONGPASS' });
  });

  test('natMap translates the address that a Sentinel names', async () => {
    let requests = '';
    const proxy = await openProxy(undefined, (request) => {
      requests += request;
      return false;
    });
    const natMap = { [`${host}:${port}`]: { host, port: portOf(proxy) } };
    await open({ ...sentinel(), natMap }).acquire('translated', { ttlMs });
    expect(requests).toContain('translated');
  });
});

test('the settings of a Cluster include its prefix and natMap', () => {
  const natMap = (address: string) => (address === 'in:1' ? { host: '::1', port: 2 } : null);
  const options = { lazyConnect: true, natMap, redisOptions: { keyPrefix: 'p:', password } };
  const settings = readSettings(
    new Cluster([untyped({ host, port, password: 'own' })], options),
    '',
  );
  expect(settings.keyPrefix).toBe('p:');
  expect(['in:1', 'in:2'].map(settings.translate)).toEqual(['[::1]:2', 'in:2']);
  expect(settings.loginOf(`${host}:${port}`).password).toBe('own');
});

test('a URL has the default port of Redis, and other addresses that of Fencepost', () => {
  const { addresses } = readSettings({ nodes: ['redis://a', 'b', { host: 'c' }] }, '');
  expect(addresses).toEqual(['a:6379', 'b:7379', 'c:7379']);
});

test.for<[unknown, string]>([
  [{ db: 1, database: 2 }, 'database is set twice'],
  [{ url: 'redis://:secret@a/1', db: 2 }, 'database is set twice'],
  [{ nodes: ['redis://a/1', 'redis://b/2'] }, 'database is set twice'],
  [{ url: 'redis://:secret@a', password: 'secret2' }, 'password is set twice'],
  [{ nodes: ['a:1'], port: 2 }, 'port is set twice'],
  [{ url: 'redis://:secret@a', nodes: ['b'] }, "nodes can't be combined with url"],
  [{ path: '/a', host: 'b' }, "path can't be combined with host"],
  [{ url: 'rediss://a', tls: false }, 'tls is off'],
  [{ sentinels: ['a'] }, 'requires name'],
  [{ sentinelPassword: 'secret' }, 'requires sentinels'],
  [{ db: 'one' }, 'db must be a whole number'],
  [{ db: Number.NaN }, 'db must be a whole number'],
  [{ port: '' }, 'port must be'],
  [{ tls: 'secret' }, 'tls must be true or false'],
  [{ keyPrefix: {} }, 'keyPrefix must be a string'],
  [{ host: 'redis://:secret@a' }, 'host must be'],
  [{ nodes: [':secret@a:1'] }, "isn't the address of a node"],
  ['redis://:secret/@a', 'invalid URL'],
  ['http://:secret@a', 'invalid URL'],
  [7379, 'must be an object'],
])('the constructor rejects %j, without quoting a password', ([options, reason]) => {
  expect(() => open(options)).toThrow(reason);
  expect(() => open(options)).not.toThrow('secret');
});

test('methods convert numbers and flags that are strings', async () => {
  const client = open(url);
  const options = { ttlMs: '60000', maxHoldMs: '60000', shared: 'false' };
  const lock = await client.acquire('strings', untyped(options));
  expect(lock.trustedMs).toBeGreaterThan(1_000);
  expect((await client.get('strings'))?.mode).toBe('exclusive');
  const waiting = client.acquire('strings', untyped({ ttlMs, waitMs: '30000' }));
  await expect.poll(async () => (await client.get('strings'))?.waiters).toBe(1);
  await lock.release();
  expect((await waiting).token).toBeGreaterThan(lock.token);
});

test('methods reject values of the wrong type before they send anything', async () => {
  const client = open(url);
  const attempts = [
    ...[{ waitMs: '2s' }, { maxHoldMs: Number.NaN }, { limit: 0 }, { shared: 'maybe' }].map(
      (more) => () => client.acquire('wrong', untyped({ ttlMs, ...more })),
    ),
    () => client.acquire('wrong', untyped({ ttlMs, signal: new AbortController() })),
    () => client.acquire('wrong', untyped(undefined)),
    () => client.acquire(untyped(undefined), { ttlMs }),
    () => client.acquire(untyped({ id: 1 }), { ttlMs }),
    () => client.using('wrong', { ttlMs }, untyped(undefined)),
    () => client.elect('wrong', untyped({})),
    () => client.observe('wrong', untyped({ signal: AbortSignal.abort() })).next(),
    () => client.list(untyped({ noExpiry: true })).next(),
    () => client.force('wrong', untyped({ reason: 'stuck' })),
    () => client.fence('wrong', untyped(undefined)),
    () => client.call('SET', 'wrong', untyped(undefined)),
    () => client.call('SELECT', 'first'),
    () => client.call('MULTI'),
  ];
  for (const attempt of attempts) {
    await expect(async () => attempt(), String(attempt)).rejects.toMatchObject({
      code: 'BAD_OPTION',
    });
  }
  expect(await client.call('KHISTORY', 'wrong')).toEqual([]);
});

test('an unknown option is refused, unless an ioredis connection has it', async () => {
  const client = open(openRedis({ maxRetriesPerRequest: 3 }));
  expect(() => open({ url, keyprefix: 'a:' })).toThrow("no option 'keyprefix': write 'keyPrefix'");
  expect(() => open({ nodes: [{ hots: 'db-1' }] })).toThrow("nodes has no option 'hots'");
  await expect(client.acquire('unknown', untyped({ ttlMs, wait: 5 }))).rejects.toMatchObject({
    code: 'BAD_OPTION',
    message: expect.stringMatching(/^acquire has no option 'wait': its options are .*waitMs/),
  });
  expect(await client.call('KHISTORY', 'unknown')).toEqual([]);
  await client.acquire('unknown', untyped({ ttlMs, wait: undefined, retries: null }));
});

describe('keyPrefix', () => {
  const keyPrefix = 'ä[1]*:';

  test('makes the client exclude SET NX through the same ioredis', async () => {
    const redis = openRedis({ keyPrefix });
    await redis.set('taken', 'old', 'PX', ttlMs, 'NX');
    expect(await open(redis).tryAcquire('taken', { ttlMs })).toBeNull();
    expect(await open(redis).tryAcquire(['free', 'taken'], { ttlMs })).toBeNull();
  });

  test('applies to every method, and no result shows it', async () => {
    const [client, plain] = [open({ url, db: 5, keyPrefix }), open({ url, db: 5 })];
    await plain.acquire('ä1x:a', { ttlMs });
    const lock = await client.acquire(['a', 'b'], { ttlMs });
    const names = [];
    for await (const { name } of client.list()) names.push(name);
    expect(names.sort()).toEqual(['a', 'b']);
    expect((await client.observe('b').next()).value).toMatchObject({
      name: 'b',
      owner: lock.owner,
    });
    const waiting = client.acquire('a', { ttlMs, waitMs: 30_000 });
    await expect.poll(async () => (await plain.get(`${keyPrefix}a`))?.waiters).toBe(1);
    expect(await lock.release()).toBe(true);
    expect((await waiting).name).toBe('a');
    expect(await client.force('a')).toBe(true);
    await client.fence('printer', 9);
    expect(await plain.fence(`${keyPrefix}printer`, 8)).toBe(false);
    await client.call('KWRITE', 'note', 'text');
    expect(await plain.call('KREAD', `${keyPrefix}note`)).toBe('text');
    expect(await client.call('EVAL', 'return {KEYS[1], ARGV[1]}', 1, 'k', 'v')).toEqual([
      `${keyPrefix}k`,
      'v',
    ]);
    await client.call('RPUSH', 'list', 'x');
    expect(await client.call('KEYS', '*')).toEqual(['list']);
    expect(await client.call('SCAN', 0, 'COUNT', 100)).toEqual(['0', ['list']]);
    expect(await client.call('BLPOP', 'list', 1)).toEqual(['list', 'x']);
  });

  test("the client finds the keys of every command where the server's table has them", () => {
    const words = (name: string) => [...name.split('|'), ...Array(8).fill('2')].slice(0, 9);
    for (const command of allCommands.flatMap((each) => each.subcommands ?? [each])) {
      if (command.name.endsWith('|help')) continue;
      const { first, last, step, countAt, countedStep = 1 } = command.keys;
      const expected = [];
      for (let at = first; first > 0 && at <= (last < 0 ? 9 + last : last); at += step) {
        expected.push(at);
      }
      if (countAt !== undefined) expected.push(countAt + 1, countAt + 1 + countedStep);
      expect(keyPositionsOf(words(command.name)), command.name).toEqual(expected);
      const waits = command.wait !== undefined && command.group !== 'lease';
      expect(mayBlock([command.name]), command.name).toBe(waits);
      const mayWrite = command.flags.includes('write') && command.name !== 'kfence';
      if (mayWrite) expect(isRepeatable([command.name]), command.name).toBe(false);
    }
  });
});

describe('call', () => {
  /** Returns a client that loses the first reply to a command. */
  async function openLossy(command: string): Promise<FencepostClient> {
    let count = 0;
    const proxy = await openProxy(
      undefined,
      (request) => request.includes(command) && ++count === 1,
    );
    return open({ host, port: portOf(proxy), password });
  }

  test("doesn't repeat a write whose reply was lost, and says that it may have run", async () => {
    const client = await openLossy('INCR');
    await expect(client.call('INCR', 'counter')).rejects.toThrow('the command may have run');
    expect(await client.call('GET', 'counter')).toBe('1');
  });

  test('returns texts, also in the object that ioredis makes for hgetall', async () => {
    const client = open(url);
    await client.call('HSET', 'hash', 'field', Buffer.from('ä'));
    expect(await client.call('hgetall', 'hash')).toEqual({ field: 'ä' });
  });

  test('repeats a read whose reply was lost', async () => {
    expect(await (await openLossy('STRLEN')).call('STRLEN', 'missing')).toBe(0);
  });

  test("doesn't repeat a write whose reply is late", async () => {
    const client = open(url);
    expect(await client.call('BLPOP', 'empty', 1.3)).toBeNull();
    expect(await client.call('INFO', 'clients')).toContain('blocked_clients:0');
  });

  test("sends a write to the next node if the first one can't have got it", async () => {
    const client = open({ nodes: [await findFreePort(), port], password });
    expect(await client.call('INCR', 'second')).toBe(1);
  });
});

test('a lock is lost if its owner has acquired it again with another token', async () => {
  const client = open(url);
  const { signal } = await client.acquire('again', { ttlMs: 3_000, owner: 'me' });
  const script = "redis.call('DEL', KEYS[1]) return redis.call('KLOCK', KEYS[1], 'me', 60000)";
  await client.call('EVAL', script, 1, 'again');
  if (!signal.aborted) await once(signal, 'abort');
  expect(signal.reason.name).toBe('LockLostError');
});

test('calls fail after the ioredis connection has selected another database', async () => {
  const redis = openRedis();
  const client = open(redis);
  const lock = await client.acquire('selected', { ttlMs });
  await redis.select(4);
  const problem = { code: 'BAD_OPTION', message: expect.stringContaining('database 0 to 4') };
  await expect(client.acquire('other', { ttlMs })).rejects.toMatchObject(problem);
  await expect(client.get('selected')).rejects.toMatchObject(problem);
  await expect(client.fence('selected', 1)).rejects.toMatchObject(problem);
  expect(await lock.release()).toBe(true);
  // A reconnection is no change.
  const later = open(redis);
  redis.disconnect(true);
  await once(redis, 'connect');
  expect(await later.get('selected')).toBeNull();
});

describe("call('SELECT')", () => {
  const isHeldIn = async (db: number, name: string) => (await open({ url, db }).get(name)) !== null;

  test('applies to later calls, even before its reply, and not to held locks', async () => {
    const client = open(url);
    const first = await client.acquire('moved', { ttlMs });
    const selected = client.call('SELECT', 2);
    const second = await client.acquire('moved', { ttlMs });
    expect(await selected).toBe('OK');
    expect(await first.release()).toBe(true);
    expect([await isHeldIn(0, 'moved'), await isHeldIn(2, 'moved')]).toEqual([false, true]);
    expect(await client.call('select', '0')).toBe('OK');
    expect(await client.get('moved')).toBeNull();
    expect(await second.release()).toBe(true);
  });

  test('lasts through a reconnect, and a refused one changes nothing', async () => {
    const client = open({ url, name: 'selecting' });
    await client.call('SELECT', 5);
    await expect(client.call('SELECT', 99)).rejects.toThrow('DB index is out of range');
    const admin = openRedis();
    for (const [, id = ''] of String(await admin.client('LIST')).matchAll(
      /^id=(\d+).*=selecting/gm,
    )) {
      await admin.client('KILL', 'ID', id);
    }
    await client.acquire('reconnected', { ttlMs });
    expect(await isHeldIn(5, 'reconnected')).toBe(true);
  });

  test('leaves an election in its database', async () => {
    const client = open({ url, db: 6 });
    const tokens: number[] = [];
    const onElected = ({ token }: { token: number }) => void tokens.push(token);
    const elected = client.elect('leader', { ttlMs: 3_000, onElected });
    await expect.poll(() => tokens.length).toBe(1);
    await client.call('SELECT', 7);
    await open({ url, db: 6 }).force('leader');
    await expect.poll(() => tokens.length).toBeGreaterThan(1);
    expect(await open({ url, db: 7 }).call('KHISTORY', 'leader')).toEqual([]);
    await client.close();
    await elected;
    await expect(client.call('SELECT', 8)).rejects.toThrow('closed');
  });
});

test('a port without a host is refused', () => {
  expect(() => readSettings('7379:7379', '')).toThrow("isn't the address of a node");
  expect(() => readSettings('redis://7379', '')).toThrow('write 127.0.0.1:7379');
  expect(() => readSettings({ host: '7379' }, '')).toThrow('must be a host name');
  expect(() => redisServerOf('6379', {})).toThrow('write 127.0.0.1:6379');
  expect(() => redisServerOf(undefined, { host: '6379' })).toThrow('must be a host name');
  expect(() => readSettings('7379', '')).toThrow("'7379' isn't the address of a node");
  expect(() => readSettings(clientOptions({ url: '7379' }), '')).toThrow("'7379' isn't");
});

test('host:port can name a database, like a URL', () => {
  const { addresses, loginOf } = readSettings('[::1]:7380/2', '');
  expect([addresses, loginOf('[::1]:7380').database]).toEqual([['[::1]:7380'], 2]);
  const fromFlag = readSettings(clientOptions({ url: '127.0.0.1:7380/2' }), '');
  expect(fromFlag.loginOf('127.0.0.1:7380').database).toBe(2);
});
