import { spawnSync } from 'node:child_process';
import type { ReleaseOptions } from './options.ts';
import { CommitResults, type StepResult } from './results.ts';
import type { Stage, Step } from './stages.ts';

type Print = (line: string) => void;

interface Run {
  readonly options: ReleaseOptions;
  readonly results: CommitResults | undefined;
  readonly print: Print;
}

interface Outcome extends StepResult {
  readonly isReused: boolean;
}

/**
 * Runs every step of the stages, even after a failure, except for the gate's steps that have
 * already passed on the commit of `checkout`. Returns whether all of them passed.
 */
export function runStages(options: ReleaseOptions, checkout: string, print: Print): boolean {
  const results = CommitResults.open(checkout);
  const stages = options.stages.map((stage) => ({
    name: stage.name,
    outcomes: stage.steps(options).map((step) => runStep(stage, step, { options, results, print })),
  }));
  print('');
  if (options.stages.some(({ isGate }) => isGate)) {
    print(
      results?.isCurrent() === true
        ? `commit ${results.commit}; its results are in ${results.file}`
        : 'the checkout is not a clean commit, so this run cannot be resumed or approve a release',
    );
  }
  for (const { name, outcomes } of stages) print(`${name}: ${describe(outcomes)}`);
  return stages.every(({ outcomes }) => outcomes.every(({ hasPassed }) => hasPassed));
}

function runStep({ isGate }: Stage, step: Step, { options, results, print }: Run): Outcome {
  const record = isGate && step.isSetup !== true ? results : undefined;
  const earlier = record?.find(step);
  const [file = '', ...args] = step.command;
  if (earlier?.hasPassed === true && !options.isFresh) {
    print(`\n== passed earlier: ${step.command.join(' ')}`);
    return { ...earlier, isReused: true };
  }
  print(`\n== ${step.command.join(' ')}`);
  const startMs = performance.now();
  const env = { ...(isGate ? gateEnvironment() : process.env), ...step.env };
  const { status, error } = spawnSync(file, args, { stdio: 'inherit', env });
  if (error !== undefined) print(`cannot start ${file}: ${error.message}`);
  const result = {
    hasPassed: status === 0,
    seconds: Math.round((performance.now() - startMs) / 1_000),
    failureCount: (earlier?.failureCount ?? 0) + (status === 0 ? 0 : 1),
  };
  record?.record(step, result);
  return { ...result, isReused: false };
}

/**
 * Removes the variables that change the seeds, lengths or targets of tests. With `CI`, tests that
 * need the git history fail without it, instead of being skipped.
 */
function gateEnvironment(): NodeJS.ProcessEnv {
  const kept = Object.entries(process.env).filter(([name]) => !/^(FENCEPOST|COMPAT)_/.test(name));
  return { ...Object.fromEntries(kept), CI: 'true' };
}

function describe(outcomes: readonly Outcome[]): string {
  const sum = (numberOf: (outcome: Outcome) => number): number =>
    outcomes.reduce((total, outcome) => total + numberOf(outcome), 0);
  const hasPassed = outcomes.every((outcome) => outcome.hasPassed);
  const reusedCount = sum(({ isReused }) => Number(isReused));
  const failureCount = sum((outcome) => outcome.failureCount);
  return [
    `${hasPassed ? 'passed' : 'FAILED'} in ${sum(({ seconds }) => seconds)} s`,
    ...(reusedCount > 0 ? [`${reusedCount} of ${outcomes.length} steps in an earlier run`] : []),
    ...(hasPassed && failureCount > 0 ? [`failed attempts: ${failureCount}`] : []),
  ].join(', ');
}
