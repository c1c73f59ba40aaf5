import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { fencepostCommand, productEnvironment } from './product.ts';

/** A command that takes longer is killed, because it probably hangs. */
const runMsMax = 90_000;

export interface CommandResult {
  /** Null if the command was killed. */
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

export interface RunOptions {
  /** The standard input. */
  readonly input?: string;
  /** The user ID of the process. Only root can set it. */
  readonly uid?: number;
  readonly env?: Readonly<Record<string, string>>;
  /** The checkout whose build runs. By default, this one. */
  readonly build?: string | undefined;
}

/** Runs `fencepost` until it exits. */
export async function runFencepost(
  args: readonly string[],
  { input = '', uid, env = {}, build }: RunOptions = {},
): Promise<CommandResult> {
  const command = build === undefined ? fencepostCommand : join(build, 'bin/fencepost.js');
  const child = spawn(process.execPath, [command, ...args], {
    stdio: 'pipe',
    env: { ...productEnvironment(), ...env },
    ...(uid === undefined ? {} : { uid }),
  });
  let stdout = '';
  let stderr = '';
  child.stdout.on('data', (chunk: Buffer) => {
    stdout += chunk.toString('utf8');
  });
  child.stderr.on('data', (chunk: Buffer) => {
    stderr += chunk.toString('utf8');
  });
  // The command may exit before it has read its input.
  child.stdin.on('error', () => {});
  child.stdin.end(input);
  const killLater = setTimeout(() => child.kill('SIGKILL'), runMsMax);
  const code = await new Promise<number | null>((resolve) => child.once('close', resolve));
  clearTimeout(killLater);
  return { code, stdout, stderr };
}
