import { expect, test } from 'vitest';
import { formatTable } from '../../src/cli/output.ts';

test('one long name in a table does not widen the other rows to its length', () => {
  const long = 'k'.repeat(60_000);
  const rows = [[long, 1], ...Array.from({ length: 30_000 }, () => ['short', 2])];
  const [, first, second] = formatTable(['NAME', 'TOKEN'], rows).split('\n');
  expect([first, second]).toEqual([`${long}  1`, `${'short'.padEnd(80)}  2`]);
});
