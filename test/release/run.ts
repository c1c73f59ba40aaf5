import { spawnSync } from 'node:child_process';
import type { ReleaseOptions } from './options.ts';
import type { Stage, Step } from './stages.ts';

type Print = (line: string) => void;

/** Runs every step of the stages, even after a failure. Returns whether all of them passed. */
export function runStages(options: ReleaseOptions, print: Print): boolean {
  const results = options.stages.map((stage) => {
    const startMs = performance.now();
    const failed = stage.steps(options).filter((step) => !runStep(stage, step, print));
    return { name: stage.name, failed, seconds: Math.round((performance.now() - startMs) / 1_000) };
  });
  print('');
  for (const { name, failed, seconds } of results) {
    print(`${name}: ${failed.length === 0 ? 'passed' : 'FAILED'} in ${seconds} s`);
    for (const { command } of failed) print(`  failed: ${command.join(' ')}`);
  }
  return results.every(({ failed }) => failed.length === 0);
}

function runStep({ isGate }: Stage, step: Step, print: Print): boolean {
  const [file = '', ...args] = step.command;
  print(`\n== ${step.command.join(' ')}`);
  const env = { ...(isGate ? gateEnvironment() : process.env), ...step.env };
  const { status, error } = spawnSync(file, args, { stdio: 'inherit', env });
  if (error !== undefined) print(`cannot start ${file}: ${error.message}`);
  return status === 0;
}

/**
 * Removes the variables that change the seeds, lengths or targets of tests. With `CI`, tests that
 * need the git history fail without it, instead of being skipped.
 */
function gateEnvironment(): NodeJS.ProcessEnv {
  const kept = Object.entries(process.env).filter(([name]) => !/^(FENCEPOST|COMPAT)_/.test(name));
  return { ...Object.fromEntries(kept), CI: 'true' };
}
