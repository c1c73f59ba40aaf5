import { existsSync, readdirSync } from 'node:fs';
import { delimiter, join, resolve } from 'node:path';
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
  /** The length of the stages `sim`, `fuzz`, `chaos` and `porcupine`. */
  readonly minutes: number;
  /** Folders with a `node` program. If there are none, the stage `node` installs its own. */
  readonly nodeFolders: readonly string[];
}

const vitest = ['npx', 'vitest', 'run'];
/** All projects but `release`. Without a filter, the tests with the tag `nightly` run too. */
const projects = ['quick', 'long', 'clusters', 'nightly'].map((name) => `--project=${name}`);
const thorough = { FENCEPOST_NEW_SEEDS: '1', FENCEPOST_KILLS: '100' };

/** Tests of the parts that depend most on Node.js: processes, signals, sockets, TLS and modules. */
const processSample = [
  'test/cli/quick-start.test.ts',
  'test/cli/demo/dev.test.ts',
  'test/client/package.test.ts',
  'test/http/tls.test.ts',
  'test/server/tls.test.ts',
  'test/transport/tls.test.ts',
];

/** The supported versions after 20, including the Dockerfile's. */
export const nodeVersions = ['22.22.3', '24.16.0', '26.10.0'];

const gate: readonly Omit<Stage, 'isGate'>[] = [
  {
    name: 'tests',
    summary: 'the checks and tests of every commit, and the tests that a commit leaves out',
    steps: () => [
      { command: ['npm', 'run', 'check'] },
      ...projects.map((project) => ({ command: [...vitest, project] })),
    ],
  },
  {
    name: 'fixed-sim',
    summary: 'the simulator on the seeds of every commit, and on 32 more',
    steps: () =>
      [['--cover'], ['--cover', '--partial'], ['--seeds=24'], ['--seeds=8', '--partial']].map(
        (flags) => program('sim', '--seed=1', '--jobs=2', ...flags),
      ),
  },
  {
    name: 'slow',
    summary: 'the files named *.release.test.ts',
    steps: () =>
      findTests()
        .filter((path) => path.endsWith('.release.test.ts'))
        .map((path) => ({ command: [...vitest, '--project=release', path] })),
  },
  { name: 'mutants', summary: 'every class of known bugs', steps: () => [program('mutants')] },
  {
    name: 'faults',
    summary: 'every fault once in five real nodes, and in three with Porcupine; needs Go',
    steps: () => [
      program('chaos', '--seed=1', '--nodes=5', `--rounds=${faults.length}`),
      program('chaos', '--seed=1', '--nodes=3', `--rounds=${faults.length}`, '--porcupine'),
    ],
  },
  {
    name: 'clients',
    summary: 'client libraries in other languages, without the slower faults',
    steps: () =>
      findForeignClients().map((path) => ({
        command: [...vitest, '--config=compat/vitest.config.ts', path],
        env: { COMPAT_ALL_FAULTS: '0' },
      })),
  },
  {
    name: 'node',
    summary: `the quick tests, and some with real processes, on Node.js ${nodeVersions.join(', ')}`,
    steps: ({ nodeFolders }) =>
      nodeFolders.length > 0
        ? nodeFolders.flatMap((folder) => testOnNode(folder, processSample))
        : nodeVersions.flatMap(testOnPinnedNode),
  },
];

const searches: readonly Omit<Stage, 'isGate'>[] = [
  {
    name: 'seeds',
    summary: 'the random tests of the stage tests, on new seeds',
    steps: () => [{ command: [...vitest, ...projects, ...findRandomTests()], env: thorough }],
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
    name: 'operator',
    summary: 'a careless operator with backups, copies and moves, on new seeds',
    steps: ({ minutes }) => [program('operator', `--seconds=${Math.ceil(minutes * 20)}`)],
  },
  {
    name: 'compat',
    summary: 'all client libraries under all faults',
    steps: () => [{ command: [...vitest, '--config=compat/vitest.config.ts'] }],
  },
  {
    name: 'newest-node',
    summary: 'the quick tests, the command line, HTTP and the client on the newest Node.js',
    steps: testOnNewestNode,
  },
];

/** All stages, in the order in which they run. */
export const stages: readonly Stage[] = [
  ...gate.map((stage) => ({ ...stage, isGate: true })),
  ...searches.map((stage) => ({ ...stage, isGate: false })),
];

function program(name: string, ...args: readonly string[]): Step {
  return { command: ['node', `test/dist/test/${name}/main.js`, ...args] };
}

/** Returns the test files that load `test/harness/real-time.ts`, also through another module. */
export function findTimedTests(): readonly string[] {
  return findTestsThatLoad([/^export const checksRealTime\b/m]).sort();
}

/** Returns the test files that read a variable of `thorough`. The others would only be repeated. */
function findRandomTests(): readonly string[] {
  return findTestsThatLoad(Object.keys(thorough).map((name) => new RegExp(name))).sort();
}

function findTests(): readonly string[] {
  return readdirSync('test', { recursive: true, encoding: 'utf8' })
    .map((path) => join('test', path))
    .filter((path) => path.endsWith('.test.ts'))
    .sort();
}

/** Returns the folders of the languages. `discovery` only injects faults. */
function findForeignClients(): readonly string[] {
  return readdirSync('compat', { withFileTypes: true })
    .filter((entry) => entry.isDirectory() && entry.name !== 'discovery')
    .map(({ name }) => `compat/${name}/`)
    .filter((folder) => readdirSync(folder).some((file) => file.endsWith('-foreign.ts')))
    .sort();
}

function testOnPinnedNode(version: string): readonly Step[] {
  const prefix = resolve('node_modules', '.cache', `nodejs-${version}`);
  const isInstalled = existsSync(join(prefix, 'bin', 'node'));
  const setup = isInstalled ? [] : [micromamba('create', prefix, `nodejs==${version}`)];
  return [...setup, ...testOnNode(join(prefix, 'bin'), processSample)];
}

function testOnNewestNode(): readonly Step[] {
  const prefix = resolve('node_modules', '.cache', 'nodejs');
  const setup = micromamba(existsSync(prefix) ? 'update' : 'create', prefix, 'nodejs');
  const folders = ['cli', 'client', 'config', 'http', 'local', 'server', 'transport'];
  const filters = folders.map((name) => `test/${name}/`);
  return [setup, ...testOnNode(join(prefix, 'bin'), filters)];
}

function micromamba(action: 'create' | 'update', prefix: string, spec: string): Step {
  const flags = ['--yes', '--quiet', '-p', prefix, '-c', 'conda-forge'];
  return { command: ['micromamba', action, ...flags, spec] };
}

/** @param filters select the tests of the projects `long` and `nightly` */
function testOnNode(folder: string, filters: readonly string[]): readonly Step[] {
  // The full path makes the step fail if the folder has no Node.js.
  const run = [resolve(folder, 'node'), 'node_modules/vitest/vitest.mjs', 'run'];
  const env = { PATH: `${resolve(folder)}${delimiter}${process.env.PATH}` };
  return [
    { command: [...run, '--project=quick'], env },
    { command: [...run, '--project=long', '--project=nightly', ...filters], env },
  ];
}
