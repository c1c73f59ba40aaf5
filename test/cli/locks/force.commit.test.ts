import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { Redis } from 'ioredis';
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';
import { forceCommand } from '../../../src/base/pasted-commands.ts';
import { exitCodes } from '../../../src/cli/exit-codes.ts';
import { tokenOf } from '../../../src/keyspace/lease.ts';
import { fencepostCommand } from '../../harness/product.ts';
import { lacks } from '../../harness/requirements.ts';
import { runMain } from '../../harness/run-main.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

let server: ServerProcess;
let redis: Redis;

beforeAll(async () => {
  server = await startServer();
  redis = new Redis({ port: server.port, db: 2 });
});

afterAll(async () => {
  redis.disconnect();
  await server.stop();
});

beforeEach(async () => {
  await redis.flushall();
});

const run = (...args: string[]) => runMain([...args, '--port', `${server.port}`]);
const force = (...args: string[]) => run('force', '--db', '2', ...args);

/** Returns the arguments that a shell passes for a pasted command. */
function paste(command: string): string[] {
  const script = `fencepost() { printf '%s\\n' "$@"; }; ${command}`;
  return spawnSync('sh', ['-c', script], { encoding: 'utf8' }).stdout.trimEnd().split('\n');
}

const everyByte = String.fromCharCode(...Array(256).keys());

test.each([
  'sync:42',
  "a'; echo $(id) `id` *",
  '$HOME;*',
  '--match',
  '',
  '"a"',
  'App\\Job',
  everyByte,
])('the remedy for the stuck lock %j frees that lease, and no later one', async (key) => {
  const bytes = Buffer.from(key, 'latin1');
  const token = tokenOf(Number(await redis.call('KLOCK', bytes, 'same', 60_000)));
  const command = forceCommand({ db: 2, key, token }, undefined);
  expect(command).toMatch(/^[!-~]+( [!-~]+)+$/);
  expect(await run(...paste(command))).toMatchObject({ code: 0, stderr: '' });
  expect(await redis.set(bytes, 'same', 'NX')).toBe('OK');
  expect(await run(...paste(command))).toMatchObject({ code: exitCodes.failed });
  expect(await redis.exists(bytes)).toBe(1);
});

test('the remedy for a stuck reader leaves the other readers', async () => {
  const token = tokenOf(Number(await redis.call('KLOCK', 'k', "it's", 60_000, 'SHARED')));
  await redis.call('KLOCK', 'k', 'other', 60_000, 'SHARED');
  await run(...paste(forceCommand({ db: 2, key: 'k', token }, "it's")));
  expect(await redis.call('KUNLOCK', 'k', "it's")).toBe(0);
  expect(await redis.call('KUNLOCK', 'k', 'other')).toBe(1);
});

test('--match releases locks only after consent, and never a counter', async () => {
  await Promise.all(Array.from({ length: 250 }, (_, id) => redis.set(`job:${id}`, 'a', 'NX')));
  await redis.pipeline().incr('job:count').set('other', 'a').hset('job:hash', 'a', 'b').exec();
  for (const owner of ['a', 'b']) await redis.call('KLOCK', 'job:read', owner, 60_000, 'SHARED');
  const shown = await force('--match', 'job:*');
  expect(shown).toMatchObject({ code: exitCodes.failed, stdout: expect.stringMatching('job:249') });
  expect(await redis.dbsize()).toBe(254);
  expect((await force('--match', 'job:*', '--yes')).stdout).toMatch('released 253 of 253 leases');
  expect((await redis.keys('*')).sort()).toEqual(['job:count', 'other']);
});

test.each([[[]], [['k', '--match', '*']], [['--match', '']], [['k', '--token', '']]])(
  'force %j is a usage error',
  async (args) => {
    expect(await force(...args)).toMatchObject({ code: exitCodes.usage });
  },
);

test.skipIf(lacks('script')).each([
  ['y', ['job:2', 'job:3']],
  ['', ['job:1', 'job:2', 'job:3']],
])('after the answer %j, --match leaves the leases that it has not shown', async (answer, left) => {
  await redis.mset('job:1', 'a', 'job:2', 'a');
  const words = [
    process.execPath,
    fencepostCommand,
    'force',
    '--match=job:*',
    '--db=2',
    `--port=${server.port}`,
  ];
  const child = spawn('script', ['-qec', words.map((word) => `'${word}'`).join(' '), '/dev/null']);
  let output = '';
  child.stdout.on('data', (chunk) => {
    output += chunk;
  });
  await expect.poll(() => output, { timeout: 30_000 }).toMatch('Release 2 leases?');
  await redis.pipeline().del('job:2').mset('job:2', 'a', 'job:3', 'a').exec();
  child.stdin.write(`${answer}\n`);
  await once(child, 'exit');
  expect((await redis.keys('*')).sort()).toEqual(left);
});

test('the doctor names the lock of a killed worker, and its remedy frees it', {
  tags: 'nightly',
  timeout: 240_000,
}, async () => {
  const code = `
    const redis = new (require('ioredis'))(${server.port}, { db: 2, connectionName: 'worker-7' });
    for (let id = 0; id < 5; id += 1)
      redis.pipeline().set('report:' + id, 'a', 'EX', 3600, 'NX').del('report:' + id).exec();
    redis.set('report:42', 'a', 'EX', 3600, 'NX').then(() => process.kill(process.pid, 9));`;
  expect(spawnSync(process.execPath, ['-e', code]).signal).toBe('SIGKILL');
  const acquire = () => redis.set('report:42', 'b', 'EX', 3600, 'NX');
  const report = async () => (await run('doctor')).stdout;
  expect(await acquire()).toBeNull();
  await expect
    .poll(report, { timeout: 200_000, interval: 2_000 })
    .toMatch(/worker-7 .* has held the lock .* Its connection closed at/);
  await run(...paste(/remedy: +(fencepost .*)/.exec(await report())?.[1] ?? ''));
  expect(await acquire()).toBe('OK');
  expect(await report()).not.toMatch('stuck-lock');
});
