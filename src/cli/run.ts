import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { constants } from 'node:os';
import { isatty } from 'node:tty';
import { FencepostError, messageOf } from '../base/errors.ts';
import { LockTimeoutError } from '../client/errors.ts';
import type { Lock } from '../client/lock.ts';
import { pause } from '../client/nodes.ts';
import { formatDuration } from './duration.ts';
import { exitCodes, writeError } from './exit-codes.ts';
import type { Action, Context, LockOptions } from './lock-commands.ts';
import { Output } from './output.ts';

const forwardedSignals = ['SIGTERM', 'SIGINT', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2'] as const;

/** After SIGTERM, a process gets SIGKILL if it takes longer than this to exit. */
const stopMsMax = 10_000;

const pollMs = 20;

/**
 * `fencepost run`: runs a command while holding a lock.
 *
 * @returns the exit code of the command, but never 0 if the lock was lost before the command ended
 */
export const run: Action = async (context, [name = '', ...words], options) => {
  // Windows has no process groups to signal, and no shell for the guard.
  if (process.platform === 'win32') {
    const why = "it couldn't stop all processes of the command if the lock is lost";
    throw new FencepostError('BAD_OPTION', `'run' doesn't work on Windows: ${why}; use WSL`);
  }
  const interrupted = new AbortController();
  let handleSignal = (signal: NodeJS.Signals): void => interrupted.abort(signal);
  for (const signal of forwardedSignals) process.on(signal, () => handleSignal(signal));
  let lock: Lock;
  try {
    // Standard output belongs to the command.
    const output = context.isJson ? new Output(process.stderr, true) : undefined;
    lock = await acquire({ ...context, output, signal: interrupted.signal }, name, options);
  } catch (failure) {
    if (!interrupted.signal.aborted) throw failure;
    return exitCodeOfSignal(interrupted.signal.reason);
  }
  const job = new Job();
  handleSignal = (signal) => job.forward(signal);
  let stopped: Promise<void> | undefined;
  lock.signal.addEventListener('abort', () => {
    writeError(`${lock.signal.reason.message}; stopping the command`);
    // The client trusts a lease for 90 % of its time. Use the rest to stop before it expires.
    stopped = job.stop(Math.min(options.ttl / 10, stopMsMax));
  });
  const exitCode = await job.run(words, { FENCEPOST_TOKEN: String(lock.token) });
  await stopped;
  return (await release(lock, options)) ? exitCode : exitCode || exitCodes.failed;
};

/** Acquires a lock, and prints its owner and token. */
export async function acquire(
  { client, signal, output }: Pick<Context, 'client' | 'signal'> & { output: Output | undefined },
  name: string,
  { ttl: ttlMs, wait: waitMs, ...options }: LockOptions,
): Promise<Lock> {
  try {
    const lock = await client.acquire(name, {
      ttlMs,
      waitMs,
      ...options,
      ...(signal && { signal }),
    });
    const { token, owner } = lock;
    output?.print({ name, isAcquired: true, token, owner }, `${owner} ${token}`);
    return lock;
  } catch (failure) {
    if (failure instanceof LockTimeoutError) output?.print({ name, isAcquired: false });
    throw failure;
  }
}

/** Returns whether the lock was held until now. */
async function release(lock: Lock, { ttl }: LockOptions): Promise<boolean> {
  const wasLost = lock.signal.aborted;
  try {
    if ((await lock.release()) || wasLost) return !wasLost;
    writeError(`lock '${lock.name}' was lost before the command ended`);
    return false;
  } catch (failure) {
    const reason = messageOf(failure);
    const expiry = `it expires within ${formatDuration(ttl)}`;
    if (!wasLost) writeError(`can't release lock '${lock.name}', ${expiry}: ${reason}`);
    return !wasLost;
  }
}

/** A command and the processes that it starts. */
class Job {
  #child: ChildProcess | undefined;
  /**
   * Whether the command has its own process group, so that signals also reach the processes that it
   * starts. At a terminal it has none, because only the foreground group can ask for a password.
   */
  readonly #isGroup = !isatty(0);

  /** Returns the exit code, as a shell does. */
  async run(
    [file = '', ...args]: readonly string[],
    variables: NodeJS.ProcessEnv,
  ): Promise<number> {
    // Ctrl-Z would suspend only this process, which must extend the lock.
    if (this.#isGroup) process.on('SIGTSTP', () => {});
    const env = { ...process.env, ...variables };
    const guard = startGuard();
    try {
      this.#child = spawn(file, args, { stdio: 'inherit', detached: this.#isGroup, env });
      guard.stdin?.write(`${this.#target}\n`);
      const [code, signal] = await once(this.#child, 'exit');
      if (signal === null) return code;
      // The processes that the command started may still be running.
      await this.stop(stopMsMax);
      return exitCodeOfSignal(signal);
    } catch (failure) {
      const { code, message } = failure as NodeJS.ErrnoException;
      if (code === 'ENOENT') {
        writeError(`command not found: ${file}`);
        return exitCodes.notFound;
      }
      writeError(`can't run '${file}': ${code === 'EACCES' ? 'permission denied' : message}`);
      return exitCodes.notExecutable;
    } finally {
      guard.kill('SIGKILL');
    }
  }

  forward(signal: NodeJS.Signals): void {
    // A terminal sends these signals to the command as well.
    const isFromTerminal = signal === 'SIGINT' || signal === 'SIGQUIT';
    if (this.#isGroup || !isFromTerminal) this.#send(signal);
  }

  /** Sends SIGTERM, and SIGKILL after `msMax`. */
  async stop(msMax: number): Promise<void> {
    const endMs = performance.now() + msMax;
    this.#send('SIGTERM');
    while (this.#send(0) && performance.now() < endMs) await pause(pollMs);
    this.#send('SIGKILL');
  }

  /** The process or, as a negative number, the process group that gets the signals. */
  get #target(): number {
    const pid = this.#child?.pid ?? Number.NaN;
    return this.#isGroup ? -pid : pid;
  }

  /** Returns false if all processes have exited. Signal 0 only checks that. */
  #send(signal: NodeJS.Signals | 0): boolean {
    const { exitCode = null, signalCode = null } = this.#child ?? {};
    const hasExited = exitCode !== null || signalCode !== null;
    // The group can outlive the command. A single process can't, and its id may be used again.
    if (hasExited && !this.#isGroup) return false;
    try {
      return process.kill(this.#target, signal);
    } catch {
      return false;
    }
  }
}

/**
 * Starts a shell that stops the command if this process is killed and can't extend the lock any
 * more. The shell reads the target of the signals, and then reaches the end of its standard input.
 * It starts before the command, which is therefore unguarded only until its id has been written.
 */
function startGuard(): ChildProcess {
  const script =
    'read -r pid && read -r _; kill -s TERM -- "$pid" && sleep 5 && kill -s KILL -- "$pid"';
  const guard = spawn('sh', ['-c', script], {
    stdio: ['pipe', 'ignore', 'ignore'],
    detached: true,
  });
  guard.stdin.on('error', () => {});
  return guard.on('error', () => {});
}

/** As in a shell. */
function exitCodeOfSignal(signal: NodeJS.Signals): number {
  return 128 + constants.signals[signal];
}
