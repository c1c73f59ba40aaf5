import { expect, test } from 'vitest';
import { askOnce } from '../../harness/connection.ts';
import { buildRelease, lacksRelease, lastRelease } from '../../harness/release-build.ts';
import { runMain } from '../../harness/run-main.ts';
import { startServer } from '../../harness/server-process.ts';
import { temporaryFolder } from '../../store/temporary-folder.ts';

const options = { timeout: 600_000, skip: lacksRelease(lastRelease) };

test.for([
  ['the last release', 'this build'],
  ['this build', 'the last release'],
] as const)('a period that %s has begun continues in %s', options, async ([first, second]) => {
  const builds = {
    'this build': {},
    'the last release': { build: await buildRelease(lastRelease) },
  };
  const dataFolder = temporaryFolder();
  expect(await runMain(['repair', '--start-over', '--data', dataFolder])).toMatchObject({
    code: 0,
  });

  /** Starts a server on the folder, sends the commands, and stops it. */
  async function visit(name: keyof typeof builds, ...lines: string[]): Promise<unknown[]> {
    const server = await startServer({ dataFolder, ...builds[name] });
    try {
      const replies = [];
      for (const line of lines) replies.push(await askOnce(server, line.split(' '), 30_000));
      return replies;
    } finally {
      await server.stop();
    }
  }

  const lock = 'KLOCK job owner 600000';
  // After this wait, a period that began again would have more time left.
  const [, refusal, count] = await visit(first, 'BLPOP nothing 3', lock, 'INCR hits');
  const [later, ...rest] = await visit(second, lock, 'INCR hits', 'FENCEPOST END-RECOVERY');
  expect([count, ...rest]).toEqual([1, 2, 1]);
  expect(leftSecondsOf(later)).toBeLessThanOrEqual(leftSecondsOf(refusal));
  expect(await visit(first, lock)).toEqual([expect.any(Number)]);
});

function leftSecondsOf(refusal: unknown): number {
  return Number(/held for (\d+) s/.exec(`${refusal}`)?.[1]);
}
