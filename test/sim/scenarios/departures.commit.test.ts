import { expect, test } from 'vitest';
import { runDepartures } from './departures.ts';

test.each([1, 2])('a departure keeps each promise, and leaves no lock behind (seed %i)', (seed) =>
  expect(runDepartures(seed)).resolves.toBeUndefined(),
);
