import { spawnSync } from 'node:child_process';
import type { ReleaseOptions } from './options.ts';
import type { Step } from './stages.ts';

type Print = (line: string) => void;

/** Runs every step of the stages, even after a failure. Returns whether all of them passed. */
export function runStages(options: ReleaseOptions, print: Print): boolean {
  const results = options.stages.map(({ name, steps }) => {
    const startMs = performance.now();
    const failed = steps(options).filter((step) => !runStep(step, print));
    return { name, hasPassed: failed.length === 0, seconds: (performance.now() - startMs) / 1_000 };
  });
  print('');
  for (const { name, hasPassed, seconds } of results) {
    print(`${name}: ${hasPassed ? 'passed' : 'FAILED'} in ${Math.round(seconds)} s`);
  }
  return results.every(({ hasPassed }) => hasPassed);
}

function runStep({ command, env }: Step, print: Print): boolean {
  const [file = '', ...args] = command;
  print(`\n== ${command.join(' ')}`);
  const options = { stdio: 'inherit', env: { ...process.env, ...env } } as const;
  const { status, error } = spawnSync(file, args, options);
  if (error !== undefined) print(`cannot start ${file}: ${error.message}`);
  return status === 0;
}
