import { spawnSync } from 'node:child_process';
import { refusal } from './draft.ts';

/** Runs a program without a shell, and returns its output. */
export function runTool(
  name: 'npm' | 'openssl' | 'tar',
  args: readonly string[],
  cwd: string,
): string {
  const { error, status, stdout, stderr } = spawnSync(name, args, { cwd, encoding: 'utf8' });
  if (error !== undefined) throw refusal(`can't run ${name}; install it first (${error.message})`);
  if (status !== 0) throw refusal(`"${name} ${args[0]}" failed: ${stderr}`);
  return stdout;
}
