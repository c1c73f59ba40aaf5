import fs from 'node:fs';
import { pathToFileURL } from 'node:url';

/*
 * Node loads this module into each process of the product before its own code (`--import`). It
 * shifts the wall clock, and interrupts a start between two of its writes. A signal from outside
 * would rarely arrive there, because most of a start is spent loading modules.
 */

/** The content of the variable `CARELESS_FAULTS`. */
export interface ProcessFaults {
  /** The file with the offset of the wall clock in milliseconds, if the clock may jump. */
  readonly clockFile: string | undefined;
  readonly interruption: Interruption | undefined;
}

export interface Interruption {
  readonly signal: 'SIGKILL' | 'SIGINT';
  /** The signal follows this many renames and syncs. */
  readonly stepCount: number;
}

/** A start that needs fewer steps gets its signal this long after it has loaded its modules. */
const startMsMax = 1_200;

const { clockFile, interruption }: ProcessFaults = JSON.parse(process.env.CARELESS_FAULTS ?? '{}');
await skipFirstMinute();
if (clockFile !== undefined) shiftClock(clockFile);
if (interruption !== undefined) interrupt(interruption);

/** A run is too short to wait for it, and its locks all have a time to live that protects them. */
async function skipFirstMinute(): Promise<void> {
  const program = pathToFileURL(process.argv[1] ?? '');
  const { limits } = await import(new URL('../dist/base/limits.js', program).href);
  limits.recoveryMinuteMs = 0;
}

function shiftClock(file: string): void {
  const { now } = Date;
  Date.now = () => now() + Number(fs.readFileSync(file, 'latin1'));
}

function interrupt({ signal, stepCount }: Interruption): void {
  let doneCount = 0;
  let isSent = false;
  const send = (when: string): void => {
    if (isSent) return;
    isSent = true;
    fs.writeSync(2, `interrupted ${when}, by ${signal} after ${doneCount} steps\n`);
    process.kill(process.pid, signal);
  };
  // The server's first action is to listen for signals.
  process.on('newListener', (event) => {
    if (event === 'SIGINT') setTimeout(() => send('later'), startMsMax).unref();
  });
  const count = (): void => {
    doneCount += 1;
    if (doneCount === stepCount) send('between steps');
  };
  const { rename } = fs.promises;
  fs.promises.rename = (from, to) => rename(from, to).then(count);
  for (const name of ['renameSync', 'fsyncSync', 'fdatasyncSync', 'fsync', 'fdatasync'] as const) {
    const original = fs[name];
    const counted = (...args: readonly unknown[]): void => {
      Reflect.apply(original, fs, args);
      count();
    };
    Object.assign(fs, { [name]: counted });
  }
}
