import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import type { Endpoint } from '../adapters/lock-client.ts';

export interface CliResult {
  readonly code: number | null;
  readonly output: string;
  readonly errors: string;
}

/** Much longer than any test takes on an idle machine. */
const cliMsMax = 20_000;

export function findRedisCli(): string | undefined {
  const version = spawnSync('redis-cli', ['--version'], { encoding: 'utf8' });
  return version.status === 0 ? version.stdout.trim() : undefined;
}

/** Runs redis-cli until it exits. */
export async function runRedisCli(
  endpoint: Endpoint,
  args: readonly string[],
  input: string | Buffer = '',
): Promise<CliResult> {
  const cli = spawn('redis-cli', [...addressOf(endpoint), ...args], { timeout: cliMsMax });
  return await collect(cli, input);
}

/** Runs redis-cli interactively in a terminal. */
export async function runInteractive(endpoint: Endpoint, lines: string): Promise<CliResult> {
  const command = ['redis-cli', ...addressOf(endpoint)].join(' ');
  // script(1) from util-linux provides the terminal.
  const cli = spawn('script', ['--quiet', '--return', '--command', command, '/dev/null'], {
    timeout: cliMsMax,
    env: { ...process.env, TERM: 'dumb', REDISCLI_HISTFILE: '/dev/null' },
  });
  return await collect(cli, lines);
}

export interface RunningCli {
  /** Resolves when the output matches, and rejects if redis-cli exits first. */
  waitFor(pattern: RegExp): Promise<void>;
  kill(): void;
}

export function startRedisCli(endpoint: Endpoint, args: readonly string[]): RunningCli {
  const cli = spawn('redis-cli', [...addressOf(endpoint), ...args], { timeout: cliMsMax });
  let output = '';
  const watchers = new Set<() => void>();
  const notify = (): void => {
    for (const watcher of watchers) {
      watcher();
    }
  };
  cli.stdout.on('data', (chunk: Buffer) => {
    output += chunk.toString('latin1');
    notify();
  });
  cli.once('close', notify);
  return {
    waitFor: (pattern) =>
      new Promise((resolve, reject) => {
        const check = (): void => {
          if (pattern.test(output)) {
            watchers.delete(check);
            resolve();
          } else if (cli.exitCode !== null || cli.signalCode !== null) {
            reject(new Error(`redis-cli exited before its output matched ${pattern}:\n${output}`));
          }
        };
        watchers.add(check);
        check();
      }),
    kill: () => {
      cli.kill('SIGKILL');
    },
  };
}

function addressOf({ host, port }: Endpoint): string[] {
  return ['-h', host, '-p', String(port)];
}

function collect(cli: ChildProcess, input: string | Buffer): Promise<CliResult> {
  return new Promise((resolve, reject) => {
    let output = '';
    let errors = '';
    cli.stdout?.on('data', (chunk: Buffer) => {
      output += chunk.toString('latin1');
    });
    cli.stderr?.on('data', (chunk: Buffer) => {
      errors += chunk.toString('latin1');
    });
    cli.once('error', reject);
    cli.once('close', (code) => resolve({ code, output, errors }));
    // redis-cli may exit before it has read all of its input.
    cli.stdin?.on('error', () => undefined);
    cli.stdin?.end(input);
  });
}
