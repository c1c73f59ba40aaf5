import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

/** Returns a program's output, and rejects with that output if the program fails. */
export async function run(
  [program = '', ...args]: readonly string[],
  cwd: string,
  variables: Readonly<Record<string, string>> = {},
): Promise<string> {
  const env = { ...process.env, ...variables };
  const { stdout, stderr } = await promisify(execFile)(program, args, { cwd, env }).catch(
    (failure) => Promise.reject(new Error(`${failure.message}${failure.stdout}`)),
  );
  return stdout + stderr.replace(/^go: downloading .*\n/gm, '');
}
