import { setTimeout as sleep } from 'node:timers/promises';
import { quoted } from '../../client/errors.ts';
import type { LongestLease } from '../../recovery/longest-lease.ts';

/*
 * A backup lacks the leases that were granted or extended after it, so a restore first waits until
 * those have expired. Only the operator knows their TTLs. The backup's own leases give a
 * suggestion.
 */

export function describeSuggestion({ seconds, patterns, jobs }: LongestLease): string {
  const leases = patterns.map(([pattern, ttl]) => `${quoted(pattern)} ${formatSeconds(ttl)}`);
  const wait =
    seconds === 0
      ? 'the backup has no lease with a TTL that could suggest a time'
      : `the backup's longest lease, ${quoted(patterns[0]?.[0] ?? '')}, suggests at least ` +
        `--wait ${formatSeconds(seconds)}. To wait less, first stop the programs whose leases ` +
        `are longer than your wait. The longest are ${listOf(leases)}`;
  if (jobs.length === 0) return wait;
  return `${wait}. Minimum holds don't count, so jobs may repeat: ${listOf(jobs.map(quoted))}`;
}

function listOf(items: readonly string[], countMax = 10): string {
  const rest = items.length > countMax ? `, and ${items.length - countMax} more` : '';
  return items.slice(0, countMax).join(', ') + rest;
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
