import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import { type ClientOptions, FencepostClient, LockLostError } from '../../src/index.ts';
import { findingsIn } from '../harness/findings.ts';
import { LinkProxy } from '../harness/link-proxy.ts';
import { Prng } from '../harness/prng.ts';
import { repositoryFolder } from '../harness/product.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/* The minimum hold, handovers and the values of leaders, each with the example in its guide. */

const ttlMs = 60_000;

let server: ServerProcess;
let witness: FencepostClient;

beforeAll(async () => {
  server = await startServer();
  witness = new FencepostClient({ port: server.port });
});

afterAll(async () => {
  await witness.close();
  await server.stop();
});

beforeEach(async () => void (await witness.call('FLUSHALL')));

function open(options: ClientOptions = { port: server.port }): FencepostClient {
  const client = new FencepostClient(options);
  onTestFinished(() => client.close());
  return client;
}

const AsyncFunction = Object.getPrototypeOf(async () => {}).constructor;

/** Runs the example of a guide that contains `text`, with a new client and these variables. */
function runExample(page: string, text: string, variables: object, after = ''): Promise<unknown> {
  const guide = readFileSync(join(repositoryFolder(), `docs/use/${page}.md`), 'utf8');
  const blocks = [...guide.matchAll(/```js\n(.*?)```/gs)].map(([, code = '']) => code);
  const code = blocks.find((each) => each.includes(text));
  expect(code).toBeDefined();
  const all = { locks: open(), ...variables };
  return new AsyncFunction(...Object.keys(all), `${code}${after}`)(...Object.values(all));
}

describe('minHoldMs', () => {
  test("the guide's job runs once, although its instances start one after another", async () => {
    const tokens: number[] = [];
    const sendInvoices = async (token: number) => void tokens.push(token);
    for (let count = 0; count < 3; count += 1) {
      await runExample('recipes', 'minHoldMs', { sendInvoices });
    }
    const lock = await witness.get('invoices');
    expect([lock?.token]).toEqual(tokens);
    expect(lock?.owner).toMatch(/:hold-at-least-600000ms$/);
    expect(lock?.ttlMs).toBeGreaterThan(400_000);
  });

  test('a release shortens the lease to the rest of the hold', async () => {
    await open().using('job', { ttlMs: 600_000, minHoldMs: 200 }, () => undefined);
    await expect.poll(() => witness.get('job')).toBeNull();
  });

  test.for([
    ['a', { owner: 'me', minHoldMs: 1 }],
    [['a', 'b'], { minHoldMs: 1 }],
    ['a', { minHoldMs: Number.POSITIVE_INFINITY }],
  ] as const)('is refused for %j with %j', async ([name, options]) => {
    const acquired = open().acquire(name, { ttlMs, ...options });
    await expect(acquired).rejects.toMatchObject({ code: 'BAD_OPTION' });
  });
});

