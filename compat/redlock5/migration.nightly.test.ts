import { readFileSync } from 'node:fs';
import { Redis } from 'ioredis5';
import Redlock, { ExecutionError } from 'redlock5';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { elapse } from '../../test/harness/elapse.ts';
import { lacks } from '../../test/harness/requirements.ts';
import { runFencepost } from '../../test/harness/run-command.ts';
import { type ServerProcess, startServer } from '../../test/harness/server-process.ts';

/*
 * Runs the code of docs/use/migrate.md in rolling deployments, from three Redis servers to
 * Fencepost. In addition to the load, each version tries a lock while the next one holds it, and
 * vice versa. So the controls don't depend on timing.
 */

type WithLock = (name: string, work: (token: number) => Promise<void>) => Promise<void>;

/** A version of the application. */
interface Version {
  readonly code: string;
  /** Points REDIS_URL at Fencepost. */
  readonly changesPort?: boolean;
  /** Adds Fencepost to Redlock's list of Redis servers. */
  readonly extendsList?: boolean;
}

const page = readFileSync(new URL('../../docs/use/migrate.md', import.meta.url), 'utf8');
const blocks = Array.from(page.matchAll(/^```js\n(.*?)^```$/gms), ([, code = '']) => ({ code }));
const [clients = { code: '' }, before = clients, both = clients, after = clients] = blocks;

/** The number of leases after which the next worker is replaced. */
const leasesPerStep = 15;

/** Counts leases that overlap another one, and tokens that a database would reject. */
class Resources {
  readonly counts = { leases: 0, overlaps: 0, rejected: 0 };
  readonly #holders = new Map<string, number>();
  readonly #tokens = new Map<string, number>();

