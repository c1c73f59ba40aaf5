import { spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { repositoryFolder } from '../../harness/product.ts';

/* The package bundles one version of ioredis, and an application may have any other. */

const root = repositoryFolder();

test.each(['ioredis-oldest', 'ioredis-oldest6', 'ioredis6'])(
  'a program compiles in an application that has %s',
  (ioredis) => {
    expect(compile(ioredis)).toEqual({ status: 0, stdout: '' });
  },
);

/** @param ioredis an alias in `compat/package.json` */
function compile(ioredis: string) {
  const cwd = mkdtempSync(join(tmpdir(), 'fencepost-types-'));
  onTestFinished(() => rmSync(cwd, { recursive: true, force: true }));
  for (const name of ['package.json', 'dist/library']) {
    cpSync(join(root, name), join(cwd, 'node_modules/fencepost', name), { recursive: true });
  }
  const links = {
    '@types': 'node_modules/@types',
    'fencepost/node_modules/ioredis': 'node_modules/ioredis',
    ioredis: `compat/node_modules/${ioredis}`,
  };
  for (const [name, target] of Object.entries(links)) {
    const path = join(cwd, 'node_modules', name);
    mkdirSync(dirname(path), { recursive: true });
    symlinkSync(join(root, target), path, 'junction');
  }
  cpSync(new URL('ioredis-program.txt', import.meta.url), join(cwd, 'program.cts'));
  const flags = '--noEmit --strict --skipLibCheck --module nodenext --types node'.split(' ');
  const compiler = join(root, 'node_modules/typescript/bin/tsc');
  const args = [compiler, ...flags, 'program.cts'];
  const { status, stdout } = spawnSync(process.execPath, args, { cwd, encoding: 'utf8' });
  return { status, stdout };
}
