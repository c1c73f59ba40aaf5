import { expect, test } from 'vitest';
import { runSuccession } from './succession.ts';

test.each([1, 2])('a cluster survives a drill, and stays dead once replaced (seed %i)', (seed) =>
  expect(runSuccession(seed)).resolves.toBeUndefined(),
);
