import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { FencepostClient } from '../../../src/index.ts';
import { expectRealTimeBelow } from '../../harness/real-time.ts';
import { type CommandResult, runFencepost } from '../../harness/run-command.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

let server: ServerProcess;
let client: FencepostClient;

beforeAll(async () => {
  server = await startServer({ args: ['--max-ttl', '3600'] });
  client = new FencepostClient({ nodes: [`127.0.0.1:${server.port}`] });
});

afterAll(async () => {
  await client.close();
  await server.stop();
});

function fencepost(line: string, ...more: readonly string[]): Promise<CommandResult> {
  return runFencepost([...line.split(' '), ...more], { env: { FENCEPOST_PORT: `${server.port}` } });
}

const run = (options: string, script = 'echo ran') => fencepost(`run ${options} -- sh -c`, script);

const ran = { code: 0, stdout: 'ran\n', stderr: '' };

async function expectHoldOfFourMinutes(name: string): Promise<void> {
  const holder = (await client.get(name))?.holders[0];
  const extraMs = (holder?.heldMs ?? 0) + (holder?.ttlMs ?? 0) - 240_000;
  // The server rounds both times.
  expect(extraMs).toBeGreaterThanOrEqual(-2);
  expect(extraMs).toBeLessThan(30_000);
  expectRealTimeBelow(extraMs, 500);
}

test.for(['30s', '1h'])('a short job keeps its lock for the hold with --ttl %s', async (ttl) => {
  expect(await run(`${ttl} --ttl ${ttl} --hold-at-least 4m`)).toEqual(ran);
  await expectHoldOfFourMinutes(ttl);
});

describe('--hold-at-least', { tags: 'nightly' }, () => {
  test.for(['0', '200ms', '3s'])('%s releases the lock after a longer job', async (hold) => {
    const script = `sleep ${hold === '3s' ? 4 : 0.3}; echo ran`;
    expect(await run(`long --ttl 2s --hold-at-least ${hold}`, script)).toEqual(ran);
    expect(await client.get('long')).toBeNull();
  });

  test.for([
    ['failure', 'exit 3', 3],
    ['SIGTERM', 'kill $PPID; sleep 20', 143],
    ['SIGKILL', 'kill -9 $PPID', null],
    ['extensions-and-SIGKILL', 'sleep 2.5; kill -9 $PPID', null],
  ] as const)('applies after %s', async ([name, script, code]) => {
    expect(await run(`${name} --ttl 3s --hold-at-least 4m`, script)).toMatchObject({ code });
    await expectHoldOfFourMinutes(name);
  });

  test("applies if the job can't be started", async () => {
    expect((await fencepost('run missing --hold-at-least 4m -- ./missing')).code).toBe(127);
    await expectHoldOfFourMinutes('missing');
  });

  test.for([
    ['ends', '', 0, "can't release lock"],
    ['runs', 'sleep 20', 143, 'stopping the command'],
  ] as const)('applies if the server hangs as the job %s', async ([name, rest, code, error]) => {
    const options = `${name} --ttl 3s --timeout 1s --hold-at-least 4m`;
    const result = await run(options, `kill -STOP ${server.pid}; ${rest}`);
    server.signal('SIGCONT');
    expect(result).toMatchObject({ code, stderr: expect.stringContaining(error) });
    expect((await client.get(name))?.ttlMs).toBeGreaterThan(200_000);
  });

  test("doesn't count the wait", async () => {
    await client.call('KLOCK', 'wait', 'other', 2_000);
    expect(await run('wait --wait 20s --hold-at-least 4m')).toEqual(ran);
    await expectHoldOfFourMinutes('wait');
  });

  test.for([
    ['shared --shared', [0, 0, 0]],
    ['permits --limit 2', [0, 0, 75]],
    ['daemons --allow-daemons --json -E 9', [0, 9]],
  ] as const)('works with %s', async ([options, codes]) => {
    for (const code of codes) expect((await run(`${options} --hold-at-least 4m`)).code).toBe(code);
    await expectHoldOfFourMinutes(options.split(' ')[0] ?? '');
  });

  test("reports a forced lock, and doesn't take it again", async () => {
    const result = run('forced --hold-at-least 4m', 'sleep 3');
    await expect.poll(() => client.force('forced'), { timeout: 20_000 }).toBe(true);
    expect(await result).toMatchObject({ code: 1, stderr: expect.stringContaining('was lost') });
    expect(await client.get('forced')).toBeNull();
  });

  test.for([
    ['2h', 'max-ttl'],
    ['5', 'Write a duration'],
    ['-1s', 'Write a duration'],
    ['', 'Write a duration'],
  ] as const)("refuses '%s' before the job runs", async ([hold, error]) => {
    const result = await run(`bad --hold-at-least=${hold}`);
    expect(result).toMatchObject({ stdout: '', stderr: expect.stringContaining(error) });
    expect(result.code).toBeGreaterThan(0);
  });

  test('is explained by get, locks and history', async () => {
    await run('shown --hold-at-least 4m');
    expect((await fencepost('get shown')).stdout).toContain('keeps the lock on purpose');
    expect((await fencepost('locks shown --sort age')).stdout).toContain('kept on purpose');
    await run('ended --hold-at-least 2s');
    expect(await run('ended --wait 10s')).toEqual(ran);
    expect((await fencepost('history ended')).stdout).toMatch(/expired .* on purpose/);
  });
});
