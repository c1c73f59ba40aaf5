import { expect, test } from 'vitest';
import { formatDuration } from '../../src/base/duration-text.ts';
import { blockedTextOf } from '../../src/inspection/lock-sentences.ts';

const facts = { waiters: 1, refusals: 0, blockedMs: null, refusedClients: [], findings: [] };

test.each([
  ['n'.repeat(448), 5_000, 'No client has been refused in the last 5s. Earlier refusals are'],
  ['n'.repeat(448), 0, 'It is unknown whether clients have been refused.'],
  ['é'.repeat(225), 0, "The server doesn't track the refusals of a lock with such a long name."],
])('the text claims no refusals for a time that is unknown: %#', (name, refusalsKnownMs, text) => {
  const lock = { ...facts, name, refusalsKnownMs };
  expect(blockedTextOf(lock, formatDuration)).toContain(`1 client waits in the queue. ${text}`);
});
