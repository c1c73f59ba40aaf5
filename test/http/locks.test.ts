import { expect, onTestFinished, test, vi } from 'vitest';
import { ReplyError } from '../../src/client/errors.ts';
import { acquireLock } from '../../src/http/locks.ts';

test.each([
  [50_000, 'KLOCK k a 1000 WAIT 10000'],
  [60_000, 'KLOCK k a 1000'],
])('if a leader of 0.11.0 takes over after %i ms, PUT sends %s', async (waitedMs, expected) => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const sent: string[] = [];
  const call = async (...words: readonly unknown[]) => {
    sent.push(words.join(' '));
    if (!words.includes('WITHREPEAT')) return null;
    vi.advanceTimersByTime(waitedMs);
    throw new ReplyError('ERR syntax error');
  };
  await acquireLock(call, { name: 'k', owner: 'a' }, { words: [1_000], waitMs: 60_000 });
  expect(sent.at(-1)).toBe(expected);
});
