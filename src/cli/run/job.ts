import { type ChildProcess, type StdioOptions, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { FencepostError, messageOf } from '../../base/errors.ts';
import { exitCodes, writeError } from '../exit-codes.ts';
import { JobProcesses, jobVariable, markerVariable, signalAll, targetOf } from './job-processes.ts';

/** After SIGTERM, a process gets SIGKILL if it takes longer than this to exit. */
const stopMsMax = 10_000;

/** A command and the processes that it starts. */
export class Job {
  readonly #id = randomUUID();
  readonly #processes = new JobProcesses(this.#id, process.pid);
  readonly #descriptors = inheritedDescriptors();
  #guard: ChildProcess | undefined;
  /** The last `until` line for the guard. */
  #deadline = '';
  #isClosed = false;
  readonly #graceMs: number;
  readonly #isQuiet: boolean;
  /**
   * Whether the command has its own process group. At a terminal it has none, because only the
   * foreground group can ask for a password.
   */
  readonly #isGroup = !hasTerminal();
  /** Resolves when the guard runs. @throws FencepostError `BAD_OPTION` if it can't be started */
  readonly guarded: Promise<void>;
  #child: ChildProcess | undefined;
  #isInterrupted = false;
  #isCutShort = false;

  /** Starts the guard (`job-guard.ts`). Call `close` at the end. */
  constructor(ttlMs: number, isQuiet = false) {
    this.#isQuiet = isQuiet;
    // The client trusts a lease for 90 % of its time. Use most of the rest to stop.
    this.#graceMs = Math.min(0.08 * ttlMs, stopMsMax);
    this.guarded = this.#startGuard();
  }

  /** Whether the command had succeeded, but the processes that it left were then interrupted. */
  get isCutShort(): boolean {
    return this.#isCutShort;
  }

  /** Makes the guard stop the job after this time, unless it is called again. */
  allow(trustedMs: number): void {
    const nowMs = Number(process.hrtime.bigint() / 1_000_000n);
    this.#deadline = `until ${Math.floor(nowMs + trustedMs)}\n`;
    this.#guard?.stdin?.write(this.#deadline);
  }

  /**
   * Returns the command's exit code, as a shell does, once all processes have ended.
   *
   * @param allowsDaemons whether the other processes continue if the command ends on its own
   */
  async run(
    words: readonly string[],
    variables: NodeJS.ProcessEnv,
    allowsDaemons: boolean,
  ): Promise<number> {
    const exitCode = await this.#runCommand(words, variables);
    if (allowsDaemons && !this.#isInterrupted) {
      this.close();
      return exitCode;
    }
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
    if (this.#isClosed) return;
    this.#isInterrupted = true;
    // The guard takes over only if this process is stopped now. A second SIGTERM could interrupt
    // the command while it cleans up.
    this.allow(this.#graceMs);
    await this.#processes.stop(this.#graceMs);
  }

  close(): void {
    this.#isClosed = true;
    this.#guard?.kill('SIGKILL');
  }

  async #startGuard(): Promise<void> {
    const program = fileURLToPath(new URL('./job-guard.js', import.meta.url));
    // This process may be stopped before it can write to the guard's input.
    const firstLines = this.#commandLine() + this.#deadline;
    const guard = spawn(process.execPath, [program, this.#id, `${this.#graceMs}`, firstLines], {
      stdio: ['pipe', 'pipe', 'ignore'],
      detached: true,
      // Reading a system's certificates can take longer than the rest of the guard's start.
      env: { ...process.env, NODE_OPTIONS: '', NODE_EXTRA_CA_CERTS: undefined },
    });
    this.#guard = guard;
    await new Promise((resolve, reject) => {
      const fail = (cause: unknown): void =>
        reject(new FencepostError('BAD_OPTION', `can't start the guard ${program}`, cause));
      guard.on('error', fail).on('exit', fail).stdout.once('data', resolve);
      guard.stdin.on('error', () => {});
    });
    // With code 0, the guard has stopped the job.
    guard.on('exit', (code) => code === 0 || this.#replaceGuard('the guard process has died'));
  }

  #replaceGuard(reason: string): void {
    if (this.#isClosed) return;
    writeError(`${reason}; starting another one`);
    this.#startGuard().catch((failure: unknown) => {
      setTimeout(() => this.#replaceGuard(messageOf(failure)), guardRetryMs).unref();
    });
  }

  /** Names the command to the guard, unless another process may have its id by now. */
  #commandLine(): string {
    const { group } = this.#processes;
    if (group !== undefined) return `group ${group}\n`;
    const { pid, exitCode, signalCode } = this.#child ?? {};
    return pid !== undefined && exitCode === null && signalCode === null ? `command ${pid}\n` : '';
  }

  async #runCommand(
    [file = '', ...args]: readonly string[],
    variables: NodeJS.ProcessEnv,
  ): Promise<number> {
    // Ctrl-Z would suspend only this process, which must extend the lock.
    if (this.#isGroup) process.on('SIGTSTP', () => {});
    const jobs = `${process.env[jobVariable] ?? ''} ${this.#id}`.trim();
    const marker = openMarker(this.#id);
    const own = { [jobVariable]: jobs, [markerVariable]: marker?.at.toString() };
    const env = { ...callerEnvironment(), ...variables, ...own };
    try {
      const stdio = stdioOf(this.#descriptors, marker);
      this.#child = spawn(file, args, { stdio, detached: this.#isGroup, env });
      const { pid } = this.#child;
      if (pid !== undefined) {
        this.#processes.addCommand(pid, this.#isGroup);
        this.#guard?.stdin?.write(this.#commandLine());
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
    } finally {
      if (marker !== undefined) fs.closeSync(marker.descriptor);
    }
  }

  /** Lets the processes that a successful command has left in the background finish their work. */
  async #waitForOthers(): Promise<void> {
    for (let count = 0; !this.#isInterrupted; count += 1) {
      const pids = this.#processes.list();
      if (pids.length === 0) return;
      if (count === quickPollCount && !this.#isQuiet) {
        writeError(
          `the command has ended; keeping the lock until its processes do: ${pids.join(' ')}. ` +
            'If they may continue without the lock, use --allow-daemons',
        );
      }
      await sleep(count < quickPollCount ? 50 : 250);
      this.#isCutShort = this.#isInterrupted;
    }
  }
}

/** Programs such as ssh ask for passwords through this file, even if their input is a pipe. */
function hasTerminal(): boolean {
  try {
    fs.closeSync(fs.openSync('/dev/tty', 'r'));
    return true;
  } catch {
    return false;
  }
}

const quickPollCount = 40;

const guardRetryMs = 1_000;

/** As in a shell. */
export function exitCodeOfSignal(signal: NodeJS.Signals): number {
  return 128 + constants.signals[signal];
}

/** Returns the environment that `bin/tools/launcher.sh` has saved, or else that of this process. */
function callerEnvironment(): NodeJS.ProcessEnv {
  const partAt = (at: number): string | undefined => process.env[`_FENCEPOST_ENVIRONMENT_${at}`];
  let saved = '';
  for (let at = 0; partAt(at) !== undefined; at += 1) saved += partAt(at);
  if (saved === '') return process.env;
  const text = Buffer.from(saved, 'base64').toString();
  return Object.fromEntries(
    Array.from(text.matchAll(/([^=\0]+)=([^\0]*)/g), ([, name, value]) => [name, value]),
  );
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

interface Marker {
  readonly descriptor: number;
  /** Its number in the command. */
  readonly at: number;
}

/** Shell scripts use numbers up to 255. */
const markerNumberMin = 300;

/** Opens a deleted file for all processes of a job to inherit. Only Linux can list its users. */
function openMarker(id: string): Marker | undefined {
  if (process.platform !== 'linux') return undefined;
  let at = markerNumberMin;
  // Keep the marker of an enclosing job.
  while (targetOf(at) !== '') at += 1;
  let problem = 'the limit of open files is too low';
  for (const folder of [tmpdir(), '/dev/shm']) {
    try {
      // Node.js needs some higher numbers while it starts the command.
      const limit = /open files +(\d+)/.exec(fs.readFileSync('/proc/self/limits', 'latin1'))?.[1];
      if (Number(limit) < at + 2 * descriptorCount) break;
      const file = join(folder, `fencepost-job-${id}`);
      const descriptor = fs.openSync(file, fs.constants.O_CREAT | fs.constants.O_EXCL, 0o600);
      fs.unlinkSync(file);
      return { descriptor, at };
    } catch (failure) {
      problem = messageOf(failure);
    }
  }
  writeError(`background processes that change their environment may be missed: ${problem}`);
  return undefined;
}

function stdioOf(descriptors: ReadonlyMap<number, string>, marker?: Marker): StdioOptions {
  const isKept = (at: number): boolean => descriptors.get(at) === targetOf(at);
  const length = Math.max(2, marker?.at ?? 0, ...descriptors.keys()) + 1;
  return Array.from({ length }, (_, at) => {
    if (at === marker?.at) return marker.descriptor;
    return at <= 2 ? 'inherit' : isKept(at) ? at : 'ignore';
  });
}
