import { beforeAll, describe, expect, test } from 'vitest';
import { fencepostCommand } from '../../harness/product.ts';
import { runFencepost } from '../../harness/run-command.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

let server: ServerProcess;

beforeAll(async () => {
  server = await startServer();
  return () => server.stop();
});

function fencepost(...args: readonly string[]) {
  return runFencepost(args, { env: { FENCEPOST_PORT: String(server.port) } });
}

const wordsOf = (text: string) => text.split(' ').filter(Boolean);

describe('--hold-at-most', () => {
  const hang = ['--', 'sh', '-c', 'trap "exit 0" TERM; sleep 600 & wait'];

  test('stops a job, fails although it exits with 0, and frees the lock', async () => {
    const { code, stderr } = await fencepost('run', '--hold-at-most', '1s', 'hung', ...hang);
    expect([code, stderr]).toEqual([1, expect.stringMatching(/^[^\n]*maximum hold of 1.*\n$/)]);
    expect((await fencepost('get', 'hung')).stdout).toBe('free\n');
  });

  test('leaves a longer minimum hold in place', async () => {
    await fencepost(...wordsOf('run --hold-at-most 1s --hold-at-least 1h kept'), ...hang);
    expect((await fencepost('run', 'kept', '--', 'true')).code).toBe(75);
  });

  test.for([
    ['1h', 0],
    ['1000h', 0],
    ['0s', 64],
  ] as const)('of %s lets a quick job exit with %i', async ([duration, code]) => {
    const result = await fencepost('run', '--hold-at-most', duration, 'quick', '--', 'true');
    expect(result.code).toBe(code);
  });
});

test.for([
  ['', '--wait 1h', 64],
  ['', '--quiet -E 0', 64],
  ['', '--shared', 64],
  ['--shared', '', 64],
  ['--limit 1', '--limit 1', 64],
  ['--shared', '--shared', 0],
  ['--limit 2', '--limit 2', 0],
  ['', '--db 1', 0],
] as const)(
  'inside run %j, run %j for the same name exits with %i',
  async ([outer, inner, expected]) => {
    const nested = [
      process.execPath,
      fencepostCommand,
      'run',
      ...wordsOf(inner),
      'own',
      '--',
      'true',
    ];
    const { code, stderr } = await fencepost('run', ...wordsOf(outer), 'own', '--', ...nested);
    expect([code, stderr.includes('wait for itself')]).toEqual([expected, expected > 0]);
  },
);

test('run recognizes the lock of a job two levels up', async () => {
  const run = (name: string) => [process.execPath, fencepostCommand, 'run', name, '--'];
  const { code } = await fencepost('run', 'top', '--', ...run('middle'), ...run('top'), 'true');
  expect(code).toBe(64);
});
