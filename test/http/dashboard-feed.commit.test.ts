import { EventEmitter, once } from 'node:events';
import { expect, onTestFinished, test, vi } from 'vitest';

const { Feed } = await import(new URL('../../dashboard/feed.js', import.meta.url).href);

test.each([
  { tookMs: 10, pauseMs: 2_000 },
  { tookMs: 1_000, pauseMs: 5_000 },
  { tookMs: 100_000, pauseMs: 30_000 },
])('the dashboard pauses for $pauseMs ms after a response of $tookMs ms', async (row) => {
  vi.useFakeTimers();
  vi.stubGlobal('document', { hidden: false });
  const load = vi.fn(async () => void vi.advanceTimersByTime(row.tookMs));
  const changes = new EventEmitter();
  const finished = once(changes, 'change');
  const feed = new Feed(load, () => changes.emit('change'));
  onTestFinished(() => {
    feed.stop();
    vi.useRealTimers().unstubAllGlobals();
  });
  void feed.start();
  await finished;
  await vi.advanceTimersByTimeAsync(row.pauseMs - 1);
  expect(load).toHaveBeenCalledTimes(1);
  await vi.advanceTimersByTimeAsync(1);
  expect(load).toHaveBeenCalledTimes(2);
});
