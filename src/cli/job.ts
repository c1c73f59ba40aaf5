import { type ChildProcess, type StdioOptions, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import { constants } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { isatty } from 'node:tty';
import { fileURLToPath } from 'node:url';
import { FencepostError } from '../base/errors.ts';
import { exitCodes, writeError } from './exit-codes.ts';
import { JobProcesses, jobVariable, signalAll } from './job-processes.ts';

/** After SIGTERM, a process gets SIGKILL if it takes longer than this to exit. */
const stopMsMax = 10_000;

/** A command and the processes that it starts. */
export class Job {
  readonly #id = randomUUID();
  readonly #processes = new JobProcesses(this.#id);
  readonly #descriptors = inheritedDescriptors();
  readonly #guard: ChildProcess;
  readonly #graceMs: number;
  /**
   * Whether the command has its own process group. At a terminal it has none, because only the
   * foreground group can ask for a password.
   */
  readonly #isGroup = !isatty(0);
  /** Resolves when the guard runs. @throws FencepostError `BAD_OPTION` if it can't be started */
  readonly guarded: Promise<void>;
  #child: ChildProcess | undefined;
  #isInterrupted = false;

  /** Starts the guard (`job-guard.ts`). Call `close` at the end. */
  constructor(ttlMs: number) {
    // The client trusts a lease for 90 % of its time. Use most of the rest to stop.
    this.#graceMs = Math.min(0.08 * ttlMs, stopMsMax);
    const program = fileURLToPath(new URL('./job-guard.js', import.meta.url));
    const guard = spawn(process.execPath, [program, this.#id, `${this.#graceMs}`], {
      stdio: ['pipe', 'pipe', 'ignore'],
      detached: true,
      env: { ...process.env, NODE_OPTIONS: '' },
    });
    guard.stdin.on('error', () => {});
    this.#guard = guard;
    this.guarded = new Promise((resolve, reject) => {
      const fail = (cause: unknown): void =>
        reject(new FencepostError('BAD_OPTION', `can't start the guard ${program}`, cause));
      guard
        .on('error', fail)
        .on('exit', fail)
        .stdout.once('data', () => resolve());
    });
  }

  /** Makes the guard stop the job after this time, unless it is called again. */
  allow(trustedMs: number): void {
    const nowMs = Number(process.hrtime.bigint() / 1_000_000n);
    this.#guard.stdin?.write(`until ${Math.floor(nowMs + trustedMs)}\n`);
  }

  /** Returns the command's exit code, as a shell does, once all processes have ended. */
  async run(words: readonly string[], variables: NodeJS.ProcessEnv): Promise<number> {
    const exitCode = await this.#runCommand(words, variables);
    if (exitCode === 0) await this.#waitForOthers();
    await this.#processes.stop(stopMsMax);
    return exitCode;
  }

  forward(signal: NodeJS.Signals): void {
    const { pid, exitCode, signalCode } = this.#child ?? {};
    const isUserSignal = signal === 'SIGUSR1' || signal === 'SIGUSR2';
    this.#isInterrupted ||= !isUserSignal;
    if (pid === undefined || exitCode !== null || signalCode !== null) return;
    if (this.#isGroup) signalAll([-pid], signal);
    else if (isUserSignal) signalAll([pid], signal);
    // A terminal sends SIGINT and SIGQUIT to the command as well.
    else if (signal === 'SIGTERM' || signal === 'SIGHUP') signalAll(this.#processes.list(), signal);
  }

  /** Stops all processes before the lease expires. */
  async stop(): Promise<void> {
    // The guard takes over only if this process is stopped now. A second SIGTERM could interrupt
    // the command while it cleans up.
    this.allow(this.#graceMs);
    await this.#processes.stop(this.#graceMs);
  }

  close(): void {
    this.#guard.kill('SIGKILL');
  }

  async #runCommand(
    [file = '', ...args]: readonly string[],
    variables: NodeJS.ProcessEnv,
  ): Promise<number> {
    // Ctrl-Z would suspend only this process, which must extend the lock.
    if (this.#isGroup) process.on('SIGTSTP', () => {});
    const jobs = `${process.env[jobVariable] ?? ''} ${this.#id}`.trim();
    const env = { ...process.env, ...variables, [jobVariable]: jobs };
    try {
      const stdio = stdioOf(this.#descriptors);
      this.#child = spawn(file, args, { stdio, detached: this.#isGroup, env });
      const { pid } = this.#child;
      if (pid !== undefined) {
        this.#guard.stdin?.write(`${this.#isGroup ? 'group' : 'command'} ${pid}\n`);
        this.#processes.addCommand(pid, this.#isGroup);
      }
      const [code, signal] = await once(this.#child, 'exit');
      return signal === null ? code : exitCodeOfSignal(signal);
    } catch (failure) {
      const { code, message } = failure as NodeJS.ErrnoException;
      if (code === 'ENOENT') {
        writeError(`command not found: ${file}`);
        return exitCodes.notFound;
      }
      writeError(`can't run '${file}': ${code === 'EACCES' ? 'permission denied' : message}`);
      return exitCodes.notExecutable;
    }
  }

  /** Lets the processes that a successful command has left in the background finish their work. */
  async #waitForOthers(): Promise<void> {
    for (let count = 0; !this.#isInterrupted; count += 1) {
      const pids = this.#processes.list();
      if (pids.length === 0) return;
      if (count === quickPollCount) {
        writeError(
          `the command has ended; keeping the lock until its processes do: ${pids.join(' ')}. ` +
            `Start a service that may continue with: env -u ${jobVariable} setsid -f …`,
        );
      }
      await sleep(count < quickPollCount ? 50 : 250);
    }
  }
}

const quickPollCount = 40;

/** As in a shell. */
export function exitCodeOfSignal(signal: NodeJS.Signals): number {
  return 128 + constants.signals[signal];
}

/**
 * Returns what the open descriptors from 3 on refer to, on Linux. Node.js would close them in a
 * child. Its own are anonymous, or pipes of which it has both ends.
 */
function inheritedDescriptors(): ReadonlyMap<number, string> {
  const all = Array.from({ length: descriptorCount }, (_, at) => targetOf(at));
  const isOwn = (target: string): boolean =>
    target.startsWith('anon_inode:') ||
    (target.startsWith('pipe:') &&
      all.indexOf(target) > 2 &&
      all.indexOf(target) !== all.lastIndexOf(target));
  return new Map([...all.entries()].filter(([at, target]) => at > 2 && target && !isOwn(target)));
}

/** Node.js leaves higher descriptors open in a child. */
const descriptorCount = 48;

function stdioOf(descriptors: ReadonlyMap<number, string>): StdioOptions {
  const isKept = (at: number): boolean => descriptors.get(at) === targetOf(at);
  const length = Math.max(2, ...descriptors.keys()) + 1;
  return Array.from({ length }, (_, at) => (at <= 2 ? 'inherit' : isKept(at) ? at : 'ignore'));
}

function targetOf(descriptor: number): string {
  try {
    return fs.readlinkSync(`/proc/self/fd/${descriptor}`);
  } catch {
    return '';
  }
}
