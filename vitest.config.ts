import { defineConfig } from 'vitest/config';

/** Tests that take minutes, or install packages. Only `npm run test:release` runs them. */
const release = ['**/*.release.test.ts'];

/** Tests that start clusters. */
const clusters = ['test/system/**/*.test.ts', 'test/chaos/**/*.test.ts'];

/** Tests that start many processes or inject many faults. */
const slow = [
  'test/{bench,cli,faults,mutants,sim}/**/*.test.ts',
  'test/client/failover.test.ts',
  'test/raft/{any-message,randomized}.test.ts',
  'test/store/{crash,damage,failure,install-crash,release-data}.test.ts',
];

/** Tests that need more than `npm install`: the packages in `compat`, or other programs. */
const needTools = [
  'compat/**/*.test.ts',
  'test/**/*differential.test.ts',
  'test/commands/server/{introspection,server}.test.ts',
  'test/http/dashboard.test.ts',
  'test/script/known-scripts.test.ts',
  'test/telemetry/{key-counts,metrics}.test.ts',
];

const long = [...slow, ...needTools];

/** The timeouts only end tests that hang, so they are generous enough for a busy machine. */
function project(name: string, groupOrder: number, include: string[], exclude: string[]) {
  return {
    test: {
      name,
      include,
      exclude: ['**/node_modules/**', ...exclude],
      sequence: { groupOrder },
      pool: 'forks' as const,
      maxWorkers: name === 'release' ? 1 : 2,
      testTimeout: 120_000,
      hookTimeout: 120_000,
      expect: { poll: { timeout: 30_000 } },
    },
  };
}

/** `.ci/run` adds up the results of its runs from these files. */
const report = process.env.TEST_REPORT;

/** `npm test` runs the project `quick`; `npm run test:all` adds `long` and `clusters`. */
export default defineConfig({
  test: {
    ...(report !== undefined && { reporters: ['default', 'json'], outputFile: report }),
    projects: [
      project('quick', 0, ['test/**/*.test.ts'], [...long, ...clusters, ...release]),
      project('long', 1, long, release),
      project('clusters', 2, clusters, release),
      project('release', 3, release, []),
    ],
  },
});
