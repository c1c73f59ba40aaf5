import { expect, onTestFinished, test, vi } from 'vitest';

const { Feed } = await import(new URL('../../dashboard/feed.js', import.meta.url).href);

/** Starts a feed whose responses take these times, and returns when it has sent its requests. */
async function run(...responsesMs: readonly number[]) {
  vi.useFakeTimers({ now: 0 });
  vi.stubGlobal('document', { hidden: false });
  const startsMs: number[] = [];
  const load = () => {
    const tookMs = responsesMs[startsMs.push(Date.now()) - 1];
    return new Promise((resolve) => tookMs && setTimeout(resolve, tookMs, 'data'));
  };
  const feed = new Feed(load, () => {});
  onTestFinished(() => {
    feed.stop();
    vi.useRealTimers().unstubAllGlobals();
  });
  void feed.start();
  await vi.runAllTimersAsync();
  return { feed, startsMs };
}

test.each([
  { responsesMs: [10, 10], startsMs: [0, 2_000, 4_000] },
  { responsesMs: [10, 7_000, 10], startsMs: [0, 2_000, 9_010, 11_010] },
  { responsesMs: [1_000, 1_000], startsMs: [0, 2_000, 4_000] },
  { responsesMs: [100_000, 100_000], startsMs: [0, 100_000, 202_000] },
])('after responses of $responsesMs ms, the dashboard asks at $startsMs', async (row) => {
  expect((await run(...row.responsesMs)).startsMs).toEqual(row.startsMs);
});

test('data is old five seconds after its request, even while another is pending', async () => {
  const { feed } = await run(1_000);
  vi.setSystemTime(5_000);
  expect(feed.isOld).toBe(false);
  vi.setSystemTime(5_001);
  expect(feed.isOld).toBe(true);
});

test('a request that hangs is replaced once another feed has reconnected', async () => {
  const { startsMs } = await run(10);
  await vi.advanceTimersByTimeAsync(10_000);
  const load = vi
    .fn()
    .mockRejectedValueOnce(new TypeError('no connection'))
    .mockResolvedValue('up');
  const other = new Feed(load, () => {});
  onTestFinished(() => other.stop());
  void other.start();
  await vi.advanceTimersByTimeAsync(10_000);
  expect(startsMs).toEqual([0, 2_000, 14_000]);
});
