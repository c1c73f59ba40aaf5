import fs from 'node:fs';
import { expect, test } from 'vitest';
import { findStale } from '../mutants/mutant.ts';
import { builtFileOf, mutants } from './mutants.ts';

test("the text that an operator's mutant replaces occurs exactly once in the build", () => {
  const edits = Object.values(mutants).flatMap((mutant) => mutant.edits);
  const textOf = (file: string): string => fs.readFileSync(file, 'utf8');
  const stale = edits.flatMap((edit) => findStale(textOf(builtFileOf(edit, '.')), edit) ?? []);
  expect(stale).toEqual([]);
});
