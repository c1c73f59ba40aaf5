import { expect, onTestFinished, test } from 'vitest';
import { NodeGroup } from '../../harness/node-group.ts';
import { repositoryFolder } from '../../harness/product.ts';
import { buildRelease, lacksRelease, lastRelease } from '../../harness/release-build.ts';

test.skipIf(lacksRelease(lastRelease))(
  'a cluster with nodes of the last release guesses no end of a lease',
  { timeout: 300_000 },
  async () => {
    const build = await buildRelease(lastRelease);
    const flagsOf = (port: number) => ['--http-port', String(port)];
    const group = await NodeGroup.start({ build, flagsOf, partitionCount: 1 });
    onTestFinished(() => group.stop());
    group.useBuild(repositoryFolder());
    await group.end(3, 'SIGTERM');
    await group.start(3);
    const lead = async (id: number) => {
      await group.runClusterCommand(1, 'transfer', 'all', String(id));
      await expect.poll(async () => (await group.leaders()).at(-1)).toBe(id);
    };
    const [holder, rival] = await Promise.all([group.connect(3), group.connect(3)]);
    onTestFinished(() => {
      for (const each of [holder, rival]) each.close();
    });
    await rival.send('CLIENT', 'SETNAME', 'billing');
    const endsAfter = async (key: string) => {
      for (const release of [
        ['DEL', key],
        ['KUNLOCK', key, 'me'],
      ]) {
        await holder.send('KLOCK', key, 'me', '600000');
        expect(await rival.send(...release)).toBe(1);
      }
      await holder.send('KLOCK', key, 'me', '600000');
      const response = await fetch(
        `http://127.0.0.1:${group.sparePortOf(3)}/v1/locks/${key}/state`,
      );
      const { leases, isOneMoment } = Object(await response.json());
      return [isOneMoment, ...leases.map(({ end }: { end: string }) => end)];
    };
    await lead(1);
    expect(await endsAfter('a')).toEqual([false, 'held', 'unknown', 'unknown']);
    await lead(3);
    expect(await endsAfter('b')).toEqual([true, 'held', 'released', 'deleted']);
    // The last release has applied the effect that marks a release with the owner.
    await lead(1);
    const events = [await group.ask(1, 'KHISTORY', 'b')].flat();
    expect(events.map((event) => [event].flat().includes('billing'))).toEqual([
      false,
      true,
      false,
      true,
      false,
    ]);
  },
);
