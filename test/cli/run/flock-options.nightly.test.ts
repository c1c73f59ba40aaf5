import { afterAll, beforeAll, expect, test } from 'vitest';
import { FencepostClient } from '../../../src/index.ts';
import { eventually } from '../../harness/eventually.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { type CommandResult, runFencepost } from '../../harness/run-command.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

let server: ServerProcess;
let client: FencepostClient;

beforeAll(async () => {
  server = await startServer();
  client = new FencepostClient({ nodes: [`127.0.0.1:${server.port}`] });
  await client.call('KLOCK', 'busy', 'other', 600_000);
  await client.call('KLOCK', 'read', 'other', 600_000, 'SHARED');
});

afterAll(async () => {
  await client.close();
  await server.stop();
});

function run(options: string, script = 'echo ran'): Promise<CommandResult> {
  const env = { FENCEPOST_PORT: String(server.port) };
  return runFencepost(['run', ...options.split(' '), '--', 'sh', '-c', script], { env });
}

test.for([
  ['-n free', 0, ''],
  ['busy --nonblock', 75, 'not acquired: held by'],
  ['-w 1 busy', 75, 'within 1000 ms'],
  ['busy -w .25', 75, 'within 250 ms'],
  ['-xw50ms busy', 75, 'within 50 ms'],
  ['-s read', 0, ''],
  ['read -x -E 9', 9, 'not acquired'],
] as const)('`run %s` acts like flock', async ([options, code, error]) => {
  const stdout = code === 0 ? 'ran\n' : '';
  expect(await run(options)).toEqual({ code, stdout, stderr: expect.stringContaining(error) });
});

test('--quiet prints nothing for a busy lock', async () => {
  expect(await run('--quiet busy')).toEqual({ code: 75, stdout: '', stderr: '' });
  expect(await run('-nq -E 0 busy')).toEqual({ code: 0, stdout: '', stderr: '' });
});

test("--quiet prints only the job's output, even with a background process", async () => {
  const result = await run('-q -E 0 won', 'echo out; echo err >&2; sleep 4 &');
  expect(result).toEqual({ code: 0, stdout: 'out\n', stderr: 'err\n' });
});

test('--quiet and -E hide neither a missing server nor a lost lock', async () => {
  const missing = await run(`-q -E 0 x --timeout 300ms --port ${await findFreePort()}`);
  expect(missing).toMatchObject({ code: 69, stderr: expect.stringContaining('no reply') });
  const lost = run('-q -E 0 --ttl 3s lost', 'sleep 60');
  await eventually('the lock is forced', 20_000, async () =>
    (await client.call('KFORCE', 'lost')) ? true : undefined,
  );
  expect(await lost).toMatchObject({ code: 143, stderr: expect.stringContaining('was lost') });
});
