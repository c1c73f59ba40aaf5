import { getEventListeners } from 'node:events';
import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { type ClientOptions, FencepostClient, LockTimeoutError } from '../../src/index.ts';
import { LinkProxy } from '../harness/link-proxy.ts';
import { Prng } from '../harness/prng.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

const ttlMs = 600_000;
const waitMs = 100_000;

let server: ServerProcess;
let witness: FencepostClient;
let keyCount = 0;
let key: string;

beforeAll(async () => {
  server = await startServer();
  witness = new FencepostClient({ port: server.port });
});

afterAll(async () => {
  await witness.close();
  await server.stop();
});

beforeEach(() => {
  keyCount += 1;
  key = `shared-${keyCount}`;
});

/** The client's connections have the name `key`. */
function open(options: ClientOptions = { port: server.port }): FencepostClient {
  const client = new FencepostClient({ name: key, ...options });
  onTestFinished(() => client.close());
  return client;
}

async function openProxy(delayMs = 0) {
  const listen = { host: '127.0.0.1', port: 0 };
  const options = { nodeId: 0, listen, target: server, prng: new Prng(1), identify: async () => 1 };
  const proxy = await LinkProxy.open(options);
  onTestFinished(() => proxy.close());
  if (delayMs > 0) proxy.setSlowness({ delayMs, jitterMs: 0 });
  const pass = (inward: boolean, outward: boolean) =>
    proxy.setPassages(new Map([[1, { inward, outward }]]));
  return { port: proxy.port, pass };
}

const many = <Result>(count: number, work: (at: number) => Promise<Result>) =>
  Promise.all(Array.from({ length: count }, (_, at) => work(at)));

const untilWaiting = (count: number, name = key) =>
  expect.poll(async () => (await witness.get(name))?.waiters).toBe(count);

const heldNames = () => witness.call('KEYS', `${key}:*`);

async function connections(): Promise<string[]> {
  const lines = String(await witness.call('CLIENT', 'LIST')).split('\n');
  return lines.filter((line) => line.includes(` name=${key} `));
}

async function callsOf(command: string): Promise<number> {
  const stats = String(await witness.call('INFO', 'commandstats'));
  return Number(new RegExp(`cmdstat_${command}:calls=(\\d+)`).exec(stats)?.[1] ?? 0);
}

test('1,200 callers wait on one connection, and get the lock in their order', async () => {
  const first = await witness.acquire(key, { ttlMs });
  const client = open();
  const turns: number[] = [];
  const done = many(1_200, (at) => client.using(key, { ttlMs, waitMs }, () => void turns.push(at)));
  await untilWaiting(1_200);
  expect(await connections()).toHaveLength(1);
  await first.release();
  await done;
  expect(turns).toEqual(turns.map((_, at) => at));
});

test.for([undefined, 'chosen'])(
  'waiters with the owner %s that give up just before their turn leave no lock',
  async (owner) => {
    const client = open();
    const held = await many(100, (at) => client.acquire(`${key}:${at}`, { ttlMs }));
    const canceller = new AbortController();
    const options = { ttlMs, waitMs, signal: canceller.signal, ...(owner && { owner }) };
    const waits = many(100, (at) => client.acquire(`${key}:${at}`, options).catch(String));
    await untilWaiting(1, `${key}:99`);
    const released = Promise.all(held.map((lock) => lock.release()));
    canceller.abort(new Error('too late'));
    expect(new Set(await waits)).toEqual(new Set(['Error: too late']));
    await released;
    await expect.poll(heldNames).toEqual([]);
  },
);

test('close releases the grants that no caller has received, and no others', async () => {
  const client = open();
  await client.acquire(`${key}:held`, { ttlMs });
  const callers = many(100, (at) => client.acquire(`${key}:${at}`, { ttlMs }).catch(String));
  await client.close();
  expect(new Set(await callers)).toEqual(new Set(['Error: the client closed the connection']));
  await expect.poll(heldNames).toEqual([`${key}:held`]);
});

