import { expect, test } from 'vitest';
import { generalInvariants, type Invariant, partialInvariants } from './checkers/invariants.ts';
import { couldFail } from './checkers/violation.ts';
import { parseOptions } from './options.ts';
import { type RunCounts, runSeed } from './run.ts';
import { Totals } from './totals.ts';

/** Returns the totals of a search whose seeds have tested these invariants. */
function search(flags: readonly string[], ...seeds: readonly (readonly Invariant[])[]): Totals {
  const totals = new Totals(parseOptions(flags));
  const counts = { simulatedMs: 1_000 } as RunCounts;
  for (const tested of seeds) {
    const uneventful = { faultsByKind: new Map(), violation: undefined, gaps: [] };
    totals.add({ ...uneventful, counts, tested: new Set(tested) });
  }
  return totals;
}

const without = (...names: readonly Invariant[]) =>
  generalInvariants.filter((name) => !names.includes(name));

test('the table counts the seeds of each invariant, and starts with the lowest counts', () => {
  const seeds = [without('no request hangs'), without('no request hangs', 'log matching')];
  const lines = search([], ...seeds)
    .describe(1)
    .split('\n');
  expect(lines.slice(1, 4)).toEqual([
    '      0  no request hangs',
    '      1  log matching',
    `      2  ${generalInvariants[0]}`,
  ]);
  const { length } = generalInvariants;
  expect(lines[length + 1]).toBe(`${length - 1} of ${length} invariants could have failed`);
});

test('with --every-invariant, a search passes if its seeds together test each invariant', () => {
  const totals = search(['--every-invariant'], without('log matching'), ['log matching']);
  expect(totals.proves).toBe(true);
  expect(totals.describe(1)).not.toContain('NEVER');
});

test('an untested invariant fails a search only with --every-invariant', () => {
  const strict = search(['--every-invariant'], without('log matching'));
  expect(strict.proves).toBe(false);
  expect(strict.describe(1)).toMatch(/\nNEVER TESTED: log matching$/);
  expect(search([], without('log matching')).proves).toBe(true);
});

test('a search with --partial must test the invariants of sick parts, and no others', () => {
  const flags = ['--every-invariant', '--partial'];
  expect(search(flags, partialInvariants).proves).toBe(true);
  expect(search(flags, generalInvariants).proves).toBe(false);
});

test('a run reports only the invariants that it could have violated itself', async () => {
  couldFail('one leader per term');
  const { tested } = await runSeed({ seed: 1, nodeCount: 1, trace: undefined }, 2_000);
  expect(tested).toContain('state machine safety');
  // A single node has no rival, and no replica to compare with.
  expect(tested).not.toContain('one leader per term');
  expect(tested).not.toContain('equal state at the same applied index');
});
