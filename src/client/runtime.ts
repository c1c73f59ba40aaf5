import { randomUUID } from 'node:crypto';
import os from 'node:os';
import process from 'node:process';
import timers from 'node:timers';

/** With a longer delay, Node's timers would fire immediately. */
export const timerMsMax = 2 ** 31 - 1;

/** A timer keeps the process alive until `unref` is called. */
export interface Timer {
  cancel(): void;
  ref(): Timer;
  unref(): Timer;
}

export interface Runtime {
  /** Returns the monotonic time, which includes the time in which the machine was suspended. */
  nowMs(): number;
  /** Returns a number from 0 up to, but excluding, 1. */
  random(): number;
  uuid(): string;
  /** Returns the host name and the process id. */
  processName(): string;
  /** Starts a timer that fires even while an application's test has mocked the global timers. */
  after(ms: number, action: () => void): Timer;
  /**
   * Starts a timer that such a test controls. Tests rely on that to time out a call, or to prevent
   * an extension.
   */
  afterMockable(ms: number, action: () => void): Timer;
  /** Runs the action once the event loop has read its sockets. */
  afterPoll(action: () => void): void;
  /** Runs the action after all pending continuations of promises. */
  afterMicrotasks(action: () => void): void;
  /** Runs the action if the process exits before the returned function is called. */
  onExit(action: () => void): () => void;
}

/** The client's only source of time, timers and random numbers. The simulator replaces it. */
export const runtime: Runtime = {
  nowMs: process.platform === 'linux' ? nowWithSuspensionsMs : () => performance.now(),
  random: () => Math.random(),
  uuid: () => randomUUID(),
  processName: () => `${os.hostname()}:${process.pid}`,
  after,
  afterMockable: (ms, action) => new NodeTimer(globalThis, ms, action),
  afterPoll: (action) => runOnce(atLoad.setImmediate, setImmediate, action),
  afterMicrotasks: (action) => runOnce(atLoad.nextTick, process.nextTick, action),
  onExit,
};

/** Some containers report the uptime in whole seconds, so a smaller step may be from rounding. */
const suspensionMsMin = 1_000;

/** When the uptime was last read, how far it was ahead of the process, and the sum of its steps. */
const suspensions = { checkedMs: Number.NEGATIVE_INFINITY, leadMs: Number.NaN, totalMs: 0 };

/** Linux stops the monotonic clock during a suspension, but not the machine's uptime. */
function nowWithSuspensionsMs(): number {
  const nowMs = performance.now();
  // The uptime takes microseconds to read. The monotonic clock still runs while the kernel freezes
  // the processes and devices, so no suspension fits between two readings in one millisecond.
  if (Math.abs(nowMs - suspensions.checkedMs) >= 1) {
    suspensions.checkedMs = nowMs;
    // An application's test may have mocked `performance`, but fake timers leave this clock alone.
    const leadMs = 1_000 * (os.uptime() - process.uptime());
    if (Number.isNaN(suspensions.leadMs)) suspensions.leadMs = leadMs;
    if (leadMs - suspensions.leadMs > suspensionMsMin) {
      suspensions.totalMs += leadMs - suspensions.leadMs;
      suspensions.leadMs = leadMs;
    }
  }
  return nowMs + suspensions.totalMs;
}

type TimerFunctions = Pick<typeof timers, 'setTimeout' | 'clearTimeout'>;

/**
 * A test may mock the timers after it has loaded the client, or load the client while they are
 * mocked. So if these functions differ from the global ones, the client uses both.
 */
const atLoad = {
  setTimeout: timers.setTimeout,
  clearTimeout: timers.clearTimeout,
  setImmediate: timers.setImmediate,
  nextTick: process.nextTick,
};

class NodeTimer implements Timer {
  readonly #handle: NodeJS.Timeout;
  readonly #clear: TimerFunctions['clearTimeout'];

  constructor({ setTimeout, clearTimeout }: TimerFunctions, ms: number, action: () => void) {
    // Node.js prints a warning for a delay outside this range.
    this.#handle = setTimeout(action, ms > 0 ? Math.min(ms, timerMsMax) : 0);
    this.#clear = clearTimeout;
  }

  cancel(): void {
    const clear = this.#clear;
    clear(this.#handle);
  }

  ref(): Timer {
    this.#handle.ref?.();
    return this;
  }

  unref(): Timer {
    this.#handle.unref?.();
    return this;
  }
}

function after(ms: number, action: () => void): Timer {
  if (setTimeout === atLoad.setTimeout) return new NodeTimer(atLoad, ms, action);
  // The other timer is only disarmed. If its mock has been reset since, `node:test` would clear
  // one of the application's timers instead.
  const fire = once(() => {
    pair.unref();
    action();
  });
  const both = [new NodeTimer(atLoad, ms, fire), new NodeTimer(globalThis, ms, fire)];
  const forBoth = (method: keyof Timer) => (): Timer => {
    for (const timer of both) timer[method]();
    return pair;
  };
  const pair: Timer = { cancel: forBoth('cancel'), ref: forBoth('ref'), unref: forBoth('unref') };
  return pair;
}

type Schedule = (action: () => void) => unknown;

function runOnce(first: Schedule, second: Schedule, action: () => void): void {
  if (first === second) return void first(action);
  const run = once(action);
  first(run);
  second(run);
}

function once(action: () => void): () => void {
  let hasRun = false;
  return () => {
    if (hasRun) return;
    hasRun = true;
    action();
  };
}

/** Node.js would warn about a leak if the application already has as many listeners as it may. */
function onExit(action: () => void): () => void {
  const countMax = process.getMaxListeners();
  if (countMax === 0 || process.listenerCount('exit') < countMax) process.on('exit', action);
  else process.setMaxListeners(0).on('exit', action).setMaxListeners(countMax);
  return () => void process.off('exit', action);
}
