import fs from 'node:fs';
import path from 'node:path';
import { describe, expect, test } from 'vitest';
import { repositoryFolder } from '../harness/product.ts';
import { buildRelease } from '../harness/release-build.ts';
import { runFencepost } from '../harness/run-command.ts';
import {
  backUp,
  changeAndRestart,
  expectContents,
  expectNoDamage,
  expectRestore,
  open,
  unpack,
} from './release-checks.ts';
import {
  type Archive,
  archiveOf,
  backupName,
  readLeaps,
  samples,
  writeSample,
} from './release-samples.ts';
import { readArchive, writeArchive } from './stored-site.ts';
import { temporaryFolder } from './temporary-folder.ts';

if (process.env.DATA_FOLDER_WRITE === '1') {
  const missing = samples.filter((sample) => !fs.existsSync(archiveOf(sample)));
  test.for(missing)('$release writes %j', { timeout: 300_000 }, async (sample) => {
    const { site, contents } = await writeSample(sample);
    const leaps = sample.hasLeap ? await readLeaps(site, await buildRelease(sample.release)) : [];
    writeArchive(archiveOf(sample), { contents, files: site.readFiles(), leaps } satisfies Archive);
  });
}

// test/system/upgrades/release-data.nightly.test.ts opens the folders of clusters.
describe.for(samples.filter(({ nodeCount }) => nodeCount === 1))(
  'the folder of $release after $signal',
  (sample) => {
    test('opens whole, and survives changes, a checkpoint and a restart', async () => {
      const stored = await unpack(sample);
      await open(stored);
      await changeAndRestart(stored);
    });

    if (sample.signal === 'SIGTERM') return;

    test('can be checked, restored and backed up', async () => {
      const { site, contents } = await unpack(sample);
      await expectNoDamage(site);
      await expectRestore(site.group.place(1).folder, contents);
      await site.startAll();
      await expectRestore(await backUp(site), contents);
    });
  },
);

const withBackup = samples.filter(
  (each) => each.release !== 'ca9a0cd4' && each.signal === 'SIGTERM',
);

test.for(withBackup)('a backup of $release from $nodeCount node(s) is restored', async (sample) => {
  const { site, contents } = await unpack(sample);
  await expectRestore(path.join(site.group.folder, backupName), contents);
});

test.for(samples.filter(({ hasLeap }) => hasLeap))(
  'the identity files of $release from $nodeCount node(s) keep their token and time',
  async (sample) => {
    const { site } = await unpack(sample);
    const leaps = await readLeaps(site, repositoryFolder());
    expect(leaps).toEqual(readArchive<Archive>(archiveOf(sample)).leaps);
    for (const { lostToken, writtenAtMs } of leaps) {
      // The file stores the remainder in a field of its own.
      expect(lostToken % 2 ** 40).toBeGreaterThan(0);
      expect(writtenAtMs).toBeGreaterThan(0);
    }
  },
);

test('the comparison notices a changed key', async () => {
  const sample = samples.find(({ release }) => release === '16c10793');
  if (sample === undefined) throw new Error('there is no sample');
  const stored = await unpack(sample);
  await stored.site.startAll();
  await stored.site.run([['PERSIST', '{a}early:lock']]);
  await expect(expectContents(stored)).rejects.toThrow();
});

test('--join yes without --peers is refused instead of starting a single node', async () => {
  const data = temporaryFolder();
  const { code, stderr } = await runFencepost(['serve', '--port', '0', '--data', data], {
    env: { FENCEPOST_JOIN: 'yes' },
  });
  expect(stderr).toContain('--join yes requires --node-id and --peers');
  expect(code).toBe(64);
});
