import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { repositoryFolder } from '../harness/product.ts';
import { lacks } from '../harness/requirements.ts';

const cwd = repositoryFolder();
const read = (file: string): string => fs.readFileSync(join(cwd, file), 'utf8');

test.skipIf(lacks('shellcheck'))('ShellCheck accepts every shell script', () => {
  const check = (args: string[], input = '') =>
    spawnSync('shellcheck', args, { cwd, input, encoding: 'utf8' });
  const scripts = ['.ci', 'bin', 'deploy', 'test']
    .flatMap(filesIn)
    .filter((file) => file.endsWith('.sh') || file.startsWith('.ci/'));
  expect(scripts).toContain('deploy/install.sh');
  const { stdout, status } = check(scripts);
  expect({ stdout, status }).toEqual({ stdout: '', status: 0 });
  expect(check(['-'], '#!/bin/sh\nrm $1\n').stdout).toContain('SC2086');
});

test("no command expects sudo to search /usr/local/bin, which RHEL's doesn't", () => {
  const pattern = /sudo (-u \S+ )?fencepost [a-z-]/;
  const files = ['README.md', ...['deploy', 'docs', 'src'].flatMap(filesIn)];
  expect(files.filter((file) => pattern.test(read(file)))).toEqual([]);
  expect('sudo -u fencepost fencepost grow').toMatch(pattern);
});

function filesIn(folder: string): string[] {
  return fs.readdirSync(join(cwd, folder), { withFileTypes: true }).flatMap((entry) => {
    if (/^(\.|node_modules$|dist$)/.test(entry.name)) return [];
    const path = `${folder}/${entry.name}`;
    if (entry.isDirectory()) return filesIn(path);
    return entry.isFile() ? [path] : [];
  });
}