  async use(name: string, token: number, work: () => Promise<unknown>): Promise<void> {
    const others = this.#holders.get(name) ?? 0;
    this.counts.leases += 1;
    if (others > 0) this.counts.overlaps += 1;
    if (token > (this.#tokens.get(name) ?? 0)) this.#tokens.set(name, token);
    else this.counts.rejected += 1;
    this.#holders.set(name, others + 1);
    await work();
    this.#holders.set(name, (this.#holders.get(name) ?? 0) - 1);
  }
}

describe.skipIf(lacks('redis'))('docs/use/migrate.md', () => {
  let servers: readonly ServerProcess[] = [];
  let urls: readonly string[] = [];
  const connections: Redis[] = [];

  function connect(url = ''): Redis {
    const connection = new Redis(url).on('error', () => {});
    connections.push(connection);
    return connection;
  }

  /** Runs the page's code with the real libraries. Its list of one Redis stands for all three. */
  function load({ code, changesPort, extendsList }: Version): WithLock {
    const [fencepostUrl, redisUrl, ...otherUrls] = urls;
    const added = () => [
      ...otherUrls.map(connect),
      ...(extendsList ? [connect(fencepostUrl), tieBreaker()] : []),
    ];
    class ListedRedlock extends Redlock {
      constructor(list: readonly Redis[]) {
        const isRedis = list[0]?.options.port !== servers[0]?.port;
        super([...list, ...(isRedis ? added() : [])], { retryCount: 0 });
      }
    }
    const env = { REDIS_URL: changesPort ? fencepostUrl : redisUrl, FENCEPOST_URL: fencepostUrl };
    const body = forLocalServer(`${clients.code}${code}`);
    const run = new Function('Redis', 'Redlock', 'process', `${body}\nreturn withLock;`);
    return run(connect, ListedRedlock, { env, pid: process.pid });
  }

  async function importCounters(): Promise<void> {
    const [, line = ''] = /^fencepost (import .*)$/m.exec(page) ?? [];
    const filled = `${line.replace('$REDIS_URL', `${urls[1]}`)} --url ${urls[0]}`;
    expect(await runFencepost(filled.replace(/['"]/g, '').split(' '))).toMatchObject({ code: 0 });
  }

  /** Deploys the versions one worker at a time. `beforeLast` runs before the last deployment. */
  async function migrate(
    versions: readonly Version[],
    options: { readonly beforeLast?: () => Promise<void>; readonly workerCount?: number } = {},
  ) {
    const { beforeLast, workerCount = 4 } = options;
    const [busy, probed] = [new Resources(), new Resources()];
    const progress = async () => {
      const goal = busy.counts.leases + leasesPerStep;
      while (workerCount > 0 && busy.counts.leases < goal) await elapse(2);
    };
    const use = (program: WithLock, name: string, work = async (): Promise<unknown> => 0) =>
      program(name, (token) => probed.use(name, token, work));
    let previous = load(before);
    await use(previous, 'monthly');
    const workers = Array.from({ length: workerCount }, () => startWorker(load(before), busy));
    await progress();
    for (const [step, version] of versions.entries()) {
      if (step === versions.length - 1) await beforeLast?.();
      const [old, next] = [previous, load(version)];
      const [first, second] = [`old-first:${step}`, `new-first:${step}`];
      await use(old, first, () => use(next, first).catch(ignoreRefusal));
      await use(next, second, () => use(old, second).catch(ignoreRefusal));
      for (const [at, stop] of workers.entries()) {
        await stop();
        workers[at] = startWorker(load(version), busy);
        await progress();
      }
      previous = next;
    }
    await use(previous, 'monthly');
    await Promise.all(workers.map((stop) => stop()));
    console.info(`${expect.getState().currentTestName}: ${JSON.stringify(busy.counts)}`);
    return { busy: busy.counts, probed: probed.counts };
  }

  beforeAll(async () => {
    const kinds = ['fencepost', 'redis', 'redis', 'redis'] as const;
    servers = await Promise.all(kinds.map((kind) => startServer({ kind })));
    urls = servers.map(({ port }) => `redis://127.0.0.1:${port}`);
    // After NOSCRIPT, an acquisition could reach its server later than the release.
    for (const url of urls)
      await (await new Redlock([connect(url)]).acquire(['x'], 60_000)).release();
  });

  afterEach(async () => {
    for (const connection of connections.splice(0)) connection.disconnect();
    await Promise.all(urls.map((url) => connect(url).flushall()));
  });

  afterAll(async () => {
    for (const connection of connections) connection.disconnect();
    await Promise.all(servers.map((server) => server.stop()));
  });

  test('both locks, the import, then only Fencepost: no overlap and no old token', async () => {
    expect(blocks).toHaveLength(5);
    const { busy, probed } = await migrate([both, after], { beforeLast: importCounters });
    expect(busy).toMatchObject({ overlaps: 0, rejected: 0 });
    expect(probed).toEqual({ leases: 6, overlaps: 0, rejected: 0 });
  });

  test('the way back raises the counters in Redis, and lowers none', async () => {
    const [fencepost, redis] = [connect(urls[0]), connect(urls[1])];
    await fencepost.mset('token:low', 9042, 'token:high', 5, 'token:new', 7, 'other', 1);
    await redis.mset('token:low', 900, 'token:high', 10);
    const body = forLocalServer(blocks.at(-1)?.code ?? '');
    const run = new Function('Redis', 'process', `return (async () => {${body}})();`);
    await run(connect, { env: { FENCEPOST_URL: urls[0], REDIS_URL: urls[1] } });
    const values = await redis.mget('token:low', 'token:high', 'token:new', 'other');
    expect(values).toEqual(['9042', '10', '7', null]);
  });

  test('control: without the import, the token of a rare job goes back', async () => {
    const { probed } = await migrate([both, after], { workerCount: 0 });
    expect(probed).toEqual({ leases: 6, overlaps: 0, rejected: 1 });
  });

  test('control: changing the port gives two holders', async () => {
    const { probed } = await migrate([{ ...before, changesPort: true }]);
    expect(probed.overlaps).toBe(2);
  });

  test("control: adding Fencepost to Redlock's list gives two holders", async () => {
    const versions = [{ ...before, extendsList: true }, after];
    const { probed } = await migrate(versions);
    expect(probed.overlaps).toBeGreaterThan(0);
  });
});

/** Makes a module the body of a function, and leaves out the option `tls`, as the page says. */
function forLocalServer(code: string): string {
  return code.replace(/^import .*|^export |\btls: \{ .*? \},?/gm, '');
}

/** Competes for one lock. Returns a function that stops the worker after its current attempt. */
function startWorker(withLock: WithLock, resources: Resources) {
  let isStopped = false;
  const work = (token: number) => resources.use('report', token, () => elapse(3));
  const run = async () => {
    for (let round = 0; !isStopped; round += 1) {
      await withLock('report', work).catch(ignoreRefusal);
      await elapse(1 + (round % 7));
    }
  };
  const ended = run();
  return async (): Promise<void> => {
    isStopped = true;
    await ended;
  };
}

/**
 * Returns a client that refuses every request. redlock never returns from a vote of two to two, so
 * a list of four gets this one in addition. Its quorum is still three.
 */
function tieBreaker(): Redis {
  const closed = new Redis({ lazyConnect: true });
  closed.evalsha = () => Promise.reject(new Error('refused'));
  return closed;
}

function ignoreRefusal(failure: unknown): void {
  if (!(failure instanceof ExecutionError)) throw failure;
}
