import fs from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { Redis, type RedisOptions } from 'ioredis';
import { expect, onTestFinished, test } from 'vitest';
import { elapse, monotonicMs } from '../../harness/elapse.ts';
import { blocksOf, printedCommands } from '../../harness/manual.ts';
import { commandIn, repositoryFolder } from '../../harness/product.ts';
import { buildRelease, lacksRelease, lastRelease } from '../../harness/release-build.ts';
import { lacks } from '../../harness/requirements.ts';
import { RunningProcess } from '../../harness/running-process.ts';
import { startServer } from '../../harness/server-process.ts';
import { Site } from '../../harness/site.ts';

/* Follows an application from Redis to a single server, and then through docs/operate/grow.md. */

const root = repositoryFolder();
const migration = fs.readFileSync(join(root, 'docs/use/migrate.md'), 'utf8');

type WithLock = (name: string, work: (token: number) => Promise<void>) => Promise<void>;

/** Runs the versions of the application in docs/use/migrate.md, with their real libraries. */
class Application {
  readonly problems: string[] = [];
  pauseMs = 0;
  jobCount = 0;
  #lastMs: number | undefined;
  #lastToken = 0;
  #isHeld = false;
  #stopWorkers: (() => Promise<void>)[] = [];

  /** Replaces two workers, one after the other. Version 0 uses only Redis. */
  async deploy(version: number, env: object, tls?: RedisOptions['tls']): Promise<void> {
    for (const at of [0, 1]) {
      const stopOld = this.#stopWorkers[at];
      this.#stopWorkers[at] = this.#startWorker(version, env, tls);
      await this.untilUsed();
      await stopOld?.();
    }
  }

  async untilUsed(): Promise<void> {
    const { jobCount } = this;
    await expect.poll(() => this.jobCount, { timeout: 60_000 }).toBeGreaterThan(jobCount + 5);
  }

  async stop(): Promise<void> {
    await Promise.all(this.#stopWorkers.splice(0).map((stop) => stop()));
  }

  #startWorker(version: number, env: object, tls: RedisOptions['tls']): () => Promise<void> {
    const [clients, ...versions] = [...migration.matchAll(/^```js\n(.*?)^```$/gms)];
    const code = `${clients?.[1]}${versions[version]?.[1]}`.replace(/^import .*|^export /gm, '');
    const connections: Redis[] = [];
    function connect(url: string, written: Pick<RedisOptions, 'tls'> = {}): Redis {
      // For a server without TLS, the page says to leave that option out.
      const options = url.startsWith('rediss:') ? written : {};
      const connection = new Redis(url, options).on('error', () => {});
      connections.push(connection);
      return connection;
    }
    const { default: Redlock } = createRequire(join(root, 'compat/package.json'))('redlock5');
    const ca = typeof tls === 'object' ? tls.ca : undefined;
    const variables = { Redis: connect, Redlock, process: { env }, readFileSync: () => ca };
    const load = new Function(...Object.keys(variables), `${code}\nreturn withLock;`);
    const withLock: WithLock = load(...Object.values(variables));
    let isRunning = true;
    const done = (async () => {
      for (; isRunning; await elapse(20)) {
        await withLock('app:report', (token) => this.#runJob(token)).catch(
          ({ message }) => /^(NO|WRONG)/.test(message) && this.problems.push(message),
        );
      }
      for (const connection of connections) connection.disconnect();
    })();
    return () => {
      isRunning = false;
      return done;
    };
  }

