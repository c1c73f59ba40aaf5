import { createHash } from 'node:crypto';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { messageOf } from '../../base/errors.ts';
import { fencepostVersion } from '../../telemetry/version.ts';
import { type Draft, refusal } from './draft.ts';
import { runTool } from './tool.ts';

export const packageFolder: string = fileURLToPath(new URL('../../..', import.meta.url));

const npmArchive = `fencepost-${fencepostVersion}.tgz`;

/** Returns the archives for the installers. If the folder has none, packs the running program. */
export function chooseArchives(draft: Draft): readonly string[] {
  const present = presentArchives(draft);
  if (present.length > 0) return present;
  const name = packProgram(draft.scratch);
  draft.write(name, fs.readFileSync(join(draft.scratch, name)));
  return [name];
}

/** Without the version, a new copy on a machine replaces the old one. */
export function nameInInstaller(archive: string): string {
  return archive.replace(`-${fencepostVersion}`, '');
}

export function archiveChecksums(draft: Draft): readonly string[] {
  return presentArchives(draft).map((name) =>
    createHash('sha256').update(draft.read(name)).digest('hex'),
  );
}

/**
 * Runs `npm pack`, on a copy if the package consists of hard links. pnpm links files with the same
 * content to one file in its store. npm then either fails with "Exit handler never called", or
 * writes links into the archive, which `npm install` skips.
 */
export function packFolder(folder: string, { destination }: { destination: string }): void {
  const flags = ['--offline', '--ignore-scripts', '--loglevel=error', '--pack-destination'];
  const isLinked = fs.statSync(join(folder, 'package.json')).nlink > 1;
  // The destination may be inside the package, so it can't hold the copy.
  const copy = isLinked ? fs.mkdtempSync(join(tmpdir(), 'fencepost-pack-')) : undefined;
  try {
    if (copy !== undefined) copyContents({ from: folder, to: copy });
    runTool('npm', ['pack', ...flags, destination], copy ?? folder);
  } finally {
    if (copy !== undefined) fs.rmSync(copy, { recursive: true, force: true });
  }
}

/** Returns the folder's Linux archives of this version, or else its npm archive. */
function presentArchives(draft: Draft): readonly string[] {
  const forLinux = ['x64', 'arm64'].map(linuxArchive).filter((name) => draft.has(name));
  return forLinux.length === 0 && draft.has(npmArchive) ? [npmArchive] : forLinux;
}

function linuxArchive(architecture: string): string {
  return `fencepost-${fencepostVersion}-linux-${architecture}.tar.gz`;
}

function packProgram(destination: string): string {
  if (!fs.existsSync(join(packageFolder, 'runtime'))) return packWithNpm(destination);
  // The program's folder may also hold a user's files, such as the key of the cluster's CA.
  const listed = fs.readFileSync(join(packageFolder, 'SHA256SUMS'), 'utf8').match(/(?<= {2}).+/g);
  const paths = ['SHA256SUMS', ...(listed ?? [])].map((path) =>
    join(basename(packageFolder), path),
  );
  const list = join(destination, 'program-files');
  fs.writeFileSync(list, `${paths.join('\n')}\n`);
  const name = linuxArchive(process.arch);
  runTool('tar', ['-czf', join(destination, name), '-T', list], dirname(packageFolder));
  return name;
}

/** Needs no network, because npm bundles the dependencies that are inside the package's folder. */
function packWithNpm(destination: string): string {
  const advice = `can't pack the installed program; copy ${npmArchive} into the cluster's folder`;
  const manifest = JSON.parse(fs.readFileSync(join(packageFolder, 'package.json'), 'utf8'));
  // Yarn 4 can move the dependencies into the project's folder, and npm would silently omit them.
  const moved = Object.keys(manifest.dependencies).find(
    (name) => !fs.existsSync(join(packageFolder, 'node_modules', name, 'package.json')),
  );
  if (moved !== undefined) throw refusal(`${advice}. The package ${moved} is installed elsewhere`);
  try {
    packFolder(packageFolder, { destination });
  } catch (failure) {
    throw refusal(`${advice}. The cause: ${messageOf(failure)}`);
  }
  return npmArchive;
}

/** `fs.cpSync` would keep a read-only folder read-only, and then the copy couldn't be removed. */
function copyContents({ from, to }: { from: string; to: string }): void {
  for (const entry of fs.readdirSync(from, { withFileTypes: true })) {
    const paths = { from: join(from, entry.name), to: join(to, entry.name) };
    if (entry.isDirectory()) {
      fs.mkdirSync(paths.to);
      copyContents(paths);
    } else if (entry.isFile()) fs.copyFileSync(paths.from, paths.to);
    else fs.symlinkSync(paths.from, paths.to);
  }
}
