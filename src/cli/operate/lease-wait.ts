import { setTimeout as sleep } from 'node:timers/promises';
import { quoted } from '../../client/errors.ts';
import type { LongestLease } from '../../recovery/longest-lease.ts';

/*
 * A backup lacks the leases that were granted or extended after it, so a restore first waits until
 * those have expired. Only the operator knows their TTLs. The backup's own leases give a
 * suggestion.
 */

export function describeSuggestion(longest: LongestLease | undefined): string {
  if (longest === undefined) return 'the backup has no lease with a TTL that could suggest a time';
  const wait = `--wait ${formatSeconds(longest.seconds)}`;
  return `the backup's longest lease, ${quoted(longest.name)}, suggests at least ${wait}`;
}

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
  for (let seconds = Math.ceil(waitMs / 1000); seconds > 0; ) {
    print(`waiting for the old leases to expire: ${formatSeconds(seconds)} left`);
    const step = seconds > 60 ? 60 : 10;
    seconds -= seconds % step || step;
    const nextMs = endMs - seconds * 1000;
    while (performance.now() < nextMs) await sleep(nextMs - performance.now());
  }
}
