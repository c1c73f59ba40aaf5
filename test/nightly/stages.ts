import { resolve } from 'node:path';
import { faults } from '../chaos/faults.ts';
import { findTestsThatLoad } from '../harness/isolation.ts';

/** One program that a stage runs. */
export interface Step {
  readonly command: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
}

/** A check that takes too long for every commit, or whose result depends on the machine. */
export interface Stage {
  readonly name: string;
  readonly summary: string;
  /**
   * The gate has fixed seeds, versions and lengths, so its results stay valid for a commit. The
   * other stages are searches: they may fail on a commit that has passed before.
   */
  readonly isGate: boolean;
  readonly steps: (options: StageOptions) => readonly Step[];
}

export interface StageOptions {
  /** The length of the searches that could run for ever, such as `sim` and `chaos`. */
  readonly minutes: number;
}

const vitest = ['npx', 'vitest', 'run'];
const compatConfig = '--config=compat/vitest.config.ts';
/** All projects but `slow`. Without a filter, the tests with the tag `nightly` run too. */
const projects = ['quick', 'commit', 'nightly'].map((name) => `--project=${name}`);

/** The tests start thousands of processes, and the cache saves a quarter of each start. */
const compileCache = { NODE_COMPILE_CACHE: resolve('node_modules/.cache/compiled') };

/** The variables of the stage `seeds`. */
const thorough = (minutes: number): Readonly<Record<string, string>> => ({
  FENCEPOST_NEW_SEEDS: '1',
  FENCEPOST_KILLS: `${Math.max(20, Math.ceil(10 * minutes))}`,
});

/** These time a failover or the rivals' turns, or keep a library's timeouts under a high load. */
const timedClients = [
  'compat/discovery/discovery.foreign.test.ts',
  'compat/java/fair-lock.foreign.test.ts',
  'compat/redlock5/redlock5.commit.test.ts',
];

/** Fewer short seeds miss the simulator's rare races. Two cores need about an hour for these. */
const shortSeedCountMin = 4_000;

const gate: readonly Omit<Stage, 'isGate'>[] = [
  {
    name: 'tests',
    summary: 'the checks, and all quick, commit and nightly tests in the folder test',
    steps: () => [
      { command: ['npm', 'run', 'check'] },
      // The stage `compat` runs the tests of the other folder, under more faults.
      ...projects.map((project) => runTests(project, 'test/')),
    ],
  },
  {
    name: 'slow',
    summary: 'the files named *.slow.nightly.test.ts',
    steps: () => [runTests('--project=slow')],
  },
  {
    name: 'compat',
    summary: 'all client libraries under all faults',
    steps: () => [runTests(compatConfig)],
  },
  {
    name: 'budget',
    summary: 'the cost of a lock, compared with the stored figures',
    steps: () => [program('budget')],
  },
  {
    name: 'fixed-sim',
    summary: 'the simulator on fixed seeds with every kind of fault, client and sick part',
    steps: () =>
      [
        ['--cover'],
        ['--cover', '--partial'],
        ['--client', '--seeds=300', '--every-invariant'],
        ['--queues', '--seeds=100', '--every-invariant'],
      ].map((flags) => program('sim', '--seed=1', '--jobs=2', ...flags)),
  },
  {
    name: 'mutants',
    summary: 'every class of known bugs, and every broken rule',
    steps: () => [program('mutants'), program('mutants', '--rules')],
  },
];

const searches: readonly Omit<Stage, 'isGate'>[] = [
  {
    name: 'seeds',
    summary: 'the random tests of the stage tests, on new seeds',
    steps: ({ minutes }) => [
      { command: [...vitest, ...projects, ...findRandomTests()], env: thorough(minutes) },
    ],
  },
  {
    name: 'timing',
    summary: 'upper bounds on real durations',
    steps: () => [
      {
        command: [...vitest, '--no-file-parallelism', ...findTimedTests()],
        env: { FENCEPOST_REAL_TIME: '1' },
      },
      {
        command: [...vitest, '--no-file-parallelism', compatConfig, ...timedClients],
        env: { FENCEPOST_REAL_TIME: '1' },
      },
    ],
  },
  {
    name: 'chaos',
    summary: 'faults in three and five real nodes, then each kind of hostile client',
    steps: ({ minutes }) => [
      program('chaos', '--nodes=3', `--minutes=${Math.max(1, minutes / 2)}`),
      // However short the search is, every fault occurs once.
      program('chaos', '--nodes=5', `--rounds=${Math.max(faults.length, Math.ceil(3 * minutes))}`),
      program('chaos', '--hostile=all', `--seconds=${Math.max(10, Math.ceil(minutes))}`),
    ],
  },
  {
    name: 'porcupine',
    summary: 'histories of real nodes under faults, checked by Porcupine; needs Go',
    steps: ({ minutes }) =>
      [3, 5].map((count) =>
        program(
          'chaos',
          '--porcupine',
          `--nodes=${count}`,
          `--minutes=${Math.max(1, minutes / 2)}`,
        ),
      ),
  },
  {
    name: 'operator',
    summary: 'a careless operator with backups, copies and moves, on new seeds',
    steps: ({ minutes }) => [program('operator', `--seconds=${Math.ceil(minutes * 20)}`)],
  },
  {
    name: 'soak',
    summary: 'a steady load, under which memory, open files and disk use must stay flat',
    steps: ({ minutes }) => [program('chaos', '--soak', `--minutes=${Math.max(5, 2 * minutes)}`)],
  },
  {
    name: 'sim',
    summary: 'the simulator on new seeds: thousands of short ones, long ones, and sick parts',
    steps: ({ minutes }) =>
      [
        [`--seeds=${Math.max(shortSeedCountMin, Math.ceil(100 * minutes))}`, '--every-invariant'],
        [`--seeds=${Math.max(6, Math.ceil(2 * minutes))}`, '--long'],
        [`--seeds=${Math.max(6, Math.ceil(2 * minutes))}`, '--partial', '--every-invariant'],
        [`--seeds=${Math.max(2_000, Math.ceil(50 * minutes))}`, '--client', '--every-invariant'],
        [`--seeds=${Math.max(2_000, Math.ceil(50 * minutes))}`, '--queues', '--every-invariant'],
      ].map((flags) => program('sim', '--jobs=2', '--keep-going', ...flags)),
  },
  {
    name: 'fuzz',
    summary: 'changed inputs for the parsers of requests, scripts, settings and backups',
    steps: ({ minutes }) => [program('fuzz', '--seconds', `${Math.ceil(minutes * 15)}`)],
  },
];

export const stages: readonly Stage[] = [
  ...gate.map((stage) => ({ ...stage, isGate: true })),
  ...searches.map((stage) => ({ ...stage, isGate: false })),
];

function program(name: string, ...args: readonly string[]): Step {
  return { command: ['node', `test/${name}/main.ts`, ...args] };
}

function runTests(...args: readonly string[]): Step {
  return { command: [...vitest, ...args], env: compileCache };
}

/** Returns the test files that load `test/harness/real-time.ts`, also through another module. */
export function findTimedTests(): readonly string[] {
  return findTestsThatLoad([/^export const checksRealTime\b/m]).sort();
}

/** Returns the test files that read a variable of `thorough`. The others would only be repeated. */
function findRandomTests(): readonly string[] {
  const files = findTestsThatLoad(Object.keys(thorough(1)).map((name) => new RegExp(name)));
  return files.filter((file) => !file.endsWith('.slow.nightly.test.ts')).sort();
}
