import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { cp, mkdir, mkdtemp, rename, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { repositoryFolder } from './product.ts';
import { findFailure, lacks } from './requirements.ts';

/** The commits of the earlier releases. CHANGELOG.md maps them to versions. */
export const releases = {
  ca9a0cd4: 'ca9a0cd4e24f624c2434906475741f2d334b6abc',
  '16c10793': '16c10793bf362d57530ba10e84a036b73552802b',
  '08eebd17': '08eebd17eb2852350f71e6690324d69be841fe64',
  cbe0c65c: 'cbe0c65cbcfeddb17f8c2c1460fd3f5fd5a35b6c',
  '70d69a75': '70d69a752403bdc89ecab5b9dd6a860381e0bc49',
  '19817d46': '19817d46ec5a88ad2af955a26078b0315e3d254e',
  c1d39984: 'c1d39984637ae29e804c8be13e79d085a2d001b7',
  '61daf2e3': '61daf2e38ca4d6c137f7fe05b353acc59331683d',
  '79c9d585': '79c9d585d068112995444b543e52af6fdd08869a',
  '73dafd8b': '73dafd8b7f8d634149585e60a2a2d048d456743d',
  '68e307d7': '68e307d7b56a349da6a1127cb9fd4996952b6678',
  '042f7032': '042f7032b1c52d972e73d6630d95c7f667186ef7',
} as const;

export type Release = keyof typeof releases;

/** The release from which a cluster upgrades to this build one node at a time. */
export const lastRelease = '042f7032' satisfies Release;
export const lastReleaseVersion = '0.11.0';

/** Returns whether a test of a release must be skipped, as in a shallow clone. See `lacks`. */
export function lacksRelease(release: Release): boolean {
  return lacks('git-history', () => findHistoryProblem(release));
}

function findHistoryProblem(release: Release): string | undefined {
  const command = ['git', 'cat-file', '-e', `${releases[release]}^{commit}`];
  return findFailure(command, 'run "git fetch --unshallow"', repositoryFolder());
}

/**
 * Builds a release from this repository's history, once, and returns its folder. It has the
 * packages of its own lock file, except for those that its bundler takes from this checkout.
 * Only the last release has its client, which the benchmark compares.
 */
export async function buildRelease(release: Release): Promise<string> {
  const repository = repositoryFolder();
  const cache = join(repository, 'node_modules', '.cache', 'fencepost-releases');
  const folder = join(cache, release);
  if (!existsSync(folder)) {
    const problem = findHistoryProblem(release);
    if (problem !== undefined) throw new Error(problem);
    await mkdir(cache, { recursive: true });
    // An interrupted build must not look complete.
    const draft = await mkdtemp(join(cache, 'draft-'));
    try {
      await compile(release, draft);
      await run('npm', ['ci', '--omit=dev', '--ignore-scripts', '--prefer-offline'], {
        cwd: draft,
      });
      await rename(draft, folder);
    } catch (failure) {
      // Another process may have finished the same build first.
      if (!existsSync(folder)) throw failure;
    } finally {
      await rm(draft, { recursive: true, force: true });
    }
  }
  return folder;
}

const run = promisify(execFile);
const tsc = (): string => join(repositoryFolder(), 'node_modules', '.bin', 'tsc');

/** 0.8.0 has the second path, and earlier releases have no bundle. */
const bundlers = ['bin/tools/build.js', 'bin/build.js'];

async function compile(release: Release, folder: string): Promise<void> {
  const repository = repositoryFolder();
  const archive = join(folder, 'source.tar');
  const paths = ['bin', 'src', 'LICENSE', 'package*.json', 'tsconfig*.json'];
  await run('git', ['archive', '-o', archive, releases[release], ...paths], { cwd: repository });
  await run('tar', ['-xf', archive], { cwd: folder });
  await rm(archive);
  const bundler = bundlers.find((path) => existsSync(join(folder, path)));
  if (bundler !== undefined) return await bundle(folder, bundler, release === lastRelease);
  // The types of today's packages may differ from those that the release was checked with.
  const flags = ['-p', 'tsconfig.build.json', '--noCheck', '--declaration', 'false'];
  await run(tsc(), flags, { cwd: folder });
}

/** Builds elsewhere, because 0.8.0 takes every source below `node_modules` for a package. */
async function bundle(folder: string, bundler: string, hasClient: boolean): Promise<void> {
  const outside = await mkdtemp(join(tmpdir(), 'fencepost-release-'));
  try {
    await cp(folder, outside, { recursive: true });
    await symlink(join(repositoryFolder(), 'node_modules'), join(outside, 'node_modules'));
    await run(process.execPath, [bundler], { cwd: outside });
    if (hasClient) {
      const flags = ['-p', 'tsconfig.library.json', '--noCheck', '--declaration', 'false'];
      await run(tsc(), flags, { cwd: outside });
      await writeFile(join(outside, 'dist/library/package.json'), '{ "type": "commonjs" }');
    }
    await cp(join(outside, 'dist'), join(folder, 'dist'), { recursive: true });
  } finally {
    await rm(outside, { recursive: true, force: true });
  }
}
