import { test } from 'vitest';
import {
  backUp,
  changeAndRestart,
  expectNoDamage,
  expectRestore,
  open,
  replaceNode,
} from '../../store/release-checks.ts';
import { type Sample, writeSample } from '../../store/release-samples.ts';

/* Runs the releases themselves. ca9a0cd4 needs a package from the registry. */

const lockCount = Number(process.env.LOCK_COUNT ?? 30_000);

const samples: readonly Sample[] = [
  { release: 'ca9a0cd4', nodeCount: 1, partitionCount: 1, signal: 'SIGTERM' },
  { release: 'ca9a0cd4', nodeCount: 3, partitionCount: 1, signal: 'SIGKILL' },
  { release: '16c10793', nodeCount: 1, partitionCount: 4, signal: 'SIGKILL' },
];

test.for(samples)(
  `$nodeCount node(s) of $release keep ${lockCount} locks`,
  { timeout: 900_000 },
  async (sample) => {
    const stored = await writeSample(sample, lockCount);
    await expectNoDamage(stored.site);
    await open(stored);
    if (sample.nodeCount > 1) await replaceNode(sample, stored);
    const { site, contents } = await changeAndRestart(stored);
    await expectRestore(await backUp(site), contents);
  },
);
