import { readFileSync } from 'node:fs';
import { afterEach, describe, expect, test, vi } from 'vitest';
import { parseOptions } from './options.ts';
import { runStages } from './run.ts';
import { findTimedTests, nodeVersions, stages } from './stages.ts';

const namesOf = (...args: string[]) => parseOptions(args).stages.map(({ name }) => name);

const stepsOf = (name: string) =>
  parseOptions([name]).stages.flatMap(({ steps }) => steps(parseOptions([])));

test('all stages run, unless some are named', () => {
  const gate = ['tests', 'fixed-sim', 'slow', 'mutants', 'faults', 'clients', 'node'];
  expect(namesOf()).toEqual(stages.map(({ name }) => name));
  expect(namesOf('--gate')).toEqual(gate);
  expect([...gate, ...namesOf('--search')]).toEqual(namesOf());
  expect(namesOf('sim', 'node')).toEqual(['sim', 'node']);
  expect(() => parseOptions(['smi'])).toThrow("there is no stage 'smi'");
  expect(() => parseOptions(['sim', '--search'])).toThrow('--search');
  expect(() => parseOptions(['--minutes', 'soon'])).toThrow('--minutes');
});

test('the steps of the gate differ from each other, and do not depend on --minutes', () => {
  const commandsOf = (...args: string[]) => {
    const options = parseOptions(['--gate', ...args]);
    return options.stages.flatMap(({ steps }) => steps(options).map(({ command }) => `${command}`));
  };
  expect(commandsOf('--minutes', '1')).toEqual([...new Set(commandsOf())]);
});

test("the gate tests the Dockerfile's version of Node.js", () => {
  const inImage = /node:(\d+)/.exec(readFileSync('deploy/Dockerfile', 'utf8'))?.[1];
  expect(nodeVersions.map((version) => version.split('.')[0])).toContain(inImage);
});

test('the stage timing finds the tests that bound real durations', () => {
  expect(findTimedTests()).toContain('test/system/failover.test.ts');
  expect(findTimedTests()).toContain('test/system/upgrade.test.ts');
  expect(findTimedTests()).not.toContain('test/release/release.test.ts');
});

test('the stage timing also enforces the bounds of the client libraries', () => {
  const file = 'discovery/discovery-foreign.ts';
  const step = stepsOf('timing').find(({ command }) => command.includes(file));
  expect(step?.env).toEqual({ FENCEPOST_REAL_TIME: '1' });
});

describe('a run', () => {
  afterEach(() => void vi.unstubAllEnvs());

  function run(isGate: boolean, ...commands: (readonly string[])[]) {
    const lines: string[] = [];
    const steps = () => commands.map((command) => ({ command }));
    const options = { ...parseOptions([]), stages: [{ name: 'a', summary: '', isGate, steps }] };
    const hasPassed = runStages(options, (line) => lines.push(line));
    return { hasPassed, summary: lines.slice(lines.indexOf('') + 1) };
  }

  test('continues after a step that fails or cannot start, and names these steps', () => {
    expect(run(true, ['false'], ['true'], ['no-such-program'])).toEqual({
      hasPassed: false,
      summary: [
        expect.stringMatching(/^a: FAILED in \d+ s$/),
        '  failed: false',
        '  failed: no-such-program',
      ],
    });
  });

  test('passes the variables that change the tests to searches, but not to the gate', () => {
    vi.stubEnv('FENCEPOST_SEED', '7');
    const hasSeed = ['sh', '-c', 'test "$FENCEPOST_SEED" = 7'];
    expect([run(true, hasSeed).hasPassed, run(false, hasSeed).hasPassed]).toEqual([false, true]);
  });
});
