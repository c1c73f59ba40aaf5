import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { repositoryFolder } from '../harness/product.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';

const root = repositoryFolder();
const read = (path: string) => readFileSync(join(root, path), 'utf8');

test('every place that checks the version of Node.js requires the one in engines', () => {
  const [, major] = /^>=(\d+)$/.exec(JSON.parse(read('package.json')).engines.node) ?? [];
  for (const path of ['bin/fencepost.js', 'bin/tools/runtime.js', 'deploy/install.sh']) {
    expect(read(path)).toContain(`) < ${major})`);
    expect(read(path)).toContain(` ${major} or newer`);
  }
  expect(read('bin/tools/build.js')).toContain(`target: 'node${major}'`);
  expect(read('docs/operate/install.md')).toContain(`Node.js ${major} or newer`);
});

test.each([
  ['a checkout with core.autocrlf changes no line ends', true, 'a\n'],
  ['negative control: without .gitattributes, it changes them', false, 'a\r\n'],
])('%s', (_, hasAttributes, text) => {
  const cwd = dirname(temporaryFolder());
  const git = (...args: string[]) =>
    execFileSync('git', ['-c', 'core.autocrlf=true', ...args], { cwd, stdio: 'pipe' }).toString();
  if (hasAttributes) copyFileSync(join(root, '.gitattributes'), join(cwd, '.gitattributes'));
  writeFileSync(join(cwd, 'script'), 'a\n');
  writeFileSync(join(cwd, 'sample.br'), 'a\r\n');
  git('init');
  git('add', '.');
  expect(git('cat-file', '--filters', ':script')).toBe(text);
  expect(git('cat-file', '--filters', ':sample.br')).toBe('a\r\n');
});
