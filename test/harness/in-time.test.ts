import { expect, test, vi } from 'vitest';
import { untilInTime } from './in-time.ts';

test('a slow attempt is repeated until one is in time', async () => {
  const attempt = vi.fn(async (number: number) => (number < 3 ? { tooSlow: 'late' } : undefined));
  await untilInTime(attempt);
  expect(attempt.mock.calls).toEqual([[1], [2], [3]]);
});

test('the test fails if no attempt is in time', async () => {
  await expect(untilInTime(async () => ({ tooSlow: 'late' }))).rejects.toThrow('too slow: late');
});

test('a failed assertion is not repeated', async () => {
  const attempt = vi.fn(() => Promise.reject(new Error('wrong reply')));
  await expect(untilInTime(attempt)).rejects.toThrow('wrong reply');
  expect(attempt).toHaveBeenCalledOnce();
});
