import { expect, onTestFinished, test } from 'vitest';
import { elapse } from '../../harness/elapse.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { repositoryFolder } from '../../harness/product.ts';
import { buildRelease, lacksRelease, lastRelease } from '../../harness/release-build.ts';

test.skipIf(lacksRelease(lastRelease))(
  'a late release ends no newer lease under a leader or through a node of the last release',
  { timeout: 300_000 },
  async () => {
    const group = await NodeGroup.start({
      build: await buildRelease(lastRelease),
      partitionCount: 1,
    });
    onTestFinished(() => group.stop());
    group.useBuild(repositoryFolder());
    await group.end(3, 'SIGTERM');
    await group.start(3);
    // Only node 3 runs this build.
    for (const [leaderId, delayedId] of [
      [1, 3],
      [3, 1],
    ] as const) {
      await group.runClusterCommand(2, 'transfer', 'all', String(leaderId));
      await expect.poll(async () => (await group.leaders()).at(-1)).toBe(leaderId);
      const [overtaken, alone] = [`overtaken:${leaderId}`, `alone:${leaderId}`];
      const delayed = await group.connect(delayedId);
      onTestFinished(() => delayed.close());
      for (const key of [overtaken, alone]) await delayed.send('KLOCK', key, 'worker', '600000');

      group.server(delayedId).signal('SIGSTOP');
      const released = delayed.sendAll([overtaken, alone].map((key) => ['KUNLOCK', key, 'worker']));
      await elapse(1_100);
      expect(await group.ask(2, 'KLOCK', overtaken, 'worker', '600000')).toBeGreaterThan(0);
      group.server(delayedId).signal('SIGCONT');

      expect((await released).map(String)).toEqual([expect.stringMatching(/LATE /), '1']);
      expect(await group.ask(2, 'MGET', overtaken, alone)).toEqual(['worker', null]);
    }
  },
);
