import { expect, onTestFinished, test, vi } from 'vitest';
import { repeatEvery } from '../../src/server/shared-timer.ts';

test('callbacks with one interval share a timer, which ends with the last of them', () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const calls: string[] = [];
  const stopFirst = repeatEvery(70, () => calls.push('first'));
  vi.advanceTimersByTime(30);
  const stopSecond = repeatEvery(70, () => calls.push('second'));
  expect(vi.getTimerCount()).toBe(1);
  vi.advanceTimersByTime(40);
  stopFirst();
  stopFirst();
  vi.advanceTimersByTime(70);
  stopSecond();
  expect(calls).toEqual(['first', 'second', 'second']);
  expect(vi.getTimerCount()).toBe(0);
});
