import { runtime, type Timer } from './runtime.ts';

/** Pauses between attempts are random, so that clients don't retry at the same time. */
export const randomPauseMs = (): number => 50 + runtime.random() * 150;

/** Returns a pause that doubles with each further failure, up to `factorMax` times the first. */
export function backoffMs(failureCount: number, factorMax: number): number {
  return randomPauseMs() * Math.min(2 ** (failureCount - 1), factorMax);
}

/** Keeps the process alive until the work is done. Neither a lock nor an idle connection does. */
export async function stayAlive<Result>(work: () => Promise<Result> | Result): Promise<Result> {
  let timer: Timer;
  const renew = (): Timer => {
    timer = runtime.after(Number.POSITIVE_INFINITY, renew);
    return timer;
  };
  timer = renew();
  try {
    return await work();
  } finally {
    timer.cancel();
  }
}

/** Resolves after `ms`, or as soon as the signal aborts. */
export function pause(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve();
    const finish = (): void => {
      timer.cancel();
      stopListening();
      resolve();
    };
    const timer = runtime.after(ms, finish);
    const stopListening = onAbort(signal, finish);
  });
}

/** Cancelling returns within a second, and timers can be late. */
const cancelMsMax = 900;

/** Resolves with undefined if the work is still running `ms` after the signal has aborted. */
export function limitAfterAbort<Result>(
  work: Promise<Result>,
  signal: AbortSignal | undefined,
  ms = cancelMsMax,
): Promise<Result | undefined> {
  if (signal === undefined) return work;
  return new Promise((resolve, reject) => {
    let timer: Timer | undefined;
    const limit = (): void => {
      timer = runtime.after(ms, () => resolve(undefined));
    };
    const stopListening = onAbort(signal.aborted ? undefined : signal, limit);
    if (signal.aborted) limit();
    void work.then(resolve, reject).finally(() => {
      timer?.cancel();
      stopListening();
    });
  });
}

interface Listeners {
  readonly all: Set<() => void>;
  readonly notify: () => void;
}

const listenersBySignal = new WeakMap<AbortSignal, Listeners>();

/**
 * Calls `listener` when the signal aborts, unless the returned function is called first.
 *
 * Thousands of calls may share a signal, for example that of a shutdown. It gets only one listener,
 * because Node.js warns about the eleventh, and `setMaxListeners` rejects the signals of jsdom.
 */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (signal === undefined) return doNothing;
  const { all, notify } = listenersBySignal.get(signal) ?? addListeners(signal);
  if (all.size === 0) signal.addEventListener('abort', notify);
  all.add(listener);
  return () => {
    if (all.delete(listener) && all.size === 0) signal.removeEventListener('abort', notify);
  };
}

function addListeners(signal: AbortSignal): Listeners {
  const all = new Set<() => void>();
  const notify = (): void => {
    for (const listener of all) listener();
  };
  listenersBySignal.set(signal, { all, notify });
  return { all, notify };
}

function doNothing(): void {}
