import { execFile } from 'node:child_process';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { checkPackage, createPackageFromTarballData } from '@arethetypeswrong/core';
import { publint } from 'publint';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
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
  await run('npm', ['pack', '--ignore-scripts', '--pack-destination', project], { cwd: root });
  archive = await unpack(project, 'fencepost');
  server = await startServer();
});

/** Installs the archive in a folder as the package `name`, without a registry, and returns it. */
async function unpack(folder: string, name: string): Promise<Buffer> {
  const installed = join(folder, 'node_modules', name);
  mkdirSync(installed, { recursive: true });
  for (const each of ['ioredis', '@types']) {
    symlinkSync(join(modules, each), join(folder, 'node_modules', each));
  }
  const [tarball = ''] = readdirSync(folder).filter((each) => each.endsWith('.tgz'));
  await run('tar', ['-xzf', join(folder, tarball), '--strip-components=1', '-C', installed]);
  return readFileSync(join(folder, tarball));
}

afterAll(async () => {
  await server.stop();
  rmSync(project, { recursive: true, force: true });
});

/** Returns the examples for `FencepostClient`, with the address of the server. */
function examplesFor(
  language: 'ts' | 'js',
  page = readFileSync(join(root, 'docs/use/typescript.md'), 'utf8'),
): readonly string[] {
  const blocks = page.matchAll(new RegExp(`\`\`\`${language}\n(.*?)\`\`\``, 'gs'));
  return Array.from(blocks, ([, code = '']) => code.replace('10.0.0.1:7379', address()));
}

const address = () => `${server.host}:${server.port}`;

/** What the examples protect with the lock. */
const database = `
const report = {};
const db = { save: async (...[, options]) => console.log('token', options.token) };
`;

async function compileAndRun(cwd: string, example: string): Promise<string> {
  writeFileSync(join(cwd, 'example.mts'), `${database}${example}`);
  const options =
    '--strict --target es2022 --module nodenext --lib es2023,esnext.disposable ' +
    '--noImplicitAny false --types node';
  await run(join(modules, '.bin/tsc'), [...options.split(' '), 'example.mts'], { cwd });
  return (await run('node', ['example.mjs'], { cwd })).stdout;
}

test('the TypeScript example compiles and runs', async () => {
  const [example = ''] = examplesFor('ts');
  expect(await compileAndRun(project, example)).toMatch(/^token [0-9]+\n$/);
});

test("the README's example runs with the configuration of tsc --init", async () => {
  const cwd = join(project, 'readme');
  mkdirSync(cwd);
  const [example = ''] = examplesFor('ts', readFileSync(join(root, 'README.md'), 'utf8'));
  writeFileSync(join(cwd, 'report.mts'), example.replace('127.0.0.1:7379', address()));
  await run(join(modules, '.bin/tsc'), ['--init'], { cwd });
  await run(join(modules, '.bin/tsc'), [], { cwd });
  expect((await run('node', ['report.mjs'], { cwd })).stdout).toMatch(/^token [0-9]+\n$/);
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
    'base/candidate.js',
    'base/churn-map.js',
    'base/error-kind.js',
    'base/errors.js',
    'base/force-reason.js',
    'base/limits.js',
    'base/lossless-text.js',
    'base/minimum-hold.js',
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

test('every link in the package, and every page that its files name, is in the package', () => {
  expect(findDeadLinks(join(project, 'node_modules/fencepost'))).toEqual([]);
});

describe('the bundled dependencies', () => {
  const readJson = (...path: string[]) => JSON.parse(readFileSync(join(...path), 'utf8'));
  const installed = () => join(project, 'node_modules/fencepost');

  test('are exactly those of the lock file', () => {
    const packages: Record<string, { version: string; dev?: boolean }> = readJson(
      root,
      'package-lock.json',
    ).packages;
    const locked = Object.entries(packages)
      .filter(([path, { dev }]) => path !== '' && !dev)
      .map(([path, { version }]) => `${path} ${version}`);
    const bundled = readdirSync(installed(), { recursive: true, encoding: 'utf8' })
      .filter((path) => /node_modules\/(@[^/]+\/)?[^/]+\/package\.json$/.test(path))
      .map((path) => `${dirname(path)} ${readJson(installed(), path).version}`);
    expect(bundled.sort()).toEqual(locked.sort());
  });

  test("include LevelDB's binaries for all of its platforms", () => {
    const binariesIn = (folder: string) =>
      readdirSync(join(folder, 'node_modules/classic-level/prebuilds'), { recursive: true }).sort();
    expect(binariesIn(installed())).toEqual(binariesIn(root));
    expect(binariesIn(installed())).toEqual(expect.arrayContaining(['linux-arm64', 'win32-x64']));
  });

  test.each([
    ['', 'true'],
    ['node_modules/a is missing', 'rm -r node_modules'],
    ['has version 2 instead of 1', `echo '{"version":"2"}' > node_modules/a/package.json`],
    ['', `mkdir node_modules/d; echo '{"version":"2"}' > node_modules/d/package.json`],
    ['@b/c is not in the lock file', 'mkdir -p node_modules/a/node_modules/@b/c'],
    ['is behind a link', 'mv node_modules other && ln -s other node_modules'],
    ['package.json has other dependencies', 'echo {} > package.json'],
  ])('are checked before packing, which reports %j after `%s`', async (problem, change) => {
    const cwd = mkdtempSync(join(project, 'checkout-'));
    const manifest = { dependencies: { a: '1' } };
    const packages = {
      '': manifest,
      'node_modules/a': { version: '1' },
      'node_modules/d': { version: '1', dev: true },
    };
    mkdirSync(join(cwd, 'node_modules/a'), { recursive: true });
    writeFileSync(join(cwd, 'node_modules/a/package.json'), '{"version":"1"}');
    writeFileSync(join(cwd, 'package.json'), JSON.stringify(manifest));
    writeFileSync(join(cwd, 'package-lock.json'), JSON.stringify({ packages }));
    await run('sh', ['-c', change], { cwd });
    const checked = run('node', [join(root, 'bin/tools/check-bundle.js')], { cwd });
    if (problem === '') expect((await checked).stderr).toBe('');
    else await expect(checked).rejects.toThrow(problem);
  });
});

test('dead links and paths are detected', () => {
  const folder = join(project, 'dead-links');
  mkdirSync(folder);
  writeFileSync(join(folder, 'a.md'), '[a](a.md#a) [b](b.md) <img src="c.png"> [d](https://d)');
  writeFileSync(join(folder, 'a.js'), "warn('see docs/e.md')");
  expect(findDeadLinks(folder)).toEqual(['a.js: docs/e.md', 'a.md: b.md', 'a.md: c.png']);
});

/** Returns the relative links of pages, and the `docs/…` paths in other files, that are missing. */
function findDeadLinks(folder: string): readonly string[] {
  const links = /(?:\]\(|^\[[^\]]+\]: |<img src=")(?![a-z]+:|#)([^)#"\s]+)/gm;
  return readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((path) => /\.(md|js|ya?ml|cfg|service)$/.test(path) && !path.startsWith('node_modules'))
    .sort()
    .flatMap((path) => {
      const text = readFileSync(join(folder, path), 'utf8').replaceAll(/^ *```.*?^ *```$/gms, '');
      const isPage = path.endsWith('.md');
      return Array.from(text.matchAll(isPage ? links : /\b(docs\/[\w/-]+\.md)/g))
        .map(([, link = '']) => link)
        .filter((link) => !existsSync(join(folder, isPage ? dirname(path) : '', link)))
        .map((link) => `${path}: ${link}`);
    });
}

