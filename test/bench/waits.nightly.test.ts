import { expect, test } from 'vitest';
import { parseOptions } from './options.ts';
import { measureWaits } from './waits.ts';

const ignore = (): void => {};

test('--waits measures the idle cost and a failover for each number of waits', async () => {
  const options = parseOptions(['--waits', '--quick']);
  expect(options.parts).toBe('waits');
  const [, ...rows] = await measureWaits(options, ignore);
  expect(rows.map(([count]) => count)).toEqual(['0', '50']);
  for (const row of rows) expect(row.join(' ')).toMatch(/^\d+( [\d.]+){4} the .+ node$/);
});

test('--waits fails if a wait gets a result', async () => {
  const options = { waitCounts: [1], seconds: 2, waitMs: 1_000 };
  await expect(measureWaits(options, ignore)).rejects.toThrow('got a result: null');
});
