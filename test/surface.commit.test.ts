import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { changeBuild } from './harness/built-code.ts';
import { repositoryFolder } from './harness/product.ts';
import { readCommandLineSurface } from './surface/command-line-surface.ts';
import { readPackageSurface } from './surface/package-surface.ts';
import { readServerSurface } from './surface/server-surface.ts';

/*
 * Programs that were written for a release must keep working, so no name that a release has offered
 * may disappear. New names don't fail this test. Before a release, add those of its built checkout:
 *
 *     SURFACE_RECORD=. npx vitest run test/surface.commit.test.ts
 */

const root = repositoryFolder();
const listPath = join(root, 'test/surface/released.txt');

test('the build has every export, command, flag, setting and route of all releases', async () => {
  const recorded = process.env.SURFACE_RECORD;
  if (recorded !== undefined) {
    const all = new Set([...readReleased(), ...(await readSurface(resolve(recorded)))]);
    writeFileSync(listPath, `${[...all].sort().join('\n')}\n`);
  }
  expect(await findMissing(root)).toEqual([]);
});

test('negative control: names that were removed from a copy of the build are found', {
  tags: 'nightly',
}, async () => {
  const copy = mkdtempSync(join(tmpdir(), 'fencepost-surface-'));
  onTestFinished(() => rmSync(copy, { recursive: true, force: true }));
  for (const name of ['package.json', 'bin', 'dashboard', 'dist']) {
    cpSync(join(root, name), join(copy, name), { recursive: true });
  }
  symlinkSync(join(root, 'node_modules'), join(copy, 'node_modules'), 'junction');
  const removals = [
    ['dist/library/deprecated.js', 'exports.Lease =', 'value fencepost Lease'],
    [
      'dist/library/client/client.d.ts',
      'noExpiry?',
      'type fencepost/client FencepostClient.list.noExpiry',
    ],
    ['src/cli/main.ts', '--restored', 'flag fencepost repair --restored'],
    ['src/commands/keys/strings.ts', '"getdel"', 'command getdel'],
    ['src/telemetry/info.ts', 'uptime_in_days', 'info uptime_in_days'],
    ['src/script/libraries/globals.ts', '"struct"', 'lua struct'],
    ['src/http/kahuna.ts', '"try-unlock"', 'route POST /v1/locks/try-unlock'],
    ['src/telemetry/metrics.ts', 'locks_held', 'metric fencepost_locks_held'],
  ] as const;
  for (const [file, text] of removals) {
    const rename = (code: string): string => {
      expect(code).toContain(text);
      // Inserts a letter before the last letter of the name.
      return code.replaceAll(text, text.replace(/[a-z]\W*$/, 'x$&'));
    };
    if (file.startsWith('src/')) changeBuild({ checkout: copy, source: file }, rename);
    else writeFileSync(join(copy, file), rename(readFileSync(join(copy, file), 'utf8')));
  }
  expect(await findMissing(copy)).toEqual(expect.arrayContaining(removals.map((each) => each[2])));
});

async function findMissing(checkout: string): Promise<string[]> {
  const present = new Set(await readSurface(checkout));
  return readReleased().filter((item) => !present.has(item));
}

function readReleased(): string[] {
  return readFileSync(listPath, 'utf8').split(/\r?\n/).filter(Boolean);
}

async function readSurface(checkout: string): Promise<string[]> {
  const commandLine = await readCommandLineSurface(checkout);
  const hasHttp = commandLine.includes('flag fencepost serve --http-port');
  const server = await readServerSurface(checkout, hasHttp);
  return [...commandLine, ...server, ...(await readPackageSurface(checkout))];
}
