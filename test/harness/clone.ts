import { exec } from 'node:child_process';
import { cpSync, existsSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { repositoryFolder } from './product.ts';

/** Copies the files that a clone would have, including uncommitted changes. */
export async function copyWorkingTree(clone: string): Promise<void> {
  const root = repositoryFolder();
  const files = await shell(root, 'git ls-files --cached --others --exclude-standard');
  for (const file of files.trim().split('\n')) {
    if (existsSync(join(root, file))) cpSync(join(root, file), join(clone, file));
  }
}

/** Returns the variables of a user's shell, without those that `npm run` and Vitest have set. */
export function userVariables(): NodeJS.ProcessEnv {
  const ofThisRun =
    /^npm_(config_(local_prefix|prefix|global_prefix)|package_|lifecycle_)|^NODE_ENV$/;
  const inherited = Object.entries(process.env).filter(([name]) => !ofThisRun.test(name));
  const path = process.env.PATH?.split(':').filter((each) => !each.endsWith('node_modules/.bin'));
  return { ...Object.fromEntries(inherited), PATH: path?.join(':') };
}

/** Runs a command as in a user's shell, and returns its output. */
export async function shell(cwd: string, command: string, variables = {}): Promise<string> {
  const env = { ...userVariables(), ...variables };
  const { stdout, stderr } = await promisify(exec)(command, { cwd, env }).catch((failure) => {
    throw new Error(`${failure.message}\n${failure.stdout}`);
  });
  return stdout + stderr;
}
