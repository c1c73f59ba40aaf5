/*
 * `npm run pack:client [FOLDER]` writes the archive of `fencepost-client`: the export
 * `fencepost/client` as a package of its own, without the server and its dependencies.
 */
import { execFileSync, execSync } from 'node:child_process';
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

const root = fileURLToPath(new URL('../..', import.meta.url));
const destination = resolve(process.argv[2] ?? '.');
const folder = mkdtempSync(join(tmpdir(), 'fencepost-client-'));

try {
  const compiler = join(root, 'node_modules/typescript/bin/tsc');
  const project = join(root, 'tsconfig.client.json');
  /** @type {import('node:child_process').ExecSyncOptions} */
  const options = { cwd: folder, stdio: 'inherit' };
  execFileSync(process.execPath, [compiler, '-p', project, '--outDir', 'dist'], options);
  writeFileSync(join(folder, 'package.json'), `${JSON.stringify(createManifest(), null, 2)}\n`);
  writeFileSync(join(folder, 'README.md'), createReadme());
  copyFileSync(join(root, 'LICENSE'), join(folder, 'LICENSE'));
  // On Windows, npm is a batch file, which needs a shell. In a variable, the path needs no quotes.
  const env = { ...process.env, npm_config_pack_destination: destination };
  execSync('npm pack --loglevel=warn', { ...options, env });
} finally {
  rmSync(folder, { recursive: true, force: true });
}

/** @returns {object} */
function createManifest() {
  const { version, license, engines, dependencies } = JSON.parse(read('package.json'));
  const entry = { types: './dist/index.d.ts', default: './dist/index.js' };
  return {
    name: 'fencepost-client',
    version,
    description: 'The client for the lock server Fencepost: leases, fencing tokens and failover',
    license,
    type: 'commonjs',
    engines,
    main: entry.default,
    types: entry.types,
    exports: { '.': entry, './package.json': './package.json' },
    dependencies: { ioredis: dependencies.ioredis },
  };
}

/**
 * Joins the client's pages of the manual. Links to other pages become plain text.
 *
 * @returns {string}
 */
function createReadme() {
  return `${read('docs/use/typescript.md')}\n${read('docs/reference/client.md')}`
    .replaceAll("from 'fencepost/client'", "from 'fencepost-client'")
    .replaceAll(/\[([^\]]+)\]\((?!#|https:)[^)]+\)/g, '$1');
}

/**
 * @param {string} path relative to the repository
 * @returns {string}
 */
function read(path) {
  return readFileSync(join(root, path), 'utf8');
}
