import { expect, test } from 'vitest';
import { runSuspension } from './suspension.ts';

test.each([1, 2, 3])('a suspended node looks as if it had crashed (seed %i)', (seed) =>
  expect(runSuspension(seed)).resolves.toBeUndefined(),
);