test.for([undefined, 'chosen'])(
  'the calls, acquisitions and releases of one name keep their order with the owner %s',
  async (owner) => {
    const client = open();
    const options = { ttlMs, ...(owner && { owner }) };
    for (let round = 0; round < 20; round += 1) {
      const [, refused, , lock, seen] = await Promise.all([
        client.call('SET', key, 'other'),
        client.tryAcquire(key, { ttlMs, ...(owner && { owner: 'another' }) }),
        client.call('DEL', key),
        client.acquire(key, options),
        client.call('GET', key),
      ]);
      expect([refused, seen]).toEqual([null, lock.owner]);
      const [wasHeld, left, next] = await Promise.all([
        lock.release(),
        client.call('EXISTS', key),
        client.acquire(key, options),
      ]);
      expect([wasHeld, left, next.token > lock.token]).toEqual([true, 0, true]);
      expect(await next.release()).toBe(true);
    }
  },
);

test('callers of a new client keep their order, whenever they arrive', async () => {
  const first = await witness.acquire(key, { ttlMs });
  const client = open({ port: (await openProxy(10)).port });
  const turns: number[] = [];
  const done = [];
  for (let at = 0; at < 30; at += 1) {
    done.push(client.using(key, { ttlMs, waitMs, shared: true }, () => void turns.push(at)));
    await witness.call('SET', `${key}:pace`, at);
    await witness.call('SET', `${key}:pace`, at);
  }
  await untilWaiting(30);
  await first.release();
  await Promise.all(done);
  expect(turns).toEqual(turns.map((_, at) => at));
});

test('reads and both kinds of owners share round trips for one name', async () => {
  // One round trip for each request would exceed the timeout.
  const client = open({ port: (await openProxy(50)).port, timeoutMs: 20_000 });
  const work = async (at: number) => {
    const options = { ttlMs, shared: true, ...(at % 2 === 0 && { owner: `owner-${at}` }) };
    return await Promise.all([client.call('EXISTS', key), client.acquire(key, options)]);
  };
  expect(await many(600, work)).toHaveLength(600);
});

test('a login by call applies to connections that are already open', async () => {
  await witness.call('ACL', 'SETUSER', key, 'on', '>pw', '~*', '+@lock');
  const client = open();
  await client.using(key, { ttlMs, owner: 'me' }, () => undefined);
  await client.call('AUTH', key, 'pw');
  await client.acquire(key, { ttlMs, owner: 'me' });
  expect((await witness.get(key))?.holders).toMatchObject([{ clientUser: key }]);
});

test("a call's lock with SESSION survives when another caller's wait moves", async () => {
  const [silent, other] = [await openProxy(), await openProxy()];
  const first = await witness.acquire(key, { ttlMs });
  const client = open({ nodes: [{ port: silent.port }, { port: other.port }] });
  await client.call('KLOCK', `${key}:session`, 'me', ttlMs, 'WAIT', 1, 'SESSION');
  const waiting = client.acquire(key, { ttlMs, waitMs });
  await untilWaiting(1);
  silent.pass(false, false);
  await untilWaiting(2);
  silent.pass(true, true);
  await first.release();
  await (await waiting).release();
  expect(await heldNames()).toEqual([`${key}:session`]);
});

test('a blocking call delays no other caller, not even one with its key', async () => {
  const client = open({ port: server.port, timeoutMs: waitMs });
  const popped = client.call('BLPOP', key, 0);
  await expect.poll(async () => (await connections()).join()).toContain('flags=b');
  await client.using(`${key}:free`, { ttlMs }, () => client.call('RPUSH', key, 'job'));
  expect(await popped).toEqual([key, 'job']);
});

test.for([['KPOLL'], ['KLOCK', 'a', 'b', 1, 'WAIT', 1, 'async', 1]] as const)(
  'call refuses %s where it would take the results of other callers',
  async ([command, ...args]) => {
    await expect(open().call(command, ...args)).rejects.toMatchObject({ code: 'BAD_OPTION' });
  },
);

test('only an acquire that throws fetches the holders, once for simultaneous callers', async () => {
  const { owner } = await witness.acquire(key, { ttlMs, limit: 1 });
  const client = open();
  const before = await callsOf('kget');
  await many(20, () => client.tryAcquire(key, { ttlMs, limit: 1, waitMs: 20 }));
  expect(await callsOf('kget')).toBe(before);
  const failures = await many(20, () => client.acquire(key, { ttlMs, limit: 1 }).catch((e) => e));
  for (const failure of failures) expect(failure).toBeInstanceOf(LockTimeoutError);
  expect(failures[0].holder.owner).toBe(owner);
  expect((await callsOf('kget')) - before).toBeLessThan(20);
});