describe('handOver', () => {
  test("one of the guide's workers gets the lock, however often the queue delivers", async () => {
    const messages: string[] = [];
    await runExample('recipes', 'handOver', {
      queue: { add: (text: string) => messages.push(text) },
    });
    const inTransit = await witness.get('report:42');
    expect(inTransit?.ttlMs).toBeGreaterThan(400_000);
    const tokens: number[] = [];
    const variables = {
      message: messages[0],
      buildReport: async (token: number) => tokens.push(token),
    };
    const receive = () => runExample('recipes', 'takeOver', variables);
    await Promise.all(Array.from({ length: 10 }, receive));
    await receive();
    expect(tokens).toHaveLength(1);
    expect(tokens[0]).toBeGreaterThan(Number(inTransit?.token));
    expect(await witness.get('report:42')).toBeNull();
    expect(findingsIn(await witness.call('KDOCTOR'))).toEqual([]);
  });

  test('the sender no longer extends the lock, and an expired one is not taken over', async () => {
    const lock = await open().acquire('job', { ttlMs });
    const handover = await lock.handOver({ ttlMs: 200 });
    expect(lock.trustedMs).toBe(0);
    await expect(lock.handOver({ ttlMs })).rejects.toThrow(LockLostError);
    await expect.poll(() => witness.get('job')).toBeNull();
    expect(await open().takeOver(handover, { ttlMs })).toBeNull();
    expect(await witness.get('job')).toBeNull();
  });

  test("a repeated message doesn't take a chosen owner's next lease", async () => {
    const client = open({ port: server.port, keyPrefix: 'p:' });
    const name = Buffer.from([255, 0]);
    const first = await client.acquire(name, { ttlMs, owner: 'me' });
    const handover = JSON.parse(JSON.stringify(await first.handOver({ ttlMs })));
    expect(await (await client.takeOver(handover, { ttlMs }))?.release()).toBe(true);
    const second = await client.acquire(name, { ttlMs, owner: 'me' });
    expect(await client.takeOver(handover, { ttlMs })).toBeNull();
    expect(await second.release()).toBe(true);
  });

  test('a receiver whose reply is lost still gets the lock', async () => {
    const handover = await (await open().acquire('job', { ttlMs })).handOver({ ttlMs });
    const listen = { host: '127.0.0.1', port: 0 };
    const link = { nodeId: 0, listen, target: server, prng: new Prng(1), identify: async () => 1 };
    const proxy = await LinkProxy.open(link);
    onTestFinished(() => proxy.close());
    const client = open({ nodes: [{ port: proxy.port }, { port: server.port }], timeoutMs: ttlMs });
    await client.get('job');
    proxy.setPassages(new Map([[1, { inward: true, outward: false }]]));
    const lock = await client.takeOver(handover, { ttlMs });
    expect(await witness.get('job')).toMatchObject({ owner: lock?.owner, token: lock?.token });
  });

  test.for([{}, { owner: 'me' }])(
    'close releases a lock with %j during its handover',
    async (more) => {
      const client = open();
      const lock = await client.acquire('job', { ttlMs, ...more });
      const handover = lock.handOver({ ttlMs }).catch((failure) => failure);
      await client.close();
      expect(await handover).toMatchObject({ reason: 'closed' });
      await expect.poll(() => witness.get('job')).toBeNull();
    },
  );

  test('a lock that was forced is not handed over', async () => {
    const work = open().using('job', { ttlMs }, async (lock) => {
      await witness.force('job');
      await lock.handOver({ ttlMs });
    });
    await expect(work).rejects.toMatchObject({ reason: 'forced' });
    expect(await witness.get('job')).toBeNull();
  });

  test.for([{ shared: true }, { limit: 2 }, { minHoldMs: 1 }])(
    'a lock with %j is refused, and stays held',
    async (options) => {
      const lock = await open().acquire('job', { ttlMs, ...options });
      await expect(lock.handOver({ ttlMs })).rejects.toMatchObject({ code: 'BAD_OPTION' });
      expect(await lock.release()).toBe(true);
    },
  );

  test('takeOver refuses a lock that is not in transit', async () => {
    const lock = await open().acquire('job', { ttlMs });
    await expect(open().takeOver(lock, { ttlMs })).rejects.toMatchObject({ code: 'BAD_OPTION' });
    expect(await lock.release()).toBe(true);
  });
});

describe('the value of a leader', () => {
  test("the guide's observer prints the value of the guide's leader", async () => {
    const scheduler = { start: () => undefined, stop: () => undefined };
    const resign = await runExample('leader', 'locks.elect', { scheduler }, 'return stop;');
    await expect.poll(() => witness.get('scheduler')).not.toBeNull();
    const lines: string[] = [];
    const stop = new AbortController();
    const log = (line: string) =>
      (lines.push(line) === 1 ? (resign as AbortController) : stop).abort();
    await runExample('leader', 'locks.observe', { stop, console: { log } });
    expect(lines).toEqual(['http://10.0.0.7:8080', 'no leader']);
  });

  test.for([undefined, '', 'a)\n:value(b):hold-at-least-5ms'])(
    '%j arrives unchanged',
    async (value) => {
      const client = open();
      const owner = await new Promise((resolve) => {
        const onElected = (lock: { owner: string }) => resolve(lock.owner);
        void client.elect('job', { onElected, ...(value !== undefined && { value }) });
      });
      expect((await witness.get('job'))?.value).toBe(value);
      expect(owner).toMatch(value === undefined ? /:[\da-f-]{36}$/ : /\)$/);
    },
  );
});
