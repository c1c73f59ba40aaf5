import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { delimiter, join, resolve } from 'node:path';

/** One program that a stage runs. */
export interface Step {
  readonly command: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
}

/** A check that takes too long for every commit, or whose result depends on the machine. */
export interface Stage {
  readonly name: string;
  readonly summary: string;
  readonly steps: (options: StageOptions) => readonly Step[];
}

export interface StageOptions {
  /** The length of the stages `sim`, `fuzz`, `chaos` and `porcupine`. */
  readonly minutes: number;
  /** Folders with a `node` program. If there are none, the stage `node` installs its own. */
  readonly nodeFolders: readonly string[];
}

const vitest = ['npx', 'vitest', 'run'];
const everyCommit = ['quick', 'long', 'clusters'].map((name) => `--project=${name}`);
const thorough = { FENCEPOST_NEW_SEEDS: '1', FENCEPOST_KILLS: '100' };

/** All stages, in the order in which they run. */
export const stages: readonly Stage[] = [
  {
    name: 'seeds',
    summary: 'the tests of every commit, on new seeds',
    steps: () => [{ command: [...vitest, ...everyCommit], env: thorough }],
  },
  {
    name: 'slow',
    summary: 'the files named *.release.test.ts',
    steps: () => [{ command: [...vitest, '--project=release'] }],
  },
  {
    name: 'timing',
    summary: 'upper bounds on real durations; needs an idle machine',
    steps: () => [
      {
        command: [...vitest, '--no-file-parallelism', ...findTimedTests()],
        env: { FENCEPOST_REAL_TIME: '1' },
      },
      {
        command: [...vitest, '--config=compat/vitest.config.ts', 'discovery/discovery-foreign.ts'],
        env: { FENCEPOST_REAL_TIME: '1' },
      },
    ],
  },
  {
    name: 'sim',
    summary: 'the simulator on new seeds',
    steps: ({ minutes }) => [
      program('sim', '--seconds', `${Math.ceil(minutes * 50)}`, '--jobs=2'),
      program('sim', '--partial', '--seconds', `${Math.ceil(minutes * 10)}`, '--jobs=2'),
    ],
  },
  {
    name: 'fuzz',
    summary: 'changed inputs for the parsers of requests, scripts, settings and backups',
    steps: ({ minutes }) => [program('fuzz', '--seconds', `${Math.ceil(minutes * 15)}`)],
  },
  { name: 'mutants', summary: 'every class of known bugs', steps: () => [program('mutants')] },
  {
    name: 'chaos',
    summary: 'faults in three and five real nodes, then all hostile clients',
    steps: ({ minutes }) => [
      program('chaos', '--nodes=3', `--minutes=${minutes / 2}`),
      program('chaos', '--nodes=5', `--minutes=${minutes / 2}`),
      program('chaos', '--hostile=all'),
    ],
  },
  {
    name: 'porcupine',
    summary: 'histories of real nodes under faults, checked by Porcupine; needs Go',
    steps: ({ minutes }) =>
      [3, 5].map((count) =>
        program('chaos', '--porcupine', `--nodes=${count}`, `--minutes=${minutes / 2}`),
      ),
  },
  {
    name: 'compat',
    summary: 'client libraries, including those in other languages',
    steps: () => [{ command: [...vitest, '--config=compat/vitest.config.ts'] }],
  },
  {
    name: 'node',
    summary: 'the quick tests and the command line on later versions of Node.js',
    steps: ({ nodeFolders }) =>
      nodeFolders.length > 0
        ? nodeFolders.flatMap(testOnNode)
        : laterNodes().flatMap(installAndTest),
  },
];

function program(name: string, ...args: readonly string[]): Step {
  return { command: ['node', `test/dist/test/${name}/main.js`, ...args] };
}

/** Returns the test files that use `test/harness/real-time.ts`. */
export function findTimedTests(): readonly string[] {
  return readdirSync('test', { recursive: true, encoding: 'utf8' })
    .map((path) => join('test', path))
    .filter((path) => path.endsWith('.test.ts'))
    .filter((path) => /^import .*\/real-time\.ts';$/m.test(readFileSync(path, 'utf8')));
}

/** Returns conda-forge's names for the supported versions, the Dockerfile's and the newest. */
function laterNodes(): readonly string[] {
  const inImage = /node:(\d+)/.exec(readFileSync('deploy/Dockerfile', 'utf8'))?.[1];
  if (inImage === undefined) throw new Error('deploy/Dockerfile names no version of Node.js');
  return [...new Set(['22', '24', inImage])].map((major) => `nodejs=${major}`).concat('nodejs');
}

function installAndTest(spec: string): readonly Step[] {
  const prefix = resolve('node_modules', '.cache', spec.replace('=', '-'));
  const action = existsSync(prefix) ? 'update' : 'create';
  const install = [
    'micromamba',
    action,
    '--yes',
    '--quiet',
    '-p',
    prefix,
    '-c',
    'conda-forge',
    spec,
  ];
  return [{ command: install }, ...testOnNode(join(prefix, 'bin'))];
}

function testOnNode(folder: string): readonly Step[] {
  // The full path makes the step fail if the folder has no Node.js.
  const run = [resolve(folder, 'node'), 'node_modules/vitest/vitest.mjs', 'run'];
  const env = { PATH: `${resolve(folder)}${delimiter}${process.env.PATH}` };
  return [
    { command: [...run, '--project=quick'], env },
    { command: [...run, '--project=long', 'test/cli'], env },
  ];
}
