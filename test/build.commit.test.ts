import fs from 'node:fs';
import { createRequire, isBuiltin, SourceMap } from 'node:module';
import { dirname, join, resolve } from 'node:path';
import { expect, test } from 'vitest';
import { getBuiltModule, readBuiltModules } from './harness/built-code.ts';
import { repositoryFolder } from './harness/product.ts';

const root = repositoryFolder();
const modules = readBuiltModules(root);
const read = (path: string): string => fs.readFileSync(resolve(root, path), 'utf8');

/** Returns the sources in a file of `dist`, and in the files that it loads at once. */
function loadedBy(file: string): string {
  const paths = new Set([join(root, 'dist', file)]);
  for (const path of paths) {
    for (const [, target = ''] of read(path).matchAll(/^import [^"]*"(\.[^"]+)"/gm)) {
      paths.add(join(dirname(path), target));
    }
  }
  return modules.flatMap(({ path, source }) => (paths.has(path) ? source : [])).join('\n');
}

test.each([
  ['cli/main.js', /commander/, /ioredis\/|level\/|pino|zod|src\/server/],
  ['cli/locks/lock-actions.js', /lock-views/, /level\/|pino|zod|src\/server|cli\/run/],
  ['cli/run/run.js', /run\/job/, /ioredis\/|level\/|src\/server/],
  ['cli/run/job-guard.js', /job-processes/, /node_modules|src\/client/],
  ['cli/operate/serve.js', /level-state/, /ioredis\/|zod/],
])("the chunks of %s don't bring the code of other commands", (file, own, others) => {
  expect(loadedBy(file)).toMatch(own);
  expect(loadedBy(file)).not.toMatch(others);
});

test("the installers' check is a single file", () => {
  const imports = read('dist/cli/setup/machine-check.js').match(/^import .*/gm) ?? [];
  expect(imports).not.toEqual([]);
  expect(imports.filter((line) => !line.includes('"node:'))).toEqual([]);
});

test("the package has no root export, so a program for the first client can't start", () => {
  const require = createRequire(join(root, 'package.json'));
  expect(() => require('fencepost')).toThrow('No "exports" main defined');
  expect(require('fencepost/client').FencepostClient).toBeTypeOf('function');
});

test('a source map leads from a chunk to the line in src', () => {
  const source = 'src/cli/run/job.ts';
  const { path } = getBuiltModule(modules, source);
  const lineIn = (file: string): number =>
    read(file)
      .split('\n')
      .findIndex((line) => line.includes('function exitCodeOfSignal('));
  const map = new SourceMap(JSON.parse(read(`${path}.map`)));
  expect(map.findEntry(lineIn(path), 0)).toMatchObject({
    originalSource: `../../${source}`,
    originalLine: lineIn(source),
  });
});

const names = modules.flatMap(
  ({ source }) => /.*node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(source)?.[1] ?? [],
);

test('every package in the build is a dependency that scanners see, and is in the archive', () => {
  const { packages } = JSON.parse(read('package-lock.json'));
  expect(names).toEqual(expect.arrayContaining(['hono', 'pino']));
  expect(names.filter((name) => packages[`node_modules/${name}`].dev)).toEqual([]);
  const { dependencies, bundleDependencies } = JSON.parse(read('package.json'));
  expect(bundleDependencies).toEqual(Object.keys(dependencies));
});

test('the build loads only declared packages, as Yarn demands', () => {
  const { dependencies } = JSON.parse(read('package.json'));
  const loads = /^import [^"]*"([^".][^"]*)"|\b__require\("([^".][^"]*)"\)/gm;
  const loaded = [...new Set(modules.map(({ path }) => path))]
    .flatMap((path) => [...read(path).matchAll(loads)].map((found) => found[1] ?? found[2] ?? ''))
    .filter((name) => !isBuiltin(name));
  expect(loaded).toContain('level');
  // `debug` continues without this one.
  expect(loaded.filter((name) => !(name in dependencies) && name !== 'supports-color')).toEqual([]);
});

test('every package in the build has its licence there', () => {
  expect(names).toEqual(expect.arrayContaining(['@hono/zod-openapi', '@hono/zod-validator']));
  const notices = read('dist/LICENSES.txt').split(/^======== /m);
  for (const name of new Set(names)) {
    expect(
      notices.find((each) => each.startsWith(`${name} `)),
      name,
    ).toMatch(/copyright/i);
  }
});
