import { runProgram } from '../harness/program.ts';
import { Cover } from './cover.ts';
import { commandOf, parseOptions, profileOptionsOf, type SimOptions, usage } from './options.ts';
import { runSeeds, type Schedule } from './pool.ts';
import { describeRun, reportFailure } from './report.ts';
import type { RunResult } from './run.ts';
import { measureLatency } from './scenarios/latency.ts';
import { Totals } from './totals.ts';

/*
 * `npm run sim` simulates whole clusters of the production code under a deterministic scheduler. It
 * runs seeds until the time is up or a seed violates an invariant. The first seed is random, so
 * that every run covers new ones, and is printed, so that the run can be repeated.
 */

const print = (text: string): void => {
  process.stdout.write(`${text}\n`);
};

/** With `--keep-going`, the messages of violations are truncated to this length. */
const violationCharsShown = 300;

async function run(options: SimOptions): Promise<boolean> {
  const totals = new Totals(options);
  const startedAt = process.hrtime.bigint();
  const seconds = (): number => Number(process.hrtime.bigint() - startedAt) / 1e9;
  const failed: RunResult[] = [];
  let count = 0;
  if (options.seeds !== 1) print(`first seed: ${options.seed}`);
  if (options.roundTripsMs !== undefined) {
    print(await measureLatency(options.roundTripsMs, { ...options, nodes: options.nodes ?? 3 }));
    return true;
  }
  const mayContinue = (): boolean => failed.length === 0 || options.keepGoing;
  const done = (result: RunResult): boolean => {
    totals.add(result);
    if (options.verbose || options.seeds === 1) print(describeRun(result));
    if (result.violation === undefined) return mayContinue();
    failed.push(result);
    // A search of an hour may be interrupted, so each violation appears at once.
    if (options.keepGoing) {
      const { seed, violation } = result;
      const message = violation.message.slice(0, violationCharsShown);
      print(`seed ${seed} fails: ${message}\nrepeat with: ${commandOf(seed, options)}`);
    }
    return mayContinue();
  };
  const next = (): number | undefined => {
    if (count >= options.seeds || seconds() >= options.seconds || !mayContinue()) return undefined;
    count += 1;
    return options.seed + count - 1;
  };
  let missing: readonly string[] = [];
  if (options.cover) missing = await runCover(options, done);
  else await runSeeds(options, { next, done });
  const { user, system } = process.cpuUsage();
  const [first] = failed;
  if (first !== undefined) await reportFailure(first, options, print);
  if (mayContinue()) print(totals.describe((user + system) / 1_000));
  if (mayContinue() && missing.length > 0) print(`NEVER OCCURRED: ${missing.join(', ')}`);
  return totals.proves && failed.length === 0 && missing.length === 0;
}

/** Runs the seeds that `Cover` chooses, and returns the features that none of them showed. */
async function runCover(options: SimOptions, done: Schedule['done']): Promise<readonly string[]> {
  const cover = new Cover(options.seed, profileOptionsOf(options));
  let isStopped = false;
  while (!isStopped) {
    const seeds = [...cover.planRound()];
    if (seeds.length === 0) break;
    await runSeeds(options, {
      next: () => (isStopped ? undefined : seeds.shift()),
      done: (result) => {
        cover.add(result);
        isStopped = !done(result);
        return !isStopped;
      },
    });
  }
  return [...cover.missing];
}

await runProgram({ name: 'sim', usage, parseOptions, run });
