import { spawn } from 'node:child_process';
import { resolve as resolvePath } from 'node:path';
import type { ReleaseOptions } from './options.ts';
import type { Stage, Step } from './stages.ts';

type Print = (line: string) => void;

interface StageResult {
  readonly stage: Stage;
  readonly failed: readonly Step[];
  readonly seconds: number;
}

/**
 * Runs every step of the stages, even after a failure. Returns whether all of them passed.
 *
 * The stages that need the machine run first, one at a time. Then one stage of each other pace
 * runs at a time.
 */
export async function runStages(options: ReleaseOptions, print: Print): Promise<boolean> {
  const startMs = performance.now();
  const runAll = async (pace: Stage['pace']): Promise<readonly StageResult[]> => {
    const results: StageResult[] = [];
    for (const stage of options.stages.filter((each) => each.pace === pace)) {
      results.push(await runStage(stage, options, print));
    }
    return results;
  };
  const alone = await runAll('alone');
  const together = await Promise.all([runAll('busy'), runAll('waits'), runAll('computes')]);
  const results = [...alone, ...together.flat()];
  print('');
  for (const result of results) for (const line of describe(result)) print(line);
  for (const name of options.excluded) print(`NOT TESTED, because TEST_EXCLUDE names it: ${name}`);
  print(`${secondsSince(startMs)} s in total, on Node.js ${process.versions.node}`);
  return results.every(({ failed }) => failed.length === 0);
}

async function runStage(stage: Stage, options: ReleaseOptions, print: Print): Promise<StageResult> {
  const startMs = performance.now();
  const failed: Step[] = [];
  for (const step of stage.steps(options)) {
    if (!(await runStep(stage, step, print))) failed.push(step);
  }
  return { stage, failed, seconds: secondsSince(startMs) };
}

/** A stage that computes has the lowest priority, and prints a step's output in one piece. */
function runStep({ name, isGate, pace }: Stage, step: Step, print: Print): Promise<boolean> {
  const isBackground = pace === 'computes';
  const [file = '', ...args] = [...(isBackground ? ['nice', '-n', '19'] : []), ...step.command];
  const heading = `\n== ${name}: ${step.command.join(' ')}`;
  if (!isBackground) print(heading);
  const env = {
    ...(isGate ? gateEnvironment() : process.env),
    // With `CI`, a test fails if something that it needs is missing, instead of being skipped.
    CI: 'true',
    // The stages start thousands of processes, and the cache saves a quarter of each start.
    ...(!isBackground && { NODE_COMPILE_CACHE: resolvePath('node_modules/.cache/compiled') }),
    ...step.env,
  };
  const output = isBackground ? 'pipe' : 'inherit';
  const startMs = performance.now();
  const child = spawn(file, args, { stdio: ['ignore', output, output], env });
  const chunks: Buffer[] = [];
  for (const stream of [child.stdout, child.stderr]) stream?.on('data', (it) => chunks.push(it));
  child.on('error', (error) => print(`cannot start ${file}: ${error.message}`));
  return new Promise((resolve) => {
    child.on('close', (code) => {
      if (isBackground) print(`${heading}\n${Buffer.concat(chunks)}`);
      print(`== ${name}: the step ${verdictOf(code === 0)} in ${secondsSince(startMs)} s`);
      resolve(code === 0);
    });
  });
}

/** Removes the variables that change the seeds, lengths or targets of tests. */
function gateEnvironment(): NodeJS.ProcessEnv {
  const kept = Object.entries(process.env).filter(([name]) => !/^(FENCEPOST|COMPAT)_/.test(name));
  return Object.fromEntries(kept);
}

function describe({ stage, failed, seconds }: StageResult): readonly string[] {
  return [
    `${stage.name}: ${verdictOf(failed.length === 0)} in ${seconds} s`,
    ...failed.map(({ command }) => `  failed: ${command.join(' ')}`),
  ];
}

function verdictOf(hasPassed: boolean): string {
  return hasPassed ? 'passed' : 'FAILED';
}

function secondsSince(startMs: number): number {
  return Math.round((performance.now() - startMs) / 1_000);
}
