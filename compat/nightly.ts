import { describe } from 'vitest';

/** Marks suites as nightly, because every commit runs them with another library. */
export function describeNightly(suites: () => void): void {
  describe('nightly', { tags: 'nightly' }, suites);
}
