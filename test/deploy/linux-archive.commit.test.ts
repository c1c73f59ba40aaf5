import { execFile } from 'node:child_process';
import fs from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, onTestFinished, test } from 'vitest';
import { fencepostVersion } from '../../src/telemetry/version.ts';
import { buildArchive, writeLinkedProgram } from '../harness/linux-archive.ts';
import { repositoryFolder } from '../harness/product.ts';
import { startServer } from '../harness/server-process.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';

/* The parts that need no real archive. linux-archive.nightly.test.ts builds one. */

const run = promisify(execFile);
const isLinux = process.platform === 'linux';

describe.skipIf(!isLinux)('the launcher', () => {
  test('runs through links, from a path with spaces, and without a PATH', async () => {
    const cwd = temporaryFolder();
    writeLinkedProgram(join(cwd, "it's $here *"));
    fs.symlinkSync("it's $here */bin/fencepost", join(cwd, 'first'));
    fs.symlinkSync('first', join(cwd, 'second'));
    const env = { PATH: '/missing', NODE_OPTIONS: '--require=/missing --unknown' };
    expect(await run('./second', ['--version'], { cwd, env })).toEqual({
      stdout: `${fencepostVersion}\n`,
      stderr: '',
    });
  });

  test.for([
    ['', ''],
    ['--max-old-space-size=1 --max-semi-space-size=64', ''],
    [
      '--inspect --max-old-space-size=200 --max_old_space_size=4096 *',
      ' --max_old_space_size=4096',
    ],
  ])('takes only a usable heap size from NODE_OPTIONS=%s', async ([NODE_OPTIONS, heap]) => {
    const launcher = writeLinkedProgram(temporaryFolder());
    fs.unlinkSync(`${launcher}.js`);
    fs.writeFileSync(`${launcher}.js`, 'console.log(...process.execArgv)');
    const { stdout } = await run(launcher, [], { env: { NODE_OPTIONS } });
    expect(stdout).toBe(`--max-semi-space-size=16${heap}\n`);
  });

  test("gives a job exactly the caller's environment", async () => {
    const server = await startServer();
    onTestFinished(async () => void (await server.stop()));
    const launcher = writeLinkedProgram(temporaryFolder());
    const large = 'é'.repeat(60_000);
    const ofShell = { IFS: 'a', PWD: '/missing', file: 'mine', count: '', 'spring.name': 'a=b\n' };
    for (const env of [{}, { ...ofShell, NODE_OPTIONS: '--unknown', large, second: large }]) {
      const args = ['run', '--port', `${server.port}`, 'job', '--', '/usr/bin/env', '-0'];
      const { stdout } = await run(launcher, args, { env });
      const seen = stdout.split('\0').filter((each) => each && !each.startsWith('FENCEPOST_'));
      expect(seen).toEqual(Object.entries(env).map((pair) => pair.join('=')));
    }
  });
});

describe.skipIf(!isLinux)('npm run package', () => {
  test('warns from the day after the last security fixes of a version', async () => {
    const { findEndOfLifeWarning } = await import(join(repositoryFolder(), 'bin/tools/runtime.js'));
    for (const [version, lastDay] of [
      ['26.10.0', '2029-04-30'],
      ['27.0.0', '2030-04-30'],
    ]) {
      expect(findEndOfLifeWarning(version, new Date(`${lastDay}T23:59Z`))).toBeUndefined();
      expect(findEndOfLifeWarning(version, new Date(`${lastDay}T24:00Z`))).toContain(lastDay);
    }
  });

  // Like Node.js, this program needs only the libraries of the system.
  const program = () => fs.readFileSync('/bin/true', 'latin1');
  const header = '#define NODE_MAJOR_VERSION 25\n#define NODE_MINOR_VERSION 5\n';

  test.for([
    ['own: libx.so.6', () => ({ 'bin/node': program().replaceAll('libc.so.6', 'libx.so.6') })],
    ['own: /nix', () => ({ 'bin/node': program().replace('/lib', '/nix') })],
    ["isn't a program for Linux", () => ({ 'bin/node': '\xcf\xfa\xed\xfe'.repeat(100) })],
    ['incomplete', () => ({ 'bin/node': program().slice(0, 2_000) })],
    ['without the LICENSE', () => ({ LICENSE: 'of another program' })],
    ['version 25.5', () => ({ 'include/node/node_version.h': header })],
  ] as const)('refuses a runtime, and says "%s"', async ([text, changes]) => {
    const [node, destination] = [temporaryFolder(), temporaryFolder()];
    const files = { 'bin/node': program(), LICENSE: 'Node.js', ...changes() };
    for (const [name, content] of Object.entries(files)) {
      fs.mkdirSync(join(node, name, '..'), { recursive: true });
      fs.writeFileSync(join(node, name), content, 'latin1');
    }
    await expect(buildArchive(destination, node)).rejects.toThrow(text);
    expect(fs.existsSync(destination)).toBe(false);
  });
});
