import { performance } from 'node:perf_hooks';
import { timing } from '../base/timing.ts';

/**
 * Like `setTimeout`, for an action that gives up on a silent client. Returns a function that
 * cancels the action.
 *
 * When a paused process resumes, Node.js runs the timers that are due before it reads the sockets,
 * in which a release may have waited all along. So the action also waits for one tick without a
 * pause.
 */
export function setReadDeadline(ms: number, action: () => void): () => void {
  const awaitTick = (): void => {
    const sinceMs = performance.now();
    timer = setTimeout(() => {
      if (performance.now() - sinceMs > timing.pauseMs) awaitTick();
      else action();
    }, timing.tickMs).unref();
  };
  let timer = setTimeout(awaitTick, ms).unref();
  return () => clearTimeout(timer);
}
