import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import fs from 'node:fs';
import { get } from 'node:https';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { Redis, type RedisOptions } from 'ioredis';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { reservePorts } from '../harness/free-port.ts';
import { RunningProcess } from '../harness/running-process.ts';
import { startServer } from '../harness/server-process.ts';

/*
 * Runs docs/operate/production.md. The machines are loopback addresses with a folder each. The
 * checkout replaces the installed archive, and the test starts the unit's command as systemd would.
 */

const root = fileURLToPath(new URL('../..', import.meta.url));
const page = fs.readFileSync(join(root, 'docs/operate/production.md'), 'utf8');
const unit = fs.readFileSync(join(root, 'deploy/fencepost.service'), 'utf8');
const folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-production-'));
const nodes: RunningProcess[] = [];
const ports = new Map<string, number>();
const isLinux = process.platform === 'linux';

beforeAll(async () => {
  for (const port of ['7379', '7380', '8379', '17379']) ports.set(port, await reservePorts(1));
  const bin = join(folder, 'bin');
  for (const path of [bin, join(folder, 'node_modules')]) fs.mkdirSync(path);
  fs.symlinkSync(join(root, 'bin/fencepost.js'), join(bin, 'fencepost'));
  fs.symlinkSync(root, join(folder, 'node_modules/fencepost'));
  const sudo = '[ "$1" != -u ] || shift 2; exec "$@"';
  for (const [name, script] of Object.entries({ sudo, chown: '', systemctl: '' })) {
    fs.writeFileSync(join(bin, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  }
});

afterAll(async () => {
  await Promise.all(nodes.map((node) => node.end('SIGKILL')));
  fs.rmSync(folder, { recursive: true, force: true });
});

function blocksOf(step: number | string): readonly string[] {
  const start = typeof step === 'string' ? step : `${step}. `;
  const section = page.split(/^## /m).find((each) => each.startsWith(start)) ?? '';
  return [...section.matchAll(/```\w+\n(.*?)```/gs)].map(([, block = '']) => block);
}

/** Replaces the addresses and ports of the page, and its paths with those of a machine. */
function here(text: string, machine = 1): string {
  return text
    .replaceAll('10.0.0.', '127.0.0.')
    .replace(/\b(1?7379|7380|8379)\b/g, (port) => String(ports.get(port)))
    .replace(/\/(etc|var)\//g, `${folder}/machine-${machine}$&`)
    .replaceAll('/opt/fencepost/', root)
    .replace('/usr/bin/node', process.execPath);
}

async function paste(script: string): Promise<string> {
  const env = { ...process.env, PATH: `${join(folder, 'bin')}${delimiter}${process.env.PATH}` };
  const options = { cwd: folder, env, timeout: 100_000 };
  return (await promisify(execFile)('sh', ['-ec', script], options)).stdout;
}

function startUnit(machine: number): RunningProcess {
  const setting = (name: string) =>
    here(new RegExp(`^${name}=-?(.*)`, 'm').exec(unit)?.[1] ?? '', machine);
  const lines = fs.readFileSync(setting('EnvironmentFile'), 'utf8').trim().split('\n');
  const env = Object.fromEntries(lines.map((line) => line.split('=')));
  const command = ['env', '-u', 'FENCEPOST_HTTP_PORT', ...setting('ExecStart').split(' ')];
  return new RunningProcess({ command, env });
}

function scrape(target: string, ca: string, auth?: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = { ca: fs.readFileSync(join(folder, ca)), agent: false, ...(auth && { auth }) };
    get(`https://${target}/metrics`, options, async (response) => {
      resolve(`${response.statusCode} ${Buffer.concat(await response.toArray())}`);
    }).on('error', reject);
  });
}

async function runApplication(): Promise<number> {
  fs.writeFileSync(join(folder, 'app.mjs'), here(blocksOf(4).join('')));
  return Number(/^token (\d+)$/m.exec(await paste(`"${process.execPath}" app.mjs`))?.[1]);
}

test.skipIf(!isLinux)('the pasted steps create a cluster with TLS and users', async () => {
  await paste(here(blocksOf(1).join('')));
  const [, start = ''] = blocksOf(2);
  for (const id of [1, 2, 3]) {
    fs.mkdirSync(here('/etc/systemd/system', id), { recursive: true });
    await paste(here(start.replace(/^id=.*/, `id=${id} address=10.0.0.${id}`), id));
    nodes.push(startUnit(id));
  }
  const output = await paste(here(blocksOf(3).join('')));
  expect(output).toMatch(/: ok, as seen by.* 1\/2\/3\nit works\n$/s);
  const asApp = here('--node 10.0.0.2:7379 --cacert ca.crt --user app');
  const other = `fencepost lock other ${asApp} --requirepass-file app.password`;
  await expect(paste(other)).rejects.toThrow('NOPERM');
  const anonymous = here('fencepost lock app:a --node 10.0.0.2:7379 --cacert ca.crt');
  await expect(paste(anonymous)).rejects.toThrow(/NOAUTH|password/);
});

test.skipIf(!isLinux)('Prometheus can scrape every node, but only with its login', async () => {
  const yaml = here(blocksOf(5).join(''));
  const field = (name: string) => new RegExp(`${name}: ([\\w.]+)`).exec(yaml)?.[1] ?? '';
  const password = fs.readFileSync(join(folder, field('password_file')), 'utf8').trim();
  const targets = yaml.match(/127[\d.]+:\d+/g) ?? [];
  expect([field('scheme'), targets.length]).toEqual(['https', 3]);
  for (const target of targets) {
    const metrics = await scrape(target, field('ca_file'), `${field('username')}:${password}`);
    expect(metrics).toMatch(/^200 .*\nfencepost_voters 3\n/s);
    expect(await scrape(target, field('ca_file'))).toMatch(/^401 /);
  }
});

test.skipIf(!isLinux)('the application and the backup work without the first node', async () => {
  const before = await runApplication();
  await nodes[0]?.end('SIGKILL');
  expect(await runApplication()).toBeGreaterThan(before);
  expect(await paste(here(blocksOf(6).join('')))).toMatch(/^saved \d+ bytes.*LAST TOKEN/s);
});

/** Uses a lock and a counter with the names of docs/migrate.md, through the first machine. */
function startWorker(
  options: Pick<RedisOptions, 'port' | 'username' | 'password' | 'tls'>,
  seen: { tokens: number[]; holderCount: number },
) {
  const redis = new Redis({
    host: '127.0.0.1',
    maxRetriesPerRequest: null,
    retryStrategy: () => 50,
    ...options,
  });
  const release = "if redis.call('get', KEYS[1]) == ARGV[1] then redis.call('del', KEYS[1]) end";
  const problems: string[] = [];
  let isRunning = true;
  let lastMs = monotonicMs();
  let pauseMs = 0;
  const runJob = async (owner: string): Promise<void> => {
    await redis.set('app:report', owner, 'PX', 60_000, 'NX');
    // The reply may have been lost in a restart.
    if ((await redis.get('app:report')) !== owner) return;
    seen.holderCount += 1;
    if (seen.holderCount > 1) problems.push('two holders');
    await redis
      .incr('token:app:report')
      .then((token) => seen.tokens.push(token))
      .finally(() => (seen.holderCount -= 1));
    pauseMs = Math.max(pauseMs, monotonicMs() - lastMs);
    lastMs = monotonicMs();
    await redis.eval(release, 1, 'app:report', owner);
  };
  const owner = randomUUID();
  const done = (async () => {
    redis.on('error', () => {});
    while (isRunning) {
      await runJob(owner).catch(
        ({ message }) => /^(NO|WRONG)/.test(message) && problems.push(message),
      );
      await elapse(20);
    }
    await redis.eval(release, 1, 'app:report', owner);
    redis.disconnect();
  })();
  return async () => {
    isRunning = false;
    await done;
    console.log(`the longest pause of a worker: ${Math.round(pauseMs)} ms`);
    return problems;
  };
}

test.skipIf(!isLinux)(
  'an application runs while its node grows, and gets TLS and users',
  { tags: 'nightly', timeout: 240_000 },
  async () => {
    await Promise.all(nodes.map((node) => node.end('SIGKILL')));
    for (const id of [1, 2, 3])
      fs.rmSync(here('/var/lib/fencepost', id), { recursive: true, force: true });
    const [settings = '', grow = '', wait = ''] = blocksOf('Keep the data');
    const [open = '', load = '', close = '', turnOff = ''] = blocksOf('Add TLS');
    const password = 'a $ecret|&';
    fs.writeFileSync(join(folder, 'fencepost/password'), `${password}\n`);
    await paste(here(blocksOf(1).join('')).replace('mkdir', 'mkdir -p') + here(settings));
    for (const id of [1, 2, 3]) {
      fs.mkdirSync(here('/etc/systemd/system', id), { recursive: true });
      fs.mkdirSync(here('/var/lib', id), { recursive: true });
      await paste(
        here(blocksOf(2)[1]?.replace(/^id=.*/, `id=${id} address=10.0.0.${id}`) ?? '', id),
      );
    }
    const port = ports.get('7379') ?? 0;
    const args = ['--requirepass-file', join(folder, 'fencepost/password')];
    const single = await startServer({ dataFolder: join(folder, 'data'), port, args });
    const seen = { tokens: [] as number[], holderCount: 0 };
    const untilUsed = async () => {
      const { length } = seen.tokens;
      await expect.poll(() => seen.tokens.length).toBeGreaterThan(length + 5);
    };
    const stopOld = startWorker({ port, password }, seen);
    await untilUsed();
    const units = [undefined, startUnit(2), startUnit(3)];
    nodes.push(...units.filter((each) => each !== undefined));
    await single.stop();
    await paste(here(grow));
    const restartAll = async (script: string, status: string) => {
      for (const id of [1, 2, 3]) {
        await paste(here(script, id));
        await units[id - 1]?.end('SIGTERM');
        units[id - 1] = startUnit(id);
        nodes.push(...units.slice(id - 1, id).filter((each) => each !== undefined));
        await paste(status);
        await untilUsed();
        if (script === '') return;
      }
    };
    await restartAll('', here(wait));
    await restartAll(open, here(wait));
    await paste(here(`${wait}${load}`));
    await untilUsed();
    const read = (name: string) => fs.readFileSync(join(folder, name), 'utf8').trim();
    const tls = { ca: read('ca.crt'), servername: 'locks.internal' };
    const login = { username: 'app', password: read('app.password') };
    const stopNew = startWorker({ port: ports.get('7380') ?? 0, tls, ...login }, seen);
    await untilUsed();
    expect(await stopOld()).toEqual([]);
    const asAdmin = here(turnOff.replace(/^fencepost call.*/m, wait.split('\n')[1] ?? ''));
    await restartAll(close, asAdmin);
    await paste(here(turnOff));
    await untilUsed();
    expect(await stopNew()).toEqual([]);
    expect(seen.tokens).toEqual([...new Set(seen.tokens)].toSorted((one, other) => one - other));
    expect(await paste(`${asAdmin}fencepost call ACL LIST`)).toContain('user default off');
  },
);
