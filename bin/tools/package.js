/* `npm run package` writes the Linux archive: the npm archive's files, Node.js and a launcher. */
import { execSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { program } from 'commander';
import { createSync, extractSync } from 'tar';
import { findEndOfLifeWarning, getRuntime } from './runtime.js';

const root = fileURLToPath(new URL('../..', import.meta.url));
const { version } = JSON.parse(fs.readFileSync(join(root, 'package.json'), 'utf8'));

program
  .name('npm run package --')
  .argument('[folder]', 'where to write the archive and SHA256SUMS', '.')
  .option('--node <path>', 'an official build of Node.js for Linux, packed or unpacked')
  .parse();

const scratch = fs.mkdtempSync(join(tmpdir(), 'fencepost-package-'));
try {
  const runtime = chooseRuntime(resolve(program.opts().node ?? process.execPath));
  const name = `fencepost-${version}-linux-${runtime.architecture}`;
  const [destination] = program.processedArgs;
  fs.mkdirSync(destination, { recursive: true });
  unpackProgram(join(scratch, name), runtime.architecture);
  addRuntime(join(scratch, name), runtime);
  writeArchive(name, destination);
  process.stdout.write(`${name}.tar.gz\n`);
} catch (failure) {
  process.stderr.write(`fencepost: ${messageOf(failure)}\n`);
  process.exitCode = 1;
} finally {
  fs.rmSync(scratch, { recursive: true, force: true });
}

/**
 * @param {string} path
 * @returns {import('./runtime.js').Runtime}
 */
function chooseRuntime(path) {
  try {
    const runtime = getRuntime(path, scratch);
    const need = 'which needs libatomic on each machine (Debian: libatomic1)';
    process.stderr.write(`bundling Node.js ${runtime.version}, ${need}\n`);
    const warning = findEndOfLifeWarning(runtime.version, new Date());
    if (warning !== undefined) process.stderr.write(`fencepost: warning: ${warning}\n`);
    return runtime;
  } catch (failure) {
    throw new Error(
      `can't bundle ${path}: ${messageOf(failure).trim()}\nDownload an official build for Linux ` +
        'from nodejs.org, and name that file: npm run package -- --node FILE',
    );
  }
}

/**
 * @param {string} folder
 * @param {string} architecture
 */
function unpackProgram(folder, architecture) {
  const env = { ...process.env, npm_config_pack_destination: scratch };
  execSync('npm pack --offline --ignore-scripts --loglevel=error', { cwd: root, env });
  // A LevelDB that was compiled on this machine would be loaded instead of the prebuilt one.
  const otherLevel = new RegExp(`/classic-level/(build/|prebuilds/(?!linux-${architecture}/))`);
  const file = join(scratch, `fencepost-${version}.tgz`);
  const options = { file, cwd: folder, strip: 1, strict: true };
  fs.mkdirSync(folder);
  extractSync({ ...options, filter: (path) => !otherLevel.test(path) });
}

/**
 * @param {string} folder
 * @param {import('./runtime.js').Runtime} runtime
 */
function addRuntime(folder, runtime) {
  fs.mkdirSync(join(folder, 'runtime'));
  fs.copyFileSync(runtime.program, join(folder, 'runtime/node'));
  fs.copyFileSync(runtime.licence, join(folder, 'runtime/LICENSE'));
  fs.copyFileSync(join(root, 'bin/tools/launcher.sh'), join(folder, 'bin/fencepost'));
  for (const name of ['runtime/node', 'bin/fencepost']) fs.chmodSync(join(folder, name), 0o755);
  const unit = join(folder, 'deploy/fencepost.service');
  const withoutNode = fs
    .readFileSync(unit, 'utf8')
    .replace(/^#.*\nExecStart=.* (\S+)\.js /m, 'ExecStart=$1 ');
  fs.writeFileSync(unit, withoutNode);
}

/**
 * The same files give the same bytes, so an installer doesn't restart a node for a repeated build.
 *
 * @param {string} name of the folder in `scratch`
 * @param {string} destination
 */
function writeArchive(name, destination) {
  const folder = join(scratch, name);
  /** @type {() => string[]} */
  const list = () => fs.readdirSync(folder, { recursive: true, encoding: 'utf8' }).sort();
  const files = list().filter((each) => fs.statSync(join(folder, each)).isFile());
  writeChecksums(folder, files);
  const paths = ['', ...list()].map((each) => join(name, each));
  for (const path of paths.map((each) => join(scratch, each))) {
    fs.chmodSync(path, fs.statSync(path).mode & 0o100 ? 0o755 : 0o644);
  }
  // An interrupted build must not look like an archive.
  const file = join(destination, `.${name}.incomplete`);
  const fixed = {
    portable: true,
    noDirRecurse: true,
    // The option `mtime` skips folders, and GNU tar warns about a folder without a time.
    /** @param {import('tar').WriteEntry} entry */
    onWriteEntry: (entry) => {
      entry.mtime = new Date('2000-01-01');
    },
  };
  createSync({ ...fixed, file, cwd: scratch, gzip: true, strict: true }, paths);
  fs.renameSync(file, join(destination, `${name}.tar.gz`));
  const ofRelease = new RegExp(`^fencepost-(client-)?${version}(\\.tgz|-linux-\\w+\\.tar\\.gz)$`);
  const archives = fs.readdirSync(destination).filter((each) => ofRelease.test(each));
  writeChecksums(destination, archives);
}

/**
 * @param {string} folder
 * @param {string[]} names
 */
function writeChecksums(folder, names) {
  const lines = names.map((name) => {
    const content = fs.readFileSync(join(folder, name));
    return `${createHash('sha256').update(content).digest('hex')}  ${name}\n`;
  });
  fs.writeFileSync(join(folder, 'SHA256SUMS'), lines.join(''));
}

/**
 * @param {unknown} failure
 * @returns {string}
 */
function messageOf(failure) {
  return failure instanceof Error ? failure.message : String(failure);
}
