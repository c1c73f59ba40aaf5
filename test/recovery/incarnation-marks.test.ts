import { basename } from 'node:path';
import { expect, test } from 'vitest';
import { markFileOf } from '../../src/recovery/incarnation-marks.ts';

test('the marks keep the file names under which releases have stored them', () => {
  const marks = ['rolled-back', 'diverged', 'replaced'] as const;
  const names = marks.map((mark) => basename(markFileOf('data', mark, 2)));
  expect(names).toEqual(['rolled-back-2', 'diverged-2', 'replaced-2']);
});
