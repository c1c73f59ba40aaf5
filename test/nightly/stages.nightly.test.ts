import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { parse } from 'yaml';
import { parseOptions } from './options.ts';
import { runStages } from './run.ts';
import { findTimedTests, type Stage, stages } from './stages.ts';

const namesOf = (...args: string[]) => parseOptions(args).stages.map(({ name }) => name);

const stepsOf = (name: string) =>
  parseOptions([name]).stages.flatMap(({ steps }) => steps(parseOptions([])));

test('all stages run, unless some are named', () => {
  const gate = ['tests', 'slow', 'compat', 'budget', 'fixed-sim', 'mutants'];
  expect(namesOf()).toEqual(stages.map(({ name }) => name));
  expect(namesOf('--gate')).toEqual(gate);
  expect([...gate, ...namesOf('--search')]).toEqual(namesOf());
  expect(namesOf('sim', 'slow')).toEqual(['sim', 'slow']);
  expect(() => parseOptions(['smi'])).toThrow("there is no stage 'smi'");
  expect(namesOf('--gate', 'slow')).toEqual(['slow']);
  expect(() => parseOptions(['--minutes', 'soon'])).toThrow('--minutes');
});

test('the steps of the gate differ from each other, and do not depend on --minutes', () => {
  const commandsOf = (...args: string[]) => {
    const options = parseOptions(['--gate', ...args]);
    return options.stages.flatMap(({ steps }) => steps(options).map(({ command }) => `${command}`));
  };
  expect(commandsOf('--minutes', '30')).toEqual([...new Set(commandsOf())]);
});

test("the workflows that run the budget pin Node.js, in the Dockerfile's major version", () => {
  const read = (path: string) => readFileSync(path, 'utf8');
  const jobsOf = (name: string) => parse(read(`.github/workflows/${name}.yml`)).jobs;
  const major = /node:(\d+)/.exec(read('deploy/Dockerfile'))?.[1];
  const [pinned] = jobsOf('commit').linux.strategy.matrix.node;
  expect(pinned).toMatch(new RegExp(`^${major}\\.\\d+\\.\\d+$`));
  expect(jobsOf('stage').stage.container.image).toBe(`node:${pinned}-bookworm`);
});

test('the stage timing finds the tests that bound real durations', () => {
  expect(findTimedTests()).toContain('test/system/faults/failover.commit.test.ts');
  expect(findTimedTests()).toContain('test/system/upgrades/upgrade.nightly.test.ts');
  expect(findTimedTests()).not.toContain('test/nightly/stages.nightly.test.ts');
});

test('the stage timing also enforces the bounds of the client libraries', () => {
  const file = 'compat/discovery/discovery.foreign.test.ts';
  const step = stepsOf('timing').find(({ command }) => command.includes(file));
  expect(step?.env).toEqual({ FENCEPOST_REAL_TIME: '1' });
});

describe('a run', () => {
  afterEach(() => void vi.unstubAllEnvs());

  function stage(given: Partial<Stage>, ...commands: (readonly string[])[]): Stage {
    const steps = () => commands.map((command) => ({ command }));
    return { name: 'a', summary: '', isGate: true, steps, ...given };
  }

  async function run(...some: readonly Stage[]) {
    const lines: string[] = [];
    const options = { ...parseOptions([]), stages: some };
    const hasPassed = await runStages(options, (line) => lines.push(line));
    return { hasPassed, summary: lines.slice(lines.indexOf('') + 1, -1) };
  }

  test('continues after a step that fails or cannot start, and names these steps', async () => {
    vi.stubEnv('TEST_EXCLUDE', '');
    expect(await run(stage({}, ['false'], ['true'], ['no-such-program']))).toEqual({
      hasPassed: false,
      summary: [
        expect.stringMatching(/^a: FAILED in \d+ s$/),
        '  failed: false',
        '  failed: no-such-program',
      ],
    });
  });

  test('repeats the excluded suites in its summary, and rejects an unknown one', async () => {
    vi.stubEnv('TEST_EXCLUDE', 'dotnet');
    const { summary } = await run(stage({}, ['true']));
    expect(summary).toContain('NOT TESTED, because TEST_EXCLUDE names it: dotnet');
    vi.stubEnv('TEST_EXCLUDE', 'dotnot');
    expect(() => parseOptions([])).toThrow('dotnot');
  });

  test('starts a stage when the one before it has ended, and prints the time of each', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'fencepost-stages-'));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    const shell = (script: string) => ['sh', '-ec', `cd '${folder}'; ${script}`];
    const { summary } = await run(
      stage({ name: 'first' }, shell('sleep 1; touch ended')),
      stage({ name: 'second' }, shell('test -e ended')),
    );
    expect(summary[0]).toMatch(/^first: passed in [1-9]\d* s$/);
    expect(summary[1]).toMatch(/^second: passed in \d+ s$/);
  });

  test('passes the variables that change the tests to searches, but not to the gate', async () => {
    vi.stubEnv('FENCEPOST_SEED', '7');
    const hasSeed = ['sh', '-c', 'test "$FENCEPOST_SEED" = 7'];
    expect((await run(stage({ isGate: true }, hasSeed))).hasPassed).toBe(false);
    expect((await run(stage({ isGate: false }, hasSeed))).hasPassed).toBe(true);
  });

  test.for([true, false])('sets CI, so that a missing tool fails (gate: %s)', async (isGate) => {
    vi.stubEnv('CI', '');
    expect((await run(stage({ isGate }, ['sh', '-c', 'test -n "$CI"']))).hasPassed).toBe(true);
  });
});
