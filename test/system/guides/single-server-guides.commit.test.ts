import { expect, onTestFinished, test } from 'vitest';
import { blocksOf } from '../../harness/manual.ts';
import { buildRelease, lacksRelease } from '../../harness/release-build.ts';
import { Site } from '../../harness/site.ts';
import { changeAndRestart, open, unpack } from '../../store/release-checks.ts';

/* The guides' steps for a single server. production.nightly.test.ts has those for a cluster. */

/** 0.9.0, to which the guide downgrades. */
const release = '73dafd8b';
const slow = { timeout: 600_000 };
const nightly = { ...slow, tags: 'nightly' };
const cannotRun = process.platform !== 'linux' || lacksRelease(release);

test.skipIf(cannotRun)('0.9.0 opens a folder of this version', nightly, async () => {
  const sample = {
    release,
    nodeCount: 1,
    partitionCount: 4,
    signal: 'SIGTERM',
  } as const;
  const stored = await unpack(sample);
  await open(stored);
  const changed = await changeAndRestart(stored);
  await changed.site.endAll('SIGTERM');
  changed.site.useBuild(await buildRelease(release));
  await open(changed);
});

test.skipIf(cannotRun)(
  'a single server is restored, downgraded and upgraded',
  nightly,
  async () => {
    const site = await Site.create();
    onTestFinished(() => site.remove());
    site.writeArchive(await buildRelease(release), '0.9.0');
    await site.paste('scp fencepost-*gz 10.0.0.1:');
    const paste = (heading: string, page: string) =>
      site.on(1, blocksOf(heading, page).join('').replace('--wait 30s', '--wait 1s'));
    const run = (command: string) => site.on(1, `FENCEPOST_HOST=10.0.0.1 fencepost ${command}`);
    const expectVersion = (version: string) =>
      expect.poll(() => run('call INFO')).toContain(`fencepost_version:${version}`);
    await site.on(1, 'echo FENCEPOST_HOST=10.0.0.1 > /etc/fencepost.env');
    await paste('As a systemd service', 'deploy');
    await expectVersion('0.10.0');
    await run('call KLOCK kept me 3600000');
    await run('backup locks.backup');
    await run('call DEL kept');
    await paste('Restore a single server', 'backup');
    await expect.poll(() => run('call GET kept')).toContain('me');

    await run("call ACL SETUSER app on '>new' '~*' +@lock");
    const state = () => Promise.all(['call ACL LIST', 'call KEXTEND kept me 3600000'].map(run));
    const before = await state();
    const upgrade = blocksOf('Without the installer', 'upgrade').join('');
    await site.on(1, upgrade.replaceAll('0.10.0', '0.9.0'));
    await expectVersion('0.9.0');
    expect(await state()).toEqual(before);
    await site.on(1, upgrade);
    await expectVersion('0.10.0');
    expect(await state()).toEqual(before);
  },
);