  async #runJob(token: number): Promise<void> {
    if (this.#isHeld) this.problems.push('two holders');
    if (token <= this.#lastToken) this.problems.push(`token ${token} after ${this.#lastToken}`);
    const nowMs = monotonicMs();
    this.pauseMs = Math.max(this.pauseMs, nowMs - (this.#lastMs ?? nowMs));
    this.#lastMs = nowMs;
    this.#lastToken = token;
    this.#isHeld = true;
    await elapse(5);
    this.#isHeld = false;
    this.jobCount += 1;
  }
}

/** Migrates the application from Redis, and returns the address of that server. */
async function migrate(
  site: Site,
  application: Application,
  FENCEPOST_URL: string,
): Promise<string> {
  const redis = await startServer({ kind: 'redis' });
  onTestFinished(() => redis.stop().then(() => undefined));
  const env = { REDIS_URL: `redis://127.0.0.1:${redis.port}`, FENCEPOST_URL };
  const run = (name: string) => {
    const [line] = new RegExp(`^fencepost ${name} .*`, 'm').exec(migration) ?? [];
    return site.paste(
      `REDIS_URL='${env.REDIS_URL}'\nexport FENCEPOST_NODES='${FENCEPOST_URL}'\n${line}`,
    );
  };
  await application.deploy(0, env);
  await run('check');
  await application.deploy(1, env);
  await run('import');
  await application.deploy(2, env);
  return env.REDIS_URL;
}

async function startSingle(site: Site, build: string): Promise<RunningProcess> {
  const env = {
    FENCEPOST_HOST: site.addressOf(1),
    FENCEPOST_REQUIREPASS_FILE: join(site.workstation, 'fencepost/password'),
  };
  const serve = ['serve', '--data', site.pathOn(1, 'home/data')];
  const server = new RunningProcess({
    command: [process.execPath, commandIn(build), ...serve],
    env,
  });
  onTestFinished(() => server.end('SIGKILL').then(() => undefined));
  await expect.poll(() => server.output).toContain('ready on');
  return server;
}

test.skipIf(process.platform !== 'linux' || lacks('redis') || lacksRelease(lastRelease))(
  'an application runs through its migration, an upgrade, grow, TLS and users',
  { timeout: 900_000 },
  async () => {
    const site = await Site.create();
    const application = new Application();
    onTestFinished(() => application.stop().then(() => site.remove()));
    let restartMs = 0;
    const restart = async <Result>(steps: () => Promise<Result>) => {
      const startMs = monotonicMs();
      const result = await steps();
      restartMs = Math.max(restartMs, monotonicMs() - startMs);
      await application.untilUsed();
      return result;
    };
    const installEach = async (block: string) => {
      const lines = printedCommands(await site.paste(block)).split('&&\n');
      for (const line of lines) await restart(() => site.paste(line));
    };
    const password = 'a $ecret|&';
    await site.paste(blocksOf(1).join(''));
    site.write('fencepost/password', `${password}\n`);
    const old = await startSingle(site, await buildRelease(lastRelease));
    const oldUrl = site.here(`redis://:${encodeURIComponent(password)}@10.0.0.1:7379`);
    const REDIS_URL = await migrate(site, application, oldUrl);
    const single = await restart(() => old.end('SIGTERM').then(() => startSingle(site, root)));

    const stepOf = (step: number) => blocksOf(step, 'grow').join('');
    await site.paste(stepOf(1) + stepOf(2));
    await restart(async () => {
      await single.end('SIGTERM');
      await site.on(1, stepOf(3));
      await site.paste(stepOf(4));
    });
    const [open = '', turnOff = '', close = ''] = blocksOf('Add TLS', 'grow');
    const [load = ''] = blocksOf('Change the users', 'users');
    await installEach(open);
    const FENCEPOST_URL = site.here(
      `rediss://app:${site.read('app.password').trim()}@10.0.0.1:7380`,
    );
    await application.deploy(2, { REDIS_URL, FENCEPOST_URL }, { ca: site.read('ca.crt') });
    await site.install(turnOff + load);
    await installEach(close);
    expect(await site.asAdmin('fencepost call ACL LIST')).toContain('user default off');
    await application.stop();
    expect(application.problems).toEqual([]);
    // ioredis waits up to 5 s before it reconnects. A lost lease would pause the jobs for 30 s.
    expect(application.pauseMs).toBeLessThan(restartMs + 10_000);
  },
);
