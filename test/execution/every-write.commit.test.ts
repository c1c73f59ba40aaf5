import { expect, onTestFinished, test, vi } from 'vitest';
import { createCommandTable } from '../../src/commands/command.ts';
import { EffectRecorder } from '../../src/keyspace/effect-recorder.ts';
import { allCommands } from '../../src/policies/hooks.ts';
import { calls, runTrial, type Trial, trials } from './write-trials.ts';

test('the trials call every command that writes', () => {
  const table = createCommandTable(allCommands);
  const called = new Set(calls.map((call) => table.find(call.split(' '))?.name));
  const writing = allCommands.filter(
    ({ flags, runs }) => flags.includes('write') || runs === 'channel',
  );
  expect(writing.length).toBeGreaterThan(80);
  const missing = writing.map(({ name }) => name).filter((name) => !called.has(name));
  expect(missing, 'add a call of each to test/execution/write-trials.ts').toEqual([]);
});

const name = '$call leaves no trace if it throws at any write, $form $place';

/** The stride is a prime, so that the commit level's sample mixes the forms and the places. */
const sample = trials.filter((_, at) => at % 29 === 0);

test.for(sample)(name, expectNoTrace);

test.for(trials.filter((trial) => !sample.includes(trial)))(
  name,
  { tags: 'nightly' },
  expectNoTrace,
);

function expectNoTrace(trial: Trial): void {
  const rebuild = vi.spyOn(EffectRecorder.prototype, 'rebuild');
  onTestFinished(() => rebuild.mockRestore());
  const { points } = runTrial(trial);
  expect(points).toContain('after EffectRecorder.push');
  // Both remedies have been used: the rollback, and a new overlay.
  expect(rebuild).toHaveBeenCalled();
  expect(rebuild.mock.calls.length).toBeLessThan(points.length);
}
