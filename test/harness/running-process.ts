import { type ChildProcess, spawn } from 'node:child_process';
import { productEnvironment } from './product.ts';

export interface ProcessOptions {
  readonly command: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  /** Opens a message channel to the process. */
  readonly channel?: boolean;
  /**
   * Runs the process in its own session. Linux shares the CPU between sessions (autogroup), so a
   * busy node takes less CPU time from the others.
   */
  readonly ownSession?: boolean;
}

export interface ExitStatus {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

/** Enough output to explain why the process exited. */
const outputCharsMax = 1_000_000;

/** Processes that are killed when this one exits. */
const running = new Set<ChildProcess>();
process.once('exit', () => {
  for (const child of running) child.kill('SIGKILL');
});

/** A child process, from its start to its exit. */
export class RunningProcess {
  readonly child: ChildProcess;
  readonly #ended: Promise<ExitStatus>;
  #output = '';
  #isExpectedToEnd = false;

  constructor({ command, env = {}, channel = false, ownSession = false }: ProcessOptions) {
    const [name = '', ...args] = command;
    const child = spawn(name, args, {
      stdio: ['ignore', 'pipe', 'pipe', channel ? 'ipc' : 'ignore'],
      // Older builds ignore an unknown variable, but not an unknown flag.
      env: { FENCEPOST_HTTP_PORT: '0', ...productEnvironment(), ...env },
      detached: ownSession,
    });
    const collect = (chunk: Buffer): void => {
      this.#output = `${this.#output}${chunk.toString('utf8')}`.slice(-outputCharsMax);
    };
    child.stdout?.on('data', collect);
    child.stderr?.on('data', collect);
    running.add(child);
    this.child = child;
    this.#ended = new Promise((resolve) => {
      // A command that cannot be started reports `error` and never `exit`.
      child.once('error', (error) => {
        this.#output += `${error.message}\n`;
        resolve({ code: null, signal: null });
      });
      child.once('exit', (code, signal) => {
        running.delete(child);
        resolve({ code, signal });
      });
    });
  }

  /**
   * Also correct with launchers such as `ip netns exec`: they exec the command, which keeps their
   * pid.
   */
  get pid(): number {
    return this.child.pid ?? -1;
  }

  /** The combined standard output and standard error so far. */
  get output(): string {
    return this.#output;
  }

  get isRunning(): boolean {
    return this.child.exitCode === null && this.child.signalCode === null && this.pid !== -1;
  }

  /** Whether the process has exited without a call to `end`. */
  get hasCrashed(): boolean {
    return !this.isRunning && !this.#isExpectedToEnd;
  }

  /** Sends a signal without waiting for the exit. */
  signal(name: NodeJS.Signals): void {
    this.child.kill(name);
  }

  /** Resolves when the process has exited. */
  ended(): Promise<ExitStatus> {
    return this.#ended;
  }

  /** Sends the signal and waits for the exit. */
  async end(name: NodeJS.Signals): Promise<ExitStatus> {
    this.#isExpectedToEnd = true;
    if (this.isRunning) this.child.kill(name);
    return await this.#ended;
  }
}
