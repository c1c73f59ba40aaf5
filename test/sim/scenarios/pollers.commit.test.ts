import { expect, test } from 'vitest';
import { testedInvariants } from '../checkers/violation.ts';
import { runPollers, runRarePoller } from './pollers.ts';

test.each([1, 2])('a queue and pollers take turns (seed %i)', (seed) =>
  expect(runPollers(seed)).resolves.toBeUndefined(),
);

test('the report of a starving poller passes its check', async () => {
  testedInvariants.clear();
  await runRarePoller(1);
  expect(testedInvariants).toContain('a starving poller has asked for its lock');
});