test('extensions have their own connection, with the login of call', async () => {
  await witness.call('ACL', 'SETUSER', key, 'on', '>pw', '~*', '+@lock');
  const client = open();
  await client.call('AUTH', key, 'pw');
  await client.acquire(key, { ttlMs: 6_000 });
  const commands = async () =>
    (await connections()).map((line) => /cmd=.* user=\S+/.exec(line)?.[0]);
  await expect.poll(commands).toEqual([`cmd=klock user=${key}`, `cmd=kextend user=${key}`]);
});

test('the smallest user can wait', async () => {
  const rules = ['on', '>pw', '~*', '+klock', '+kextend', '+kunlock', '+kget'];
  await witness.call('ACL', 'SETUSER', key, ...rules);
  const first = await witness.acquire(key, { ttlMs });
  const client = open({ port: server.port, username: key, password: 'pw' });
  const waiting = client.acquire(key, { ttlMs, waitMs });
  await untilWaiting(1);
  await first.release();
  expect((await waiting).token).toBeGreaterThan(first.token);
});

test('a signal that many calls share gets one listener, and loses it', async () => {
  await witness.acquire(key, { ttlMs });
  const client = open();
  const canceller = new AbortController();
  const { signal } = canceller;
  const onElected = () => undefined;
  const observe = async () => {
    for await (const _ of client.observe(key, signal));
  };
  const calls = many(20, () =>
    Promise.allSettled([
      client.acquire(key, { ttlMs, waitMs, signal }),
      client.elect(key, { onElected, signal }),
      observe(),
    ]),
  );
  await untilWaiting(40);
  expect(getEventListeners(signal, 'abort')).toHaveLength(1);
  canceller.abort();
  await calls;
  expect(getEventListeners(signal, 'abort')).toHaveLength(0);
});

test("a signal needn't be one of Node.js, as that of jsdom isn't", async () => {
  await witness.acquire(key, { ttlMs });
  const listeners = new Set<() => void>();
  const signal = {
    aborted: false,
    reason: new Error('aborted elsewhere'),
    addEventListener: (_: string, listener: () => void) => listeners.add(listener),
    removeEventListener: (_: string, listener: () => void) => listeners.delete(listener),
  };
  const waiting = open().acquire(key, { ttlMs, waitMs, signal: signal as never });
  await untilWaiting(1);
  for (const listener of listeners) listener();
  await expect(waiting).rejects.toBe(signal.reason);
});

test('a caller that only waits leaves a silent node, and is counted once afterwards', async () => {
  const [silent, other] = [await openProxy(), await openProxy()];
  const first = await witness.acquire(key, { ttlMs });
  const waiting = open({ nodes: [silent.port, other.port].map((port) => ({ port })) }).acquire(
    key,
    {
      ttlMs,
      waitMs,
    },
  );
  await untilWaiting(1);
  silent.pass(false, false);
  await untilWaiting(2);
  silent.pass(true, true);
  await untilWaiting(1);
  await first.release();
  expect((await waiting).token).toBeGreaterThan(first.token);
});

test('requests are not resent on a new connection once the old one replies again', async () => {
  const proxy = await openProxy();
  const client = open({ port: proxy.port, timeoutMs: waitMs });
  await client.get(key);
  const before = await callsOf('klock');
  proxy.pass(true, false);
  const acquired = many(50, (at) => client.acquire(`${key}:${at}`, { ttlMs }));
  await expect.poll(async () => (await connections()).length).toBe(2);
  proxy.pass(true, true);
  await acquired;
  expect((await callsOf('klock')) - before).toBe(50);
});

test('a connection that ends with many unanswered commands causes no warning', async () => {
  const warn = vi.spyOn(process, 'emitWarning');
  onTestFinished(() => warn.mockRestore());
  const { port, pass } = await openProxy();
  const client = open({ port });
  const id = String(await client.call('CLIENT', 'ID'));
  pass(false, true);
  const acquired = many(50, (at) => client.acquire(`${key}-${at}`, { ttlMs }));
  expect(await witness.call('CLIENT', 'KILL', 'ID', id)).toBe(1);
  pass(true, true);
  await acquired;
  expect(warn).not.toHaveBeenCalled();
});
