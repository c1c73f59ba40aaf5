import { expect, test } from 'vitest';
import { spellDuration } from '../../src/base/duration-text.ts';

const { duration } = await import(new URL('../../dashboard/format.js', import.meta.url).href);

test.each([
  [0, '0 s'],
  [999, '999 ms'],
  [1_250, '1.3 s'],
  [9_950, '10 s'],
  [59_600, '1 min'],
  [112_000, '1 min 52 s'],
  [3_605_000, '1 h'],
  [7_380_000, '2 h 3 min'],
  [90_000_000, '1 d 1 h'],
])("the page and the server's sentences both write %i ms as %s", (ms, text) => {
  expect([duration(ms).replaceAll('\u00a0', ' '), spellDuration(ms)]).toEqual([text, text]);
});
