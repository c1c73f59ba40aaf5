import { spawn } from 'node:child_process';
import type { ReleaseOptions } from './options.ts';
import type { Stage, Step } from './stages.ts';

type Print = (line: string) => void;

interface StageResult {
  readonly stage: Stage;
  readonly failed: readonly Step[];
  readonly seconds: number;
}

/** Runs the steps of the stages in turn, even after a failure. Returns whether all have passed. */
export async function runStages(options: ReleaseOptions, print: Print): Promise<boolean> {
  const startMs = performance.now();
  const results: StageResult[] = [];
  for (const stage of options.stages) results.push(await runStage(stage, options, print));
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

function runStep({ name, isGate }: Stage, step: Step, print: Print): Promise<boolean> {
  const [file = '', ...args] = step.command;
  print(`\n== ${name}: ${step.command.join(' ')}`);
  const env = {
    ...(isGate ? gateEnvironment() : process.env),
    // With `CI`, a test fails if something that it needs is missing, instead of being skipped.
    CI: 'true',
    ...step.env,
  };
  const startMs = performance.now();
  const child = spawn(file, args, { stdio: ['ignore', 'inherit', 'inherit'], env });
  child.on('error', (error) => print(`cannot start ${file}: ${error.message}`));
  return new Promise((resolve) => {
    child.on('close', (code) => {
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
