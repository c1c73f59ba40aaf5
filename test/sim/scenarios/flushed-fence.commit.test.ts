import { expect, test } from 'vitest';
import { runFlushedFence } from './flushed-fence.ts';

test.each([1, 2])('a flush fences the tokens of all partitions (seed %i)', (seed) =>
  expect(runFlushedFence(seed)).resolves.toBeUndefined(),
);
