/*
 * The package's `prepare` script. npm runs it after `npm install` in a clone, and in the temporary
 * clone from which it installs a git URL.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, lstatSync, mkdirSync, realpathSync, unlinkSync } from 'node:fs';
import { join } from 'node:path';

const { env } = process;
const isGlobal = env.npm_config_global === 'true' || env.npm_config_location === 'global';
const hasCompiler = () => existsSync('node_modules/typescript');

if (existsSync('src')) {
  // With `-g`, or from another project, npm links to the clone without installing anything in it.
  const isLinked =
    isGlobal || realpathSync(env.npm_config_local_prefix ?? '.') !== realpathSync('.');
  if (isLinked && !hasCompiler()) npm('ci --include=dev --ignore-scripts');
  // `npm ci --omit=dev` has no compiler, and keeps the existing build.
  if (hasCompiler()) npm('run --silent build');
  if (isGlobal && isPackingGitUrl()) removeLinkToClone();
}

/** @param {string} command */
function npm(command) {
  const here = '--global=false --location=project --prefix=.';
  const { status } = spawnSync(`npm ${command} ${here}`, { stdio: 'inherit', shell: true });
  if (status !== 0) process.exit(status ?? 1);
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
