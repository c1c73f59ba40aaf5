/*
 * Runs before `npm pack`. npm bundles the dependencies as it finds them in `node_modules`, and
 * silently omits missing ones. This fails unless all of them are those of `package-lock.json`.
 */
import { existsSync, readdirSync, readFileSync, realpathSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

const { packages } = readJson('package-lock.json');
const problems = Object.entries(packages)
  .filter(([path, { dev }]) => path !== '' && !dev)
  .flatMap(([path, { version }]) => problemsOf(path, version));
if (!isDeepStrictEqual(readJson('package.json').dependencies, packages[''].dependencies)) {
  problems.push('package.json has other dependencies than package-lock.json');
}

if (problems.length > 0) {
  const advice = 'fencepost: the archive would not contain the locked versions; run "npm ci" first';
  process.stderr.write(`${[advice, ...problems].join('\n  ')}\n`);
  process.exitCode = 1;
}

/**
 * @param {string} path of a package, as in the lock file
 * @param {string} locked its version there
 * @returns {string[]}
 */
function problemsOf(path, locked) {
  if (!existsSync(`${path}/package.json`)) return [`${path} is missing`];
  if (realpathSync(path) !== join(realpathSync('.'), path)) return [`${path} is behind a link`];
  // Some packages write `v1.0.0`, which npm locks as `1.0.0`.
  const version = readJson(`${path}/package.json`).version.replace(/^v/, '');
  if (version !== locked) return [`${path} has version ${version} instead of ${locked}`];
  // A nested package would be loaded instead of the locked one.
  return packagesIn(`${path}/node_modules`)
    .filter((nested) => !(nested in packages))
    .map((nested) => `${nested} is not in the lock file`);
}

/**
 * @param {string} folder
 * @returns {string[]}
 */
function packagesIn(folder) {
  return (existsSync(folder) ? readdirSync(folder) : [])
    .filter((name) => !name.startsWith('.'))
    .flatMap((name) =>
      name.startsWith('@') ? packagesIn(`${folder}/${name}`) : `${folder}/${name}`,
    );
}

/** @param {string} path */
function readJson(path) {
  return JSON.parse(readFileSync(path, 'utf8'));
}
