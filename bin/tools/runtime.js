/* Finds and checks the Node.js that `package.js` bundles. It never runs that program. */
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { join } from 'node:path';

/**
 * @typedef {object} Runtime
 * @property {string} program
 * @property {string} licence
 * @property {string} version
 * @property {string} architecture as Node.js names it
 */

/** By the number of the machine in an ELF file. */
const architectures = new Map([
  [62, 'x64'],
  [183, 'arm64'],
]);

/** The libraries of glibc and GCC. An official build needs no others. */
const systemLibrary = /^(lib(atomic|c|dl|gcc_s|m|pthread|rt|stdc\+\+)|ld-linux[-\w]*)\.so\.\d+$/;

const licencePaths = ['LICENSE', 'share/doc/nodejs/LICENSE', 'share/licenses/nodejs/LICENSE'];

/**
 * @param {string} path the archive of an official build, its unpacked folder, or its `bin/node`
 * @param {string} scratch a folder in which to unpack the archive
 * @returns {Runtime}
 */
export function getRuntime(path, scratch) {
  const program = getProgram(path, scratch);
  const { architecture, libraries } = readElf(fs.readFileSync(program));
  const own = libraries.filter((name) => !systemLibrary.test(name));
  if (own.length > 0) throw new Error(`it needs libraries of its own: ${own.join(', ')}`);
  const prefix = join(program, '../..');
  const licence = licencePaths.map((name) => join(prefix, name)).find(isLicenceOfNode);
  if (licence === undefined) throw new Error('it comes without the LICENSE file of Node.js');
  const version = program === process.execPath ? process.versions.node : readVersion(prefix);
  if (Number.parseInt(version, 10) < 26) {
    throw new Error(`it has version ${version}, but Fencepost needs 26 or newer`);
  }
  return { program, licence, version, architecture };
}

/**
 * Returns a warning if a version of Node.js has reached its end of life. By the release schedule,
 * that is 30 April three years after its first release. Version 26 appeared in 2026, and each year
 * brings one more.
 *
 * @param {string} version
 * @param {Date} today
 * @returns {string | undefined}
 */
export function findEndOfLifeWarning(version, today) {
  const major = Number.parseInt(version, 10);
  const lastDay = `${2000 + major + 3}-04-30`;
  if (today.toISOString().slice(0, 10) <= lastDay) return undefined;
  return (
    `Node.js ${major} gets no security fixes after ${lastDay}; for production, download a ` +
    'current LTS version from nodejs.org, and name that file: npm run package -- --node FILE'
  );
}

/**
 * @param {string} path
 * @param {string} scratch
 * @returns {string}
 */
function getProgram(path, scratch) {
  if (fs.statSync(path).isDirectory()) return fs.realpathSync(join(path, 'bin/node'));
  if (!/\.(tar(\.[gx]z)?|tgz)$/.test(path)) return fs.realpathSync(path);
  const folder = fs.mkdtempSync(join(scratch, 'node-'));
  // The package `tar` can't read xz.
  execFileSync('tar', ['-xf', path, '-C', folder, '--strip-components=1'], { stdio: 'pipe' });
  return getProgram(folder, scratch);
}

/**
 * Reads a 64-bit little-endian ELF file. A Mac has no tool for that.
 *
 * @param {Buffer} file
 * @returns {{ architecture: string, libraries: string[] }} with the shared libraries that it needs
 */
function readElf(file) {
  const isElf = file.length >= 64 && file.toString('latin1', 0, 6) === '\x7fELF\x02\x01';
  const architecture = isElf ? architectures.get(file.readUInt16LE(18)) : undefined;
  if (architecture === undefined) throw new Error("it isn't a program for Linux on x64 or arm64");
  /** @type {(at: number) => number} */
  const word = (at) => Number(file.readBigUInt64LE(at));
  /** @type {(at: number) => string} */
  const text = (at) => file.toString('latin1', at, file.indexOf(0, at));
  const segments = Array.from({ length: file.readUInt16LE(56) }, (_, index) => {
    const at = word(32) + index * file.readUInt16LE(54);
    const type = ['unused', 'loaded', 'dynamic', 'loader'][file.readUInt32LE(at)];
    return { type, offset: word(at + 8), address: word(at + 16), size: word(at + 32) };
  });
  if (segments.some(({ offset, size }) => offset + size > file.length)) {
    throw new Error('the program is incomplete');
  }
  const loader = segments.find(({ type }) => type === 'loader');
  const dynamic = segments.find(({ type }) => type === 'dynamic');
  if (!loader || !dynamic) throw new Error("it is linked statically, so it can't load LevelDB");
  const entries = Array.from({ length: dynamic.size / 16 }, (_, at) => dynamic.offset + 16 * at);
  /** @type {(tag: number) => number[]} */
  const valuesOf = (tag) => entries.filter((at) => word(at) === tag).map((at) => word(at + 8));
  const tags = { needed: 1, stringTable: 5 };
  const [names = -1] = valuesOf(tags.stringTable);
  const withNames = segments.findLast((each) => each.type === 'loaded' && each.address <= names);
  if (withNames === undefined) throw new Error("the program doesn't name its libraries");
  const { offset, address } = withNames;
  const needed = valuesOf(tags.needed).map((at) => text(offset + names - address + at));
  return { architecture, libraries: [text(loader.offset).replace(/^\/lib(64)?\//, ''), ...needed] };
}

/**
 * @param {string} path
 * @returns {boolean}
 */
function isLicenceOfNode(path) {
  return fs.existsSync(path) && fs.readFileSync(path, 'utf8').startsWith('Node.js');
}

/**
 * @param {string} prefix the folder above `bin`
 * @returns {string}
 */
function readVersion(prefix) {
  const header = fs.readFileSync(join(prefix, 'include/node/node_version.h'), 'utf8');
  const numbers = header.matchAll(/^#define NODE_(?:MAJOR|MINOR|PATCH)_VERSION (\d+)/gm);
  return Array.from(numbers, ([, number]) => number).join('.');
}
