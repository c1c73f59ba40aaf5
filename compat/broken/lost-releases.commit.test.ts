import { expect, test } from 'vitest';
import { ReleaseCheck } from '../suites/lost-releases.ts';

const usual = { error: '', tokenAfter: 5, validUntilMs: Number.POSITIVE_INFINITY };

test.each([
  { ...usual, story: 'a successful release whose lease stays', lostCount: 1 },
  { ...usual, story: 'a dropped release', error: 'LATE the command was delayed', lostCount: 1 },
  { ...usual, story: 'a timeout', error: 'Command timed out', lostCount: 0 },
  { ...usual, story: 'a lock that has a new holder', tokenAfter: 6, lostCount: 0 },
  { ...usual, story: 'a lease that may have expired before', validUntilMs: 0, lostCount: 0 },
])(
  'the check of releases judges $story',
  async ({ error, tokenAfter, validUntilMs, lostCount }) => {
    let token = 5;
    const check = new ReleaseCheck({ findLease: async () => token });
    const release = async (): Promise<boolean> => {
      token = tokenAfter;
      if (error !== '') throw new Error(error);
      return true;
    };
    await Promise.allSettled([check.release({ extend: async () => true, release }, validUntilMs)]);
    expect(check.lost).toHaveLength(lostCount);
  },
);
