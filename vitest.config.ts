import { availableParallelism } from 'node:os';
import { defineConfig } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';
import { findTestsThatNeedIsolation } from './test/harness/isolation.ts';
import { leftOutFiles, nightlyFiles } from './test/release/nightly-files.ts';

/** Tests that take minutes, or install packages. Only `npm run test:nightly` runs them. */
const release = ['**/*.release.test.ts'];

const notPerCommit = [...nightlyFiles, ...release];

/** Tests that start clusters. */
const clusters = ['test/system/**/*.test.ts', 'test/chaos/**/*.test.ts'];

/** Tests that start many processes, inject many faults, or search through many random runs. */
const slow = [
  'test/{bench,cli,comparison,faults,mutants,sim}/**/*.test.ts',
  'test/cluster/bootstrap-crashes.test.ts',
  'test/execution/every-write.test.ts',
  'test/raft/{any-message,randomized}.test.ts',
  'test/routing/{late-commands,order}.test.ts',
  'test/server/{fuzz,tracking-races}.test.ts',
  'test/store/{crash,damage,identity,install-crash,snapshot,store}.test.ts',
];

/** Tests that fill collections, scripts or queues up to the product's limits. */
const large = [
  'test/commands/collections/sets.test.ts',
  'test/execution/handover.test.ts',
  'test/keyspace/{key-index,lock-history}.test.ts',
  'test/routing/{session-locks,shares}.test.ts',
  'test/script/{limits,time-limit}.test.ts',
  'test/server/tracking.test.ts',
];

/** These start a real server and take locks. They clean up, so they can share a worker. */
const smoke = ['test/server/lock-inspection.test.ts', 'test/server/waiting.test.ts'];

const isolated = findTestsThatNeedIsolation().filter((file) => !smoke.includes(file));

const long = ['compat/**/*.test.ts', ...slow, ...large, ...isolated];

/** The timeouts only end tests that hang, so they are generous enough for a busy machine. */
function project(name: string, include: string[], exclude: string[]) {
  return {
    name,
    include,
    exclude: ['**/node_modules/**', ...exclude, ...leftOutFiles()],
    pool: 'forks' as const,
    // For the files that start servers without `test/harness/product.ts`, which has the reason.
    env: { EXIT_ON_FENCEPOST_BUG: '1' },
    tags: [{ name: 'nightly', description: 'repeats a mechanism that every commit tests' }],
    testTimeout: 120_000,
    hookTimeout: 120_000,
    expect: { poll: { timeout: 30_000 } },
  };
}

/** Loading the modules again for each file would take longer than the tests. */
const inSharedWorkers = {
  maxWorkers: 2,
  sequence: { groupOrder: 0 },
  isolate: false,
  // The tests allocate quickly, so a larger young generation saves garbage collections.
  execArgv: ['--min-semi-space-size=32', '--max-semi-space-size=32'],
  setupFiles: ['test/harness/shared-worker.ts'],
};

/** These keep two cores busy. A third worker saves no time, and starves the servers. */
const inOwnWorkers = { maxWorkers: 2, sequence: { groupOrder: 1 } };

/** The concurrent tests of a file get one core each. */
const oneAtATime = {
  maxWorkers: 1,
  maxConcurrency: availableParallelism(),
  sequence: { groupOrder: 2 },
};

/** Spreads each project's files evenly over its group, so that few clusters run at once. */
class InterleavingSequencer extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files);
    const ranked = sorted.map((file) => {
      const siblings = sorted.filter((other) => other.project === file.project);
      const { groupOrder } = file.project.config.sequence;
      return { file, rank: groupOrder + siblings.indexOf(file) / siblings.length };
    });
    return ranked.sort((left, right) => left.rank - right.rank).map(({ file }) => file);
  }
}

/** `.ci/run` adds up the results of its runs from these files. */
const report = process.env.TEST_REPORT;

/** Each file is in one project. test/README.md explains which level runs which projects. */
export default defineConfig({
  test: {
    ...(report !== undefined && { reporters: ['default', 'json'], outputFile: report }),
    sequence: { sequencer: InterleavingSequencer },
    projects: [
      {
        ...project('quick', ['test/**/*.test.ts'], [...long, ...clusters, ...notPerCommit]),
        ...inSharedWorkers,
      },
      { ...project('long', long, [...clusters, ...notPerCommit]), ...inOwnWorkers },
      { ...project('clusters', clusters, notPerCommit), ...inOwnWorkers },
      { ...project('nightly', nightlyFiles, release), ...inOwnWorkers },
      { ...project('release', release, []), ...oneAtATime },
    ].map((test) => ({ test })),
  },
});
