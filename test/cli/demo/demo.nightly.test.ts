import { expect, test } from 'vitest';
import { runFencepost } from '../../harness/run-command.ts';

test('demo shows that the write of the paused worker is rejected', async () => {
  const { code, stdout, stderr } = await runFencepost(['demo']);
  expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
  expect(stdout).toMatch(/worker 2 +writes its report with token \d+: accepted/);
  expect(stdout).toMatch(/worker 1 +writes its report with token \d+: rejected/);
  expect(stdout).toMatch(/ignores tokens now has the report of worker 1\./);
  expect(stdout).toMatch(/checks them has the report of worker 2\./);
});
