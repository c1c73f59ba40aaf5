import { defineConfig } from 'vitest/config';
import { leftOutFiles } from '../test/release/nightly-files.ts';

/*
 * The configuration of `npm run compat`. In addition to the clients that `npm run test:all`
 * covers, it tests clients in other languages, which need their own tools (compat/README.md).
 */
export default defineConfig({
  test: {
    include: ['compat/**/*.test.ts', 'compat/**/*-foreign.ts'],
    exclude: ['**/node_modules/**', ...leftOutFiles()],
    tags: [{ name: 'nightly' }],
    env: { COMPAT_ALL_FAULTS: process.env.COMPAT_ALL_FAULTS ?? '1', EXIT_ON_FENCEPOST_BUG: '1' },
    testTimeout: 60_000,
    hookTimeout: 300_000,
    expect: { poll: { timeout: 30_000 } },
    pool: 'forks',
    maxWorkers: 2,
  },
});
