import { execFile } from 'node:child_process';
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { checkPackage, createPackageFromTarballData } from '@arethetypeswrong/core';
import { publint } from 'publint';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { repositoryFolder } from '../harness/product.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

const root = repositoryFolder();
const modules = join(root, 'node_modules');
const run = promisify(execFile);

/** An empty project in which the packed tarball and its dependencies are installed. */
let project: string;
let archive: Buffer;
let server: ServerProcess;

beforeAll(async () => {
  project = mkdtempSync(join(tmpdir(), 'fencepost-package-'));
  const installed = join(project, 'node_modules/fencepost');
  mkdirSync(installed, { recursive: true });
  for (const name of ['ioredis', '@types']) {
    symlinkSync(join(modules, name), join(project, 'node_modules', name));
  }
  await run('npm', ['pack', '--ignore-scripts', '--pack-destination', project], { cwd: root });
  const [tarball = ''] = readdirSync(project).filter((name) => name.endsWith('.tgz'));
  await run('tar', ['-xzf', join(project, tarball), '--strip-components=1', '-C', installed]);
  archive = readFileSync(join(project, tarball));
  server = await startServer();
});

afterAll(async () => {
  await server.stop();
  rmSync(project, { recursive: true, force: true });
});

/** Returns the examples for `FencepostClient`, with the address of the server. */
function examplesFor(language: 'ts' | 'js'): readonly string[] {
  const section = readFileSync(join(root, 'docs/typescript.md'), 'utf8');
  const blocks = section.matchAll(new RegExp(`\`\`\`${language}\n(.*?)\`\`\``, 'gs'));
  return Array.from(blocks, ([, code = '']) => code.replace('10.0.0.1:7379', address()));
}

const address = () => `${server.host}:${server.port}`;

/** What the examples protect with the lock. */
const database = `
const report = {};
const db = { save: async (...[, options]) => console.log('token', options.token) };
`;

test('the TypeScript example compiles and runs', async () => {
  const [example = ''] = examplesFor('ts');
  writeFileSync(join(project, 'example.mts'), `${database}${example}`);
  const options = '--strict --target es2022 --module nodenext --lib es2023,esnext.disposable';
  const args = [
    ...options.split(' '),
    '--noImplicitAny',
    'false',
    '--types',
    'node',
    'example.mts',
  ];
  await run(join(modules, '.bin/tsc'), args, { cwd: project });
  const { stdout } = await run('node', ['example.mjs'], { cwd: project });
  expect(stdout).toMatch(/^token [0-9]+\n$/);
});

test('the JavaScript example runs, and loads no code of the server', async () => {
  const [example = ''] = examplesFor('js');
  const load = `const { FencepostClient } = await import('fencepost/client');
    const locks = new FencepostClient({ nodes: ['${address()}'] });`;
  writeFileSync(join(project, 'example.mjs'), `${load}${database}${example}`);
  const coverage = join(project, 'coverage');
  const env = { ...process.env, NODE_V8_COVERAGE: coverage };
  const { stdout } = await run('node', ['example.mjs'], { cwd: project, env });
  expect(stdout).toMatch(/^token [0-9]+\n$/);
  const loaded = readdirSync(coverage)
    .flatMap((name) => JSON.parse(readFileSync(join(coverage, name), 'utf8')).result)
    .flatMap(
      ({ url }: { url: string }) => /fencepost\/dist\/(?:library\/)?(.*)$/.exec(url)?.[1] ?? [],
    );
  expect(loaded).toContain('client/client.js');
  const others = loaded.filter((path) => !path.startsWith('client/'));
  expect(others.sort()).toEqual([
    'base/address.js',
    'base/errors.js',
    'base/limits.js',
    'base/lossless-text.js',
    'base/recent-map.js',
    'dial/dial.js',
    'dial/host-name.js',
    'dial/lookup.js',
    'index.js',
    'keyspace/slot.js',
  ]);
});

test('the package works with require, even if Node.js cannot require ES modules', async () => {
  const code = `const { FencepostClient } = require('fencepost/client');
    const locks = new FencepostClient({ nodes: ['${address()}'] });
    locks.using('cjs', { ttlMs: 5000 }, (lock) => console.log(lock.name));`;
  const flags = process.features.require_module ? ['--no-experimental-require-module'] : [];
  const { stdout } = await run('node', [...flags, '-e', code], { cwd: project });
  expect(stdout).toBe('cjs\n');
});

test.each([
  ['fencepost', 'FencepostClient Lease'],
  ['fencepost/server', 'FencepostError startServer'],
  [
    'fencepost/client',
    'ClusterDownError FencepostClient FencepostError LockLostError LockTimeoutError ReplyError ' +
      'UncertainError',
  ],
])('import and require of %s return the same classes and functions', async (module, names) => {
  const code = `const required = require('${module}');
    import('${module}').then((imported) => {
      const same = Object.keys(required).filter((name) => required[name] === imported[name]);
      console.log(JSON.stringify(same));
    });`;
  const { stdout } = await run('node', ['-e', code], { cwd: project });
  expect(JSON.parse(stdout)).toEqual(expect.arrayContaining(names.split(' ')));
});

test('publint finds no error and no warning', async () => {
  const tarball = new Uint8Array(archive).buffer;
  const { messages } = await publint({ pack: { tarball }, level: 'warning' });
  expect(messages).toEqual([]);
});

test('arethetypeswrong finds no problem in any export', async () => {
  const result = await checkPackage(createPackageFromTarballData(archive));
  expect(result).toMatchObject({
    problems: [],
    entrypoints: { '.': {}, './client': {}, './server': {} },
  });
});

test('a program that forgets to release a lock exits, unless it leads or works', async () => {
  const load = `import { FencepostClient } from 'fencepost/client';
    const locks = new FencepostClient({ nodes: ['${address()}'] });
    // This timer doesn't keep the process alive.
    setTimeout(() => process.exit(3), 1_000).unref();`;
  const runScript = async (code: string) => {
    const args = ['--input-type=module', '-e', load + code];
    return await run('node', args, { cwd: project }).then(
      () => 0,
      ({ code }) => code,
    );
  };
  expect(await runScript("await locks.acquire('forgotten', { ttlMs: 60_000 });")).toBe(0);
  expect(await runScript("locks.elect('leader', { onElected: () => {} });")).toBe(3);
  const waits = '({ signal }) => new Promise((done) => signal.addEventListener("abort", done))';
  expect(await runScript(`locks.using('work', { ttlMs: 60_000 }, ${waits});`)).toBe(3);
});
