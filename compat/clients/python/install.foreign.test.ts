import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { fencepostVersion } from '../../../src/telemetry/version.ts';
import { askOnce } from '../../../test/harness/connection.ts';
import { withServer } from '../../harness/target.ts';
import { blocksOf } from '../guide.ts';
import { run } from '../run.ts';
import { packageFolder, pathOf, preparePython } from './form.ts';

/*
 * Installs the package outside the checkout, and runs the code of its README and its guide.
 * `compat/guides` runs the guide's example for three nodes.
 */

const tools = preparePython() ?? '';
const readme = blocksOf(join(packageFolder, 'README.md'), 'python');
const guide = blocksOf(pathOf('../../../docs/use/python.md'), 'python');

describe.skipIf(tools === '')('the package for Python', { timeout: 300_000 }, () => {
  const folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-python-'));
  const [checkout, python] = [join(folder, 'checkout'), join(folder, 'venv/bin/python')];
  const source = join(checkout, 'clients/python');
  const pip = (...args: string[]) => run([tools, '-m', 'pip', '--python', python, ...args], folder);
  const wheel = `${source}/dist/fencepost-${fencepostVersion}-py3-none-any.whl`;

  async function runOnServer(code: string): Promise<string> {
    let output = '';
    await withServer({}, async ({ port }) => {
      output = await run([python, '-c', code.replaceAll('7379', String(port))], folder);
      expect(await askOnce({ port }, ['KEYS', '*'], 30_000)).toEqual([]);
    });
    return output.replace(/\d{13,14}/g, 'N');
  }

  beforeAll(async () => {
    const filter = (path: string) => !/\/(\.[^/]*|dist|__pycache__)$/.test(path);
    fs.cpSync(packageFolder, source, { recursive: true, filter });
    const commit = 'git -c user.name=test -c user.email=test@example.com commit -qm test';
    await run(['sh', '-c', `git init -q && git add . && ${commit}`], checkout);
    await run([tools, '-m', 'build', 'clients/python'], checkout);
    await run([tools, '-m', 'venv', '--without-pip', 'venv'], folder);
  });

  afterAll(() => fs.rmSync(folder, { recursive: true }));

  test.for([
    ['a checkout', `${source}[redis]`],
    ['a git URL', `fencepost[redis] @ git+file://${checkout}#subdirectory=clients/python`],
    ['an archive', `${wheel}[redis]`],
  ] as const)('installs from %s, and takes a lock', async ([, requirement]) => {
    await pip('uninstall', '--yes', 'fencepost');
    await pip('install', requirement);
    const files = await pip('show', '--files', 'fencepost');
    expect(files).toContain(`Version: ${fencepostVersion}\n`);
    expect(files).toMatch(/LICENSE.*py\.typed/s);
    expect(await runOnServer(readme[0] ?? '')).toBe('writing with token N\n');
  });

  test('runs the examples of its guide', async () => {
    const [threads, asyncio = '', stream, election] = guide;
    expect(await runOnServer(asyncio)).toBe('writing with token N\n');
    const program = [
      threads,
      `generate = lambda chat: ["chunk"]\n${stream}\nprint(*answer(7))`,
      `def schedule_jobs(token): print("leading with", token); lease.release()\n${election}`,
    ];
    expect(await runOnServer(program.join('\n'))).toBe(
      'writing part 1 with token N\nwriting part 2 with token N\nchunk\nleading with N\n',
    );
  });

  test('passes the test in its README, whose fixture starts a server', async () => {
    await pip('install', 'pytest');
    fs.writeFileSync(join(folder, 'test_locks.py'), readme[1] ?? '');
    const bin = join(folder, 'venv/bin');
    fs.symlinkSync(pathOf('../../../bin/fencepost.js'), join(bin, 'fencepost'));
    const PATH = [bin, process.env.PATH].join(delimiter);
    const output = await run([python, '-m', 'pytest', 'test_locks.py'], folder, { PATH });
    expect(output).toContain('1 passed');
  });
});
