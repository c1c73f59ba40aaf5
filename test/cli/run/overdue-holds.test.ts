import { expect, onTestFinished, test, vi } from 'vitest';
import { ownerWithMinimumHold } from '../../../src/base/minimum-hold.ts';
import { writeRecord } from '../../../src/cli/run/hold-record.ts';
import { releaseOverdue } from '../../../src/cli/run/overdue-holds.ts';
import type { FencepostClient } from '../../../src/client/client.ts';
import type { LockInfo } from '../../../src/client/lock-info.ts';
import { shownReply } from '../../harness/small-client.ts';
import { openSingle } from '../../harness/small-cluster.ts';

const holdMs = 240_000;
const name = 'job';

/** Returns a lock with one holder for each job. Only the wall clocks advance, as in an outage. */
async function hold(jobs: Readonly<Record<string, 'started' | 'ended' | 'unrecorded'>>) {
  vi.useFakeTimers({ toFake: ['Date'] });
  onTestFinished(() => void vi.useRealTimers());
  const connection = openSingle();
  const call = async (...args: unknown[]) => shownReply(connection.ask(...args.map(String)));
  const client = { call } as unknown as FencepostClient;
  const holders = Object.keys(jobs).map((job) => ({ owner: ownerWithMinimumHold(job, holdMs) }));
  for (const [job, state] of Object.entries(jobs)) {
    const owner = ownerWithMinimumHold(job, holdMs);
    await call('KLOCK', name, owner, holdMs, 'SHARED');
    if (state === 'unrecorded') continue;
    await writeRecord(client, { name, owner }, { leftMs: holdMs, hasJobEnded: false });
    if (state === 'started') continue;
    await writeRecord(client, { name, owner }, { leftMs: holdMs, hasJobEnded: true });
  }
  return {
    advance({ serverMs, ownMs }: { serverMs: number; ownMs: number }): void {
      connection.node.wallMs += serverMs;
      vi.setSystemTime(Date.now() + ownMs);
    },
    release: () => releaseOverdue(client, { name, holders } as unknown as LockInfo),
    async holdingJobs(): Promise<readonly string[]> {
      const lock = JSON.stringify(await call('KGET', name));
      return Object.keys(jobs).filter((job) => lock.includes(ownerWithMinimumHold(job, holdMs)));
    },
  };
}

test.each([
  ['ended', holdMs, holdMs, true],
  ['started', 10 * holdMs, 10 * holdMs, false],
  ['unrecorded', 10 * holdMs, 10 * holdMs, false],
  ['ended', holdMs - 1, holdMs, false],
  ['ended', holdMs, holdMs - 1, false],
] as const)(
  "the hold of a job that is %s, after %i ms by the server's clock and %i by ours, is released: %s",
  async (state, serverMs, ownMs, isReleased) => {
    const lock = await hold({ nightly: state });
    lock.advance({ serverMs, ownMs });
    expect(await lock.release()).toBe(isReleased);
    expect(await lock.holdingJobs()).toEqual(isReleased ? [] : ['nightly']);
  },
);

test('the release of an overdue hold spares the other holders of its lock', async () => {
  const lock = await hold({ first: 'started', second: 'ended', third: 'unrecorded' });
  lock.advance({ serverMs: holdMs, ownMs: holdMs });
  expect(await lock.release()).toBe(true);
  expect(await lock.holdingJobs()).toEqual(['first', 'third']);
});
