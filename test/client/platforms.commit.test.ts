import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { repositoryFolder } from '../harness/product.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';
import { readSourceFiles } from '../tidy/source-file.ts';

const root = repositoryFolder();
const read = (path: string) => readFileSync(join(root, path), 'utf8');

/** Functions that the compiler accepts, by the minor version of Node.js 20 that added them. */
const additions: readonly (readonly [minor: number, use: RegExp])[] = [
  [6, /\bimport\.meta\.resolve\(/],
  [10, /\bflush: true\b/],
  [11, /\bimport\.meta\.(dirname|filename)\b/],
  [12, /\b(loadEnvFile|parentPath|parseEnv|styleText)\b|\bhash\b.*'node:crypto'/],
  [13, /\bavailableMemory\(/],
  [15, /\bcrc32\(/],
  [16, /\bgetBuiltinModule\(/],
  [17, /\b(duplexPair|matchesGlob)\(/],
  [18, /\bURL\.parse\(/],
];

function minorNeededBy(code: string): number {
  return Math.max(0, ...additions.filter(([, use]) => use.test(code)).map(([minor]) => minor));
}

describe('the oldest supported Node.js', () => {
  const minor = Math.max(...readSourceFiles(root, ['src']).map(({ text }) => minorNeededBy(text)));

  test('is the same in the source, in engines and in the installation guide', () => {
    expect(JSON.parse(read('package.json')).engines).toEqual({ node: `>=20.${minor}` });
    expect(read('docs/operate/install.md')).toContain(`version 20.${minor} and newer`);
  });

  test('negative control: a newer function raises it', () => {
    expect(minorNeededBy('writeFileSync(file, text, { flush: true });')).toBe(10);
  });

  test('suffices for every bundled package, except as the manual says', () => {
    const packages: Record<string, { dev?: boolean; engines?: { node?: string } }> = JSON.parse(
      read('package-lock.json'),
    ).packages;
    const tooNew = Object.entries(packages).filter(([, { dev, engines }]) => {
      const [first = '0'] = /[\d.]+/.exec(engines?.node ?? '') ?? [];
      return !dev && first.localeCompare(`20.${minor}.0`, 'en', { numeric: true }) > 0;
    });
    // This one needs `require` of an ES module, which the build replaces. Only Yarn 1 minds.
    expect(tooNew.map(([path]) => path)).toEqual(['node_modules/@exodus/bytes']);
    expect(read('docs/reference/platforms.md')).toContain('--ignore-engines');
  });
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
