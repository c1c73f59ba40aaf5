import { expect, test } from 'vitest';
import { runPollers } from './pollers.ts';

test.each([1, 2])('a queue and pollers take turns (seed %i)', (seed) =>
  expect(runPollers(seed)).resolves.toBeUndefined(),
);
