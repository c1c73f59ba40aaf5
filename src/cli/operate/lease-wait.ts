import { setTimeout as sleep } from 'node:timers/promises';

/*
 * A backup lacks the leases that were granted or extended after it. With `--wait`, a restore first
 * waits until those have expired, and the server then needs no recovery period.
 */

/** Formats a duration without rounding it, as in `1h30m`. */
export function formatSeconds(seconds: number): string {
  const parts = [
    `${Math.floor(seconds / 3600)}h`,
    `${Math.floor(seconds / 60) % 60}m`,
    `${seconds % 60}s`,
  ];
  return parts.filter((part) => !part.startsWith('0')).join('') || '0s';
}

/** Waits by the monotonic clock, and reports the remaining time. */
export async function countDown(waitMs: number, print: (line: string) => void): Promise<void> {
  const endMs = performance.now() + waitMs;
  for (let seconds = Math.ceil(waitMs / 1000); seconds > 0;) {
    print(`waiting for the old leases to expire: ${formatSeconds(seconds)} left`);
    const step = seconds > 60 ? 60 : 10;
    seconds -= seconds % step || step;
    const nextMs = endMs - seconds * 1000;
    while (performance.now() < nextMs) await sleep(nextMs - performance.now());
  }
}
