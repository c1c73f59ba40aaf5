import { expect, test } from 'vitest';
import { parseOptions } from './options.ts';
import { runStages } from './run.ts';
import { findTimedTests, stages } from './stages.ts';

test('all stages run, unless some are named', () => {
  expect(parseOptions([]).stages).toEqual(stages);
  expect(parseOptions(['sim', 'node']).stages.map(({ name }) => name)).toEqual(['sim', 'node']);
  expect(() => parseOptions(['smi'])).toThrow("there is no stage 'smi'");
  expect(() => parseOptions(['--minutes', 'soon'])).toThrow('--minutes');
});

test('a step that fails or cannot start fails the run, and later stages still run', () => {
  const stageOf = (name: string, ...command: string[]) => ({
    name,
    summary: '',
    steps: () => [{ command }],
  });
  const good = stageOf('good', process.execPath, '-e', '');
  const bad = stageOf('bad', process.execPath, '-e', 'process.exit(1)');
  const lines: string[] = [];
  const run = (...chosen: (typeof good)[]) =>
    runStages({ ...parseOptions([]), stages: chosen }, (line) => lines.push(line));
  expect(run(good)).toBe(true);
  expect(run(stageOf('absent', 'no-such-program'))).toBe(false);
  expect(run(bad, good)).toBe(false);
  expect(lines.slice(-2).join()).toMatch(/^bad: FAILED in \d+ s,good: passed in \d+ s$/);
});

test('the stage timing finds the tests that bound real durations', () => {
  expect(findTimedTests()).toContain('test/system/failover.test.ts');
  expect(findTimedTests()).not.toContain('test/release/release.test.ts');
});

test('the stage timing also enforces the bounds of the client libraries', () => {
  const steps = stages.find(({ name }) => name === 'timing')?.steps(parseOptions([])) ?? [];
  const step = steps.find(({ command }) => command.includes('discovery/discovery-foreign.ts'));
  expect(step?.env).toEqual({ FENCEPOST_REAL_TIME: '1' });
});
