import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../../src/index.ts';
import { buildRelease, lacksRelease, lastRelease } from '../../harness/release-build.ts';
import { runFencepost } from '../../harness/run-command.ts';
import { type ServerOptions, startServer } from '../../harness/server-process.ts';

const ran = { code: 0, stdout: 'ran\n', stderr: '' };
const skipped = { code: 75, stdout: '', stderr: '' };
const explained = (text: string) => ({ ...skipped, stderr: expect.stringContaining(text) });

/** Returns the environment of a process whose wall clock is ahead. */
function clockAhead(minutes: number): Record<string, string> {
  const source = `const now = Date.now; Date.now = () => now() + ${minutes * 60_000};`;
  return { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(source)}` };
}

async function open(rules = '+@lock', more: ServerOptions = {}) {
  const dataFolder = await mkdtemp(join(tmpdir(), 'fencepost-test-'));
  const options = { dataFolder, args: ['--max-ttl', '3600', '--guard-locks', 'app:*'], ...more };
  let server = await startServer(options);
  const { port } = server;
  /** After an outage, all machines have the later time. */
  let clock = {};
  const client = new FencepostClient({ nodes: [`127.0.0.1:${port}`] });
  onTestFinished(async () => {
    await client.close();
    await server.stop();
    await rm(dataFolder, { recursive: true });
  });
  await client.call('ACL', 'SETUSER', 'app', 'on', '>secret', '~app:*', ...rules.split(' '));
  const login = { FENCEPOST_USER: 'app', FENCEPOST_REQUIREPASS: 'secret' };
  return {
    client,
    run(flags: string, script = 'echo ran', env = {}, build?: string) {
      const line = `run --port ${port} --quiet --hold-at-least 4m app:${flags} -- sh -c`;
      return runFencepost([...line.split(' '), script], {
        env: { ...login, ...clock, ...env },
        build,
      });
    },
    async beDownUntil(minute: number): Promise<void> {
      await server.stop();
      clock = clockAhead(minute);
      server = await startServer({ ...options, port, env: clock });
    },
  };
}

test.for(['this build', 'the last release'])(
  'one of several starters runs the job after an outage of %s',
  async (kind, { skip }) => {
    skip(kind !== 'this build' && lacksRelease(lastRelease));
    const build = kind === 'this build' ? {} : { build: await buildRelease(lastRelease) };
    const { client, run, beDownUntil } = await open('+@lock', build);
    expect(await run('job')).toEqual(ran);
    await beDownUntil(1);
    expect(await run('job', 'echo ran', clockAhead(60))).toEqual(skipped);
    await beDownUntil(5);
    expect((await client.get('app:job'))?.ttlMs).toBeGreaterThan(120_000);
    const results = await Promise.all([1, 2, 3, 4].map(() => run('job')));
    expect(results.filter(({ code }) => code === 0)).toEqual([ran]);
    expect(results.filter(({ code }) => code !== 0)).toEqual([skipped, skipped, skipped]);
    expect(await client.call('KLOCKS')).toEqual(['0', [expect.arrayContaining(['app:job'])]]);
    expect(JSON.stringify(await client.call('KDOCTOR'))).not.toContain('app:');
  },
);

test("a hold ends early only if the starter's clock agrees with the server's", async () => {
  const { run, beDownUntil } = await open();
  expect(await run('job')).toEqual(ran);
  await beDownUntil(5);
  expect(await run('job', 'echo ran', clockAhead(0))).toEqual(skipped);
  expect(await run('job')).toEqual(ran);
});

test('an outage delays neither a starter that waits nor the holders of a semaphore', async () => {
  const { run, beDownUntil } = await open();
  const jobs = ['waits --wait 1h', 'two --limit 2', 'two --limit 2'];
  for (const job of jobs) expect(await run(job)).toEqual(ran);
  await beDownUntil(5);
  for (const job of jobs) expect(await run(job)).toEqual(ran);
  expect(await run('two --limit 2')).toEqual(skipped);
});

test('a job that may still run keeps its lock, and the next starter says so', async () => {
  const { client, run, beDownUntil } = await open();
  await run('killed', 'sleep 2; kill -9 $PPID');
  await client.call('KLOCK', 'app:old', 'web-1:7:uuid:hold-at-least-240000ms', 240_000);
  for (const job of ['killed', 'old']) expect(await run(job)).toEqual(skipped);
  await client.call('KLOCK', 'app:plain', 'backup', 240_000);
  await beDownUntil(5);
  for (const job of ['plain', 'old']) expect(await run(job)).toEqual(explained('before a restart'));
  expect(await run('killed -E 0')).toEqual({ ...explained('its hold ended'), code: 0 });
  await client.call('KEXTEND', 'app:plain', 'backup', 240_000);
  expect(await run('plain')).toEqual(skipped);
});

test('a user without scripts still runs jobs, and learns of a prolonged hold', async () => {
  const { run, beDownUntil } = await open('+klock +kextend +kunlock +kget');
  expect([await run('job'), await run('job')]).toEqual([ran, skipped]);
  await beDownUntil(5);
  expect(await run('job')).toEqual(explained('before a restart'));
});
