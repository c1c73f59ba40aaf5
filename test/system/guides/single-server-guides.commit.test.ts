import { expect, onTestFinished, test } from 'vitest';
import { fencepostVersion } from '../../../src/telemetry/version.ts';
import { blocksOf } from '../../harness/manual.ts';
import { repositoryFolder } from '../../harness/product.ts';
import {
  buildRelease,
  lacksRelease,
  lastRelease,
  lastReleaseVersion,
} from '../../harness/release-build.ts';
import { Site } from '../../harness/site.ts';
import { changeAndRestart, open, unpack } from '../../store/release-checks.ts';

/* The guides' steps for a single server. production.nightly.test.ts has those for a cluster. */

const slow = { timeout: 600_000 };
const nightly = { ...slow, tags: 'nightly' };
const cannotRun = process.platform !== 'linux' || lacksRelease(lastRelease);

test.skipIf(cannotRun)('the last release opens a folder of this version', nightly, async () => {
  const sample = {
    release: lastRelease,
    nodeCount: 1,
    partitionCount: 4,
    signal: 'SIGTERM',
  } as const;
  const stored = await unpack(sample);
  await open(stored);
  const changed = await changeAndRestart(stored);
  await changed.site.endAll('SIGTERM');
  changed.site.useBuild(await buildRelease(lastRelease));
  await open(changed);
});

test.skipIf(cannotRun)(
  'a single server is restored, downgraded and upgraded',
  nightly,
  async () => {
    const site = await Site.create();
    onTestFinished(() => site.remove());
    await site.paste('scp fencepost-*gz 10.0.0.1:');
    const paste = (heading: string, page: string) => site.on(1, blocksOf(heading, page).join(''));
    const run = (command: string) => site.on(1, `FENCEPOST_HOST=10.0.0.1 fencepost ${command}`);
    const expectVersion = (version: string) =>
      expect.poll(() => run('call INFO')).toContain(`fencepost_version:${version}`);
    await site.on(1, 'echo FENCEPOST_HOST=10.0.0.1 > /etc/fencepost.env');
    await paste('As a systemd service', 'deploy');
    await expectVersion(fencepostVersion);
    await run('call KLOCK kept me 3600000');
    await run('backup locks.backup');
    await run('call DEL kept');
    await paste('Restore a single server', 'backup');
    await expect.poll(() => run('call GET kept')).toContain('me');
    await expect(run('call KLOCK lost me 3600000')).rejects.toThrow('cluster end-recovery');

    await run("call ACL SETUSER app on '>new' '~*' +@lock");
    const state = () => Promise.all(['call ACL LIST', 'call KEXTEND kept me 3600000'].map(run));
    const before = await state();
    const upgrade = blocksOf('Without the installer', 'upgrade').join('');
    for (const [build, version] of [
      [await buildRelease(lastRelease), lastReleaseVersion],
      [repositoryFolder(), fencepostVersion],
    ] as const) {
      site.writeArchive(build, version);
      await site.paste('scp fencepost-*gz 10.0.0.1:');
      await site.on(1, upgrade.replaceAll(fencepostVersion, version));
      await expectVersion(version);
      expect(await state()).toEqual(before);
    }
  },
);
