import { expect, test } from 'vitest';
import { getBuiltModule, readBuiltModules } from '../harness/built-code.ts';
import { findStale } from '../mutants/mutant.ts';
import { mutants } from './mutants.ts';

test("the text that an operator's mutant replaces occurs exactly once in the build", () => {
  const edits = Object.values(mutants).flatMap((mutant) => mutant.edits);
  const modules = readBuiltModules('.');
  const stale = edits.flatMap(
    (edit) => findStale(getBuiltModule(modules, edit.file).code, edit) ?? [],
  );
  expect(stale).toEqual([]);
});
