/*
 * The package's `prepare` script. It runs after `npm install` in a clone, and in the temporary
 * clone from which npm, pnpm or Yarn installs a git URL.
 */
import { spawnSync } from 'node:child_process';
import {
  existsSync,
  lstatSync,
  mkdirSync,
  readFileSync,
  realpathSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';

const { env } = process;
const isGlobal = env.npm_config_global === 'true' || env.npm_config_location === 'global';
const isOtherTool = /^(pnpm|yarn)\//.test(env.npm_config_user_agent ?? '');
const hasCompiler = () => existsSync('node_modules/typescript');

if (existsSync('src')) {
  // With `-g`, or from another project, npm links to the clone without installing anything in it.
  const isLinked =
    isGlobal || realpathSync(env.npm_config_local_prefix ?? '.') !== realpathSync('.');
  // With `NODE_ENV=production`, pnpm omits the compiler even to build a git URL.
  if ((isLinked || isOtherTool) && !hasCompiler()) npm('ci --include=dev --ignore-scripts');
  // `npm ci --omit=dev` has no compiler, and keeps the existing build.
  if (hasCompiler()) npm('run --silent build');
  if (isGlobal && isPackingGitUrl()) removeLinkToClone();
  if (packsWithoutBundle()) unbundle();
}

/** @param {string} command */
function npm(command) {
  const here = '--global=false --location=project --prefix=.';
  const { status } = spawnSync(`npm ${command} ${here}`, { stdio: 'inherit', shell: true });
  if (status === 0) return;
  const archive = `fencepost-${env.npm_package_version}.tgz`;
  process.stderr.write(
    `fencepost: the build failed; install the archive ${archive} instead ` +
      `(docs/operate/install.md)\n`,
  );
  process.exit(status ?? 1);
}

/** npm sets the second variable only for the `npm install` that it starts in the clone. */
function isPackingGitUrl() {
  const isTemporary = /[\\/]tmp[\\/]git-clone[^\\/]*$/.test(process.cwd());
  return isTemporary && env._PACOTE_NO_PREPARE_ === undefined;
}

/**
 * To prepare a git URL, npm starts a second `npm install` in the clone. That one inherits `-g`, so
 * it replaces the folder into which the first one is about to unpack with a link to the clone,
 * which is then deleted. This puts the folder back.
 *
 * The second install also deletes the dependencies that the first one has already unpacked there.
 * `bundleDependencies` in package.json prevents that: npm unpacks a package that has a bundle
 * before any of its dependencies.
 */
function removeLinkToClone() {
  const modules = process.platform === 'win32' ? 'node_modules' : 'lib/node_modules';
  const { npm_config_global_prefix: prefix, npm_package_name: name } = env;
  if (prefix === undefined || name === undefined) return;
  const folder = join(prefix, modules, name);
  if (!lstatSync(folder, { throwIfNoEntry: false })?.isSymbolicLink()) return;
  if (!existsSync(folder) || realpathSync(folder) !== realpathSync('.')) return;
  unlinkSync(folder);
  mkdirSync(folder);
}

/**
 * Returns whether this is the temporary clone of pnpm 10 or older, or of Yarn 1. Neither can pack
 * `bundleDependencies`: Yarn fails, and pnpm installs the package without its dependencies.
 */
function packsWithoutBundle() {
  return isOtherTool && /[\\/](_tmp_\d+_[0-9a-f]+|[^\\/]+\.prepare)$/.test(process.cwd());
}

/** Leaves it to the package manager to install the dependencies. */
function unbundle() {
  const manifest = JSON.parse(readFileSync('package.json', 'utf8'));
  delete manifest.bundleDependencies;
  writeFileSync('package.json', `${JSON.stringify(manifest, null, 2)}\n`);
}
