import { AsyncLocalStorage } from 'node:async_hooks';
import { execFile } from 'node:child_process';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { runtime } from '../../src/client/runtime.ts';
import { FencepostClient, type LockEvent } from '../../src/index.ts';
import { repositoryFolder } from '../harness/product.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/* How the client fits into the process around it. */

const ttlMs = 600_000;

let server: ServerProcess;
let keyCount = 0;

beforeAll(async () => {
  server = await startServer();
});

afterAll(() => server.stop());

function open(): FencepostClient {
  const client = new FencepostClient({ port: server.port });
  onTestFinished(() => client.close());
  return client;
}

/** Runs a program that has `load()` and a `key` of its own. It must reach its end, and exit. */
async function run(code: string): Promise<string> {
  keyCount += 1;
  const program = `
    const { mock } = require('node:test');
    const [key, ttlMs] = ['program-${keyCount}', ${ttlMs}];
    const load = () => new (require('fencepost/client').FencepostClient)({ port: ${server.port} });
    process.on('warning', ({ name }) => name === 'ExperimentalWarning' || console.log(name));
    (async () => { ${code}; console.log('finished'); })();`;
  const options = { cwd: repositoryFolder(), timeout: 60_000 };
  return (await promisify(execFile)(process.execPath, ['-e', program], options)).stdout;
}

describe.for([
  ['after', 'const locks = load(); mock.timers.enable();'],
  ['before', 'mock.timers.enable(); const locks = load();'],
])('with timers that node:test has mocked %s the client was loaded', ([, start]) => {
  test.for([
    ['a call keeps the process alive', 'await locks.using(key, { ttlMs }, () => {})'],
    [
      'a wait times out',
      `await locks.acquire(key, { ttlMs });
      if (await locks.tryAcquire(key, { ttlMs, waitMs: 200 })) return`,
    ],
    [
      'a tick ends a wait',
      `await locks.acquire(key, { ttlMs });
      const second = locks.tryAcquire(key, { ttlMs, waitMs: 60_000 });
      while ((await locks.get(key)).waiters === 0);
      mock.timers.tick(60_001);
      mock.timers.tick(1);
      if (await second) return`,
    ],
    [
      'a waiter gets the lock',
      `const first = await locks.acquire(key, { ttlMs });
      const second = locks.acquire(key, { ttlMs, waitMs: ttlMs });
      while ((await locks.get(key)).waiters === 0);
      await Promise.all([first.release(), second])`,
    ],
  ])('%s', async ([, code]) => {
    expect(await run(`${start} ${code}`)).toBe('finished\n');
  });
});

test("a mock that was reset and enabled again keeps the application's timers", async () => {
  const code = `
    const [locks, realTimeout] = [load(), setTimeout];
    mock.timers.enable({ apis: ['setTimeout'] });
    await locks.using(key, { ttlMs }, () => {});
    mock.timers.reset();
    mock.timers.enable({ apis: ['setTimeout'] });
    let count = 0;
    for (const ms of [1, 2, 3, 4, 5]) setTimeout(() => (count += 1), ms);
    await new Promise((resolve) => realTimeout(resolve, 300));
    mock.timers.tick(5);
    console.log(count)`;
  expect(await run(code)).toBe('5\nfinished\n');
});

test('a waiter gets the lock if the client was loaded while nextTick was mocked', async () => {
  const code = `
    const { nextTick } = process;
    process.nextTick = () => {};
    const locks = load();
    process.nextTick = nextTick;
    const first = await locks.acquire(key, { ttlMs });
    await Promise.all([locks.acquire(key, { ttlMs, waitMs: ttlMs }), first.release()])`;
  expect(await run(code)).toBe('finished\n');
});

test('a client that was first used with mocked timers reconnects later', async () => {
  const own = await startServer();
  const client = new FencepostClient({ port: own.port });
  onTestFinished(() => client.close());
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval'] });
  await client.using('first', { ttlMs }, () => undefined).finally(() => vi.useRealTimers());
  await own.stop();
  const acquired = client.acquire('second', { ttlMs, waitMs: 60_000 });
  const again = await startServer({ port: own.port });
  onTestFinished(async () => void (await again.stop()));
  expect((await acquired).name).toBe('second');
});

test("a test that advances its fake timers ends a wait and a lock's longest hold", async () => {
  const client = open();
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const lock = await client.acquire('faked', { ttlMs, maxHoldMs: 100_000 });
  const waiting = client.tryAcquire('faked', { ttlMs, waitMs: 60_000 });
  while ((await client.get('faked'))?.waiters === 0);
  await client.get('faked');
  vi.advanceTimersByTime(100_001);
  expect([await waiting, lock.signal.aborted]).toEqual([null, true]);
});

test("each event runs in its caller's AsyncLocalStorage context", async () => {
  const [client, holder] = [open(), open()];
  const names = Array.from({ length: 20 }, (_, at) => `tenant:${at}`);
  const held = await Promise.all(names.map((name) => holder.acquire(name, { ttlMs })));
  const storage = new AsyncLocalStorage<string>();
  const seen = new Set<string>();
  for (const kind of ['wait', 'acquire', 'extend', 'lose']) {
    const note = (event: unknown) =>
      seen.add(`${kind} ${(event as LockEvent).name} ${storage.getStore()}`);
    subscribe(`fencepost:${kind}`, note);
    onTestFinished(() => void unsubscribe(`fencepost:${kind}`, note));
  }
  const options = { ttlMs: 6_000, waitMs: 60_000 };
  const callers = names.map((name) => storage.run(name, () => client.acquire(name, options)));
  await expect.poll(() => seen.size).toBe(20);
  await Promise.all([...held.map((lock) => lock.release()), ...callers]);
  await expect.poll(() => seen.size).toBe(60);
  await client.close();
  expect(seen.size).toBe(80);
  expect([...seen].filter((line) => !/^\w+ (\S+) \1$/.test(line))).toEqual([]);
});

test('a busy client causes no warning in a process with ten listeners for its exit', async () => {
  const code = `
    const locks = load();
    while (process.listenerCount('exit') < 10) process.on('exit', () => {});
    const names = Array.from({ length: 200 }, (_, at) => key + at);
    await Promise.all(names.map((name) => locks.using(name, { ttlMs }, () => {})));
    if (process.getMaxListeners() !== 10) return`;
  expect(await run(code)).toBe('finished\n');
});

test.for([
  [-5, 0],
  [Number.NaN, 0],
  [Number.POSITIVE_INFINITY, 2 ** 31 - 1],
])('a delay of %s ms becomes %s, so that Node.js has no reason to warn', ([givenMs = 0, ms]) => {
  const spy = vi.spyOn(globalThis, 'setTimeout');
  onTestFinished(() => spy.mockRestore());
  runtime.afterMockable(givenMs, () => undefined).cancel();
  expect(spy.mock.lastCall?.[1]).toBe(ms);
});
