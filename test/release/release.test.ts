import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { parseOptions } from './options.ts';
import { runStages } from './run.ts';
import { findTimedTests, nodeVersions, type Stage, type Step, stages } from './stages.ts';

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

describe('in a checkout', () => {
  let folder: string;
  let checkout: string;

  beforeEach(() => {
    folder = mkdtempSync(join(tmpdir(), 'fencepost-release-'));
    checkout = join(folder, 'checkout');
    mkdirSync(checkout);
    git('init');
    commit();
  });

  afterEach(() => {
    vi.unstubAllEnvs();
    rmSync(folder, { recursive: true });
  });

  function git(...args: string[]): void {
    const settings = ['user.name=test', 'user.email=test@example.com', 'commit.gpgSign=false'];
    const flags = settings.flatMap((setting) => ['-c', setting]);
    execFileSync('git', [...flags, ...args], { cwd: checkout, stdio: 'pipe' });
  }

  const commit = (): void => git('commit', '--allow-empty', '--message', 'a change');

  /** Returns a step that logs its name, and then runs `script` in the temporary folder. */
  const stepOf = (name: string, script = ''): Step => ({
    command: ['sh', '-c', `cd "$0"; printf ${name} >> log; ${script}`, folder],
  });

  const gateOf = (...steps: Step[]): Stage => ({
    name: 'gate',
    summary: '',
    isGate: true,
    steps: () => steps,
  });

  function run(stage: Stage, ...args: string[]) {
    const lines: string[] = [];
    writeFileSync(join(folder, 'log'), '');
    const options = { ...parseOptions(args), stages: [stage] };
    const hasPassed = runStages(options, checkout, (line) => lines.push(line));
    return { hasPassed, ran: readFileSync(join(folder, 'log'), 'utf8'), summary: lines.slice(-2) };
  }

  test('a step that fails or cannot start fails the run, and later steps still run', () => {
    for (const bad of [{ command: ['false'] }, { command: ['no-such-program'] }]) {
      const { hasPassed, ran, summary } = run(gateOf(bad, stepOf('a')), '--fresh');
      expect([hasPassed, ran]).toEqual([false, 'a']);
      expect(summary[1]).toMatch(/^gate: FAILED in \d+ s$/);
    }
  });

  test('a second run repeats only the steps that failed, and reports their failures', () => {
    const gate = gateOf(stepOf('a'), stepOf('b', 'test -e fixed'), stepOf('c'));
    expect(run(gate)).toMatchObject({ hasPassed: false, ran: 'abc' });
    writeFileSync(join(folder, 'fixed'), '');
    const { hasPassed, ran, summary } = run(gate);
    expect([hasPassed, ran]).toEqual([true, 'b']);
    expect(summary[1]).toMatch(/^gate: passed .* 2 of 3 steps in an .*, failed attempts: 1$/);
    expect(run(gate)).toMatchObject({ hasPassed: true, ran: '' });
  });

  test('--fresh repeats every step, and a failure replaces an earlier pass', () => {
    const gate = gateOf(stepOf('a', 'test ! -e broken'));
    run(gate);
    writeFileSync(join(folder, 'broken'), '');
    expect(run(gate, '--fresh')).toMatchObject({ hasPassed: false, ran: 'a' });
    expect(run(gate)).toMatchObject({ hasPassed: false, ran: 'a' });
  });

  test('results count only for their commit', () => {
    const gate = gateOf(stepOf('a'));
    run(gate);
    commit();
    expect(run(gate).ran).toBe('a');
    git('checkout', 'HEAD~');
    expect(run(gate).ran).toBe('');
  });

  test('with uncommitted changes, results are neither reused nor recorded', () => {
    run(gateOf(stepOf('a')));
    const gate = gateOf(stepOf('a'), stepOf('b'));
    writeFileSync(join(checkout, 'new'), '');
    expect(run(gate)).toMatchObject({
      ran: 'ab',
      summary: [expect.stringContaining('not a clean commit'), expect.any(String)],
    });
    git('clean', '--force');
    expect(run(gate).ran).toBe('b');
  });

  test('a change during a run ends the recording, even if it is undone', () => {
    const [change, undo] = [stepOf('b', 'touch checkout/new'), stepOf('c', 'rm checkout/new')];
    const gate = gateOf(stepOf('a'), change, undo, stepOf('d'));
    run(gate);
    expect(run(gate).ran).toBe('bcd');
  });

  test('searches and setup steps run every time', () => {
    const search = { ...gateOf(stepOf('a')), isGate: false };
    const setup = gateOf({ ...stepOf('b'), isSetup: true });
    expect([search, search, setup, setup].map((stage) => run(stage).ran).join('')).toBe('aabb');
  });

  test('variables that change the tests reach searches, but not the gate', () => {
    vi.stubEnv('FENCEPOST_SEED', '7');
    const gate = gateOf(stepOf('"seed:$FENCEPOST_SEED"'));
    expect([run(gate).ran, run({ ...gate, isGate: false }).ran]).toEqual(['seed:', 'seed:7']);
  });
});
