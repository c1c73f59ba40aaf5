/*
 * `npm run coverage [-- FILE…]` runs the quick and commit tests, and lists the statements of `src`
 * that neither they nor their child processes have run.
 */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { createVitest } from 'vitest/node';
import { describeGaps, readProcesses } from './coverage-gaps.js';

const root = fileURLToPath(new URL('../..', import.meta.url));
const folder = join(root, 'node_modules/.cache/coverage');
const processes = join(folder, 'processes');

rmSync(folder, { recursive: true, force: true });
mkdirSync(processes, { recursive: true });
// Node.js passes this variable on even to a child that gets its own environment.
process.env.NODE_V8_COVERAGE = processes;
// As in .ci/run.
process.env.FENCEPOST_KILLS ??= '3';
// Vitest's command sets these two, but `createVitest` doesn't.
process.env.VITEST = 'true';
process.env.NODE_ENV ??= 'test';

const vitest = await createVitest('test', {
  root,
  watch: false,
  project: ['quick', 'commit'],
  tagsFilter: ['!nightly'],
  coverage: {
    enabled: true,
    provider: 'v8',
    include: ['src/**/*.ts'],
    reporter: ['json'],
    reportsDirectory: join(folder, 'workers'),
    reportOnFailure: true,
    // Otherwise, a run of some tests would leave out the source files that no worker has loaded.
    cleanOnRerun: false,
  },
});
// Vitest's own listener would exit without a report.
process.removeAllListeners('SIGINT');
process.once('SIGINT', () => vitest.cancelCurrentRun('keyboard-input'));
await vitest.start(process.argv.slice(2));
await vitest.close();

const inWorkers = JSON.parse(readFileSync(join(folder, 'workers/coverage-final.json'), 'utf8'));
const report = describeGaps(root, inWorkers, readProcesses(processes, join(root, 'dist')));
const file = join(folder, 'gaps.txt');
writeFileSync(file, report);
process.stdout.write(`${report}This report is also in ${file}\n`);
if (process.exitCode) process.stdout.write('Not all tests passed, so it may list too much.\n');