test('the package omits the secrets that the guides create in a clone', async () => {
  const clone = join(project, 'clone');
  mkdirSync(join(clone, 'deploy'), { recursive: true });
  const { files } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  writeFileSync(
    join(clone, 'package.json'),
    JSON.stringify({ name: 'a', version: '1.0.0', files }),
  );
  for (const name of ['cluster-secret', 'password', 'server.key', 'compose.yaml']) {
    writeFileSync(join(clone, 'deploy', name), '');
  }
  const { stdout } = await run('npm', ['pack', '--dry-run', '--json'], { cwd: clone });
  expect(stdout.match(/deploy\/[^"]+/g)).toEqual(['deploy/compose.yaml']);
});

describe('fencepost-client', () => {
  /** A project with only this package and ioredis. */
  let cwd: string;
  let clientArchive: Buffer;

  beforeAll(async () => {
    cwd = mkdtempSync(join(tmpdir(), 'fencepost-only-client-'));
    await run('node', [join(root, 'bin/tools/pack-client.js'), cwd]);
    clientArchive = await unpack(cwd, 'fencepost-client');
  });

  afterAll(() => rmSync(cwd, { recursive: true, force: true }));

  test("its README's example compiles and runs", async () => {
    const readme = readFileSync(join(cwd, 'node_modules/fencepost-client/README.md'), 'utf8');
    const [example = ''] = examplesFor('ts', readme);
    expect(await compileAndRun(cwd, example)).toMatch(/^token [0-9]+\n$/);
  });

  test('require returns the exports of fencepost/client, and the same as import', async () => {
    const code = (module: string) => `const required = require('${module}');
      import('${module}').then((imported) =>
        console.log(Object.keys(required).filter((name) => required[name] === imported[name])));`;
    const { stdout } = await run('node', ['-e', code('fencepost-client')], { cwd });
    expect(stdout).toContain('FencepostClient');
    const whole = await run('node', ['-e', code('fencepost/client')], { cwd: project });
    expect(stdout).toBe(whole.stdout);
  });

  test('it has only ioredis as a dependency, no server, and no dead links', () => {
    const folder = join(cwd, 'node_modules/fencepost-client');
    const { dependencies } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'));
    expect(Object.keys(dependencies)).toEqual(['ioredis']);
    const folders = readdirSync(join(folder, 'dist')).filter((name) => !name.includes('.'));
    expect(folders.sort()).toEqual(['base', 'client', 'dial', 'keyspace']);
    expect(findDeadLinks(folder).filter((link) => link.startsWith('README'))).toEqual([]);
  });

  test('it requires the same Node.js as the whole package', () => {
    const enginesIn = (folder: string) =>
      JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')).engines;
    expect(enginesIn(join(cwd, 'node_modules/fencepost-client'))).toEqual(enginesIn(root));
  });

  test('publint and arethetypeswrong find no problem', async () => {
    const tarball = new Uint8Array(clientArchive).buffer;
    expect((await publint({ pack: { tarball }, level: 'warning' })).messages).toEqual([]);
    const result = await checkPackage(createPackageFromTarballData(clientArchive));
    expect(result).toMatchObject({ problems: [], entrypoints: { '.': {} } });
  });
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
    entrypoints: { './client': {}, './server': {} },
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
