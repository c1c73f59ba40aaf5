import { chmod, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { exitCodes } from '../../src/cli/exit-codes.ts';
import { readKeys, startLoadOn } from '../chaos/workload.ts';
import { HistoryChecker } from '../checker/history-checker.ts';
import { elapse } from '../harness/elapse.ts';
import { findFreePort } from '../harness/free-port.ts';
import { Prng } from '../harness/prng.ts';
import { type CommandResult, type RunOptions, runFencepost } from '../harness/run-command.ts';
import { startServer } from '../harness/server-process.ts';
import { seedOf } from '../seed.ts';

let folder = '';
beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), 'fencepost-stop-'));
});
afterEach(async () => {
  await rm(folder, { recursive: true, force: true });
});

test('on SIGTERM under load, the server sends pending replies and loses no data', async () => {
  const prng = new Prng(seedOf());
  let keys: readonly string[] = [];
  const checker = new HistoryChecker();
  for (let stop = 0; stop < 5; stop += 1) {
    const server = await startServer({ dataFolder: folder });
    const events = await readKeys(server, keys);
    const workload = startLoadOn(server, { prng, name: `s${stop}` });
    await elapse(prng.between(50, 300));
    server.signal('SIGTERM');
    expect(await server.ended(), server.output).toEqual({ code: 0, signal: null });
    await workload.stop();
    keys = workload.keys;
    checker.addSegment([...events, ...workload.events]);
    expect([...workload.violations, ...checker.violations]).toEqual([]);
  }
});

test('SIGINT stops an idle server gracefully', async () => {
  const server = await startServer({ dataFolder: folder });
  server.signal('SIGINT');
  expect(await server.ended(), server.output).toEqual({ code: 0, signal: null });
});

describe('the server prints one line and exits for', () => {
  test('a port in use', async () => {
    const server = await startServer();
    const ended = await serve(['--port', String(server.port), '--data', folder]);
    await server.stop();
    expectOneLine(ended, new RegExp(`${server.port}`));
  });

  test('a data folder in use, without affecting the other server', async () => {
    const server = await startServer({ dataFolder: folder });
    const ended = await serve(['--port', String(await findFreePort()), '--data', folder]);
    const events = await readKeys(server, ['key']);
    await server.stop();
    expectOneLine(ended, /another process|in use/);
    expect(events[0]?.outcome).toEqual({ kind: 'no' });
  });

  test('a file instead of a data folder', async () => {
    const file = join(folder, 'file');
    await writeFile(file, 'not a folder');
    expectOneLine(await serve(['--port', '0', '--data', file]), /file/);
  });

  const isRoot = process.getuid?.() === 0;
  test('a data folder without write permission', async () => {
    await chmod(folder, 0o555);
    // Root can write everywhere, so run the process as another user.
    const asUser = isRoot ? { uid: nobody } : {};
    const ended = await serve(['--port', '0', '--data', join(folder, 'data')], asUser);
    await chmod(folder, 0o755);
    expectOneLine(ended, /data/);
  });

  test('the address of another machine', async () => {
    const ended = await serve(['--host', '192.0.2.1', '--port', '0', '--data', folder]);
    expectOneLine(ended, /192\.0\.2\.1/);
  });

  test.each([
    ['an unknown flag', ['--no-such-flag'], /no-such-flag/],
    ['a port that is not a number', ['--port', 'many'], /port/],
    ['a port out of range', ['--port', '65536'], /port/],
    ['an unknown mode', ['--fsync', 'never'], /fsync/],
  ])('%s', async (_, args, named) => {
    expectOneLine(await serve(['--data', folder, ...args]), named, exitCodes.usage);
  });

  test('an invalid environment variable', async () => {
    const ended = await serve(['--data', folder], { env: { FENCEPOST_PORT: 'many' } });
    expectOneLine(ended, /port/i, exitCodes.usage);
  });
});

const nobody = 65_534;

async function serve(args: readonly string[], options: RunOptions = {}): Promise<CommandResult> {
  return await runFencepost(['serve', ...args], options);
}

function expectOneLine(ended: CommandResult, named: RegExp, code: number = exitCodes.failed): void {
  const lines = `${ended.stdout}${ended.stderr}`.trim().split('\n');
  expect(lines, ended.stderr).toHaveLength(1);
  expect(lines[0]).toMatch(named);
  expect(lines[0]).not.toMatch(/^\s+at |node:internal|Error:.*\.(ts|js):\d+/);
  expect(ended.code).toBe(code);
}
