import { expect, test } from 'vitest';
import { type TooSlow, untilInTime } from '../../harness/in-time.ts';
import { repositoryFolder } from '../../harness/product.ts';
import { buildRelease, lacksRelease } from '../../harness/release-build.ts';
import { expectContents, type Stored, unpack } from '../../store/release-checks.ts';
import { day, type Sample, samples } from '../../store/release-samples.ts';
import { settleMsMax } from '../../store/stored-site.ts';

const options = { timeout: 300_000, skip: lacksRelease('ca9a0cd4') };

const clusters = samples.filter(
  ({ release, nodeCount, signal }) =>
    ['ca9a0cd4', '16c10793'].includes(release) && nodeCount === 3 && signal === 'SIGKILL',
);

test.for(clusters)(
  'a full stop keeps the uncommitted tail of $release',
  options,
  async (sample) => {
    const stored = await startWith(sample);
    const { site } = stored;
    await untilInTime(() => appendWithoutMajority(stored, sample));
    await site.endAll('SIGKILL');

    site.useBuild(repositoryFolder());
    // Node 1 has the longer log, so it becomes the leader and commits the tail.
    await Promise.all([site.start(1), site.start(2)]);
    await site.group.leaders(settleMsMax);
    await site.start(3);
    await expectContents(stored);
    const [, owner] = await site.run([
      ['SELECT', '7'],
      ['GET', 'tail'],
    ]);
    expect(owner).toBe('owner');
    for (const id of site.ids)
      expect(site.group.server(id).output).not.toMatch(/not usable|damaged/);
  },
);

/** Leaves nodes 2 and 3 frozen, and a lease in the log of node 1 that only node 1 has. */
async function appendWithoutMajority(
  { site }: Stored,
  { partitionCount }: Sample,
): Promise<TooSlow | undefined> {
  await site.lead(
    1,
    Array.from({ length: partitionCount + 1 }, (_, id) => id),
  );
  const connection = await site.group.connect(1);
  // The samples don't use this database.
  await connection.send('SELECT', '7');
  for (const id of [2, 3]) site.group.server(id).signal('SIGSTOP');
  const reply = String(await connection.send('KLOCK', 'tail', 'owner', day));
  connection.close();
  expect(reply, 'the reply without a majority').toMatch(/UNCERTAIN|CLUSTERDOWN/);
  if (reply.includes('UNCERTAIN')) return undefined;
  for (const id of [2, 3]) site.group.server(id).signal('SIGCONT');
  return { tooSlow: `node 1 stepped down before the write: ${reply}` };
}

async function startWith(sample: Sample): Promise<Stored> {
  const stored = await unpack(sample);
  stored.site.useBuild(await buildRelease(sample.release));
  await stored.site.startAll();
  return stored;
}
