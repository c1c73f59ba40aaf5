import { setTimeout as sleep } from 'node:timers/promises';
import { decodeText } from '../../base/lossless-text.ts';
import { quoted } from '../../client/errors.ts';
import { decodeGrant } from '../../keyspace/grant.ts';
import type { Hold } from '../../keyspace/hold.ts';
import { holdersOf } from '../../keyspace/holders.ts';
import { NEVER } from '../../keyspace/lease.ts';
import type { Backup } from '../../recovery/restore.ts';

/*
 * A backup lacks the leases that were granted or extended after it, so a restore first waits until
 * those have expired. Only the operator knows their TTLs. The backup's own leases give a suggestion.
 */

export interface LongestLease {
  readonly name: string;
  readonly seconds: number;
}

/** Returns undefined if no lease has a TTL. */
export function findLongestLease({ partitions }: Backup): LongestLease | undefined {
  let longest: LongestLease | undefined;
  for (const { committed, timeMs } of partitions.slice(1)) {
    for (let db = 0; db < committed.databaseCount; db += 1) {
      for (const lease of committed.list(db)) {
        for (const hold of lease.type === 'holders' ? holdersOf(lease) : [lease]) {
          const seconds = Math.ceil(estimatedTtlMs(hold, timeMs) / 1000);
          if (seconds > (longest?.seconds ?? 0)) longest = { name: decodeText(lease.key), seconds };
        }
      }
    }
  }
  return longest;
}

/**
 * A lease doesn't store its TTL. That is the time from its grant to its expiry, unless it was
 * extended, which libraries usually do before half of the TTL has passed.
 */
function estimatedTtlMs(hold: Hold, nowMs: number): number {
  const grant = decodeGrant(hold.grant);
  if (hold.expiresAtMs === NEVER || grant.kind === 'rate-limit') return 0;
  const totalMs = grant.kind === 'client' ? hold.expiresAtMs - grant.sinceMs : Infinity;
  return Math.min(totalMs, 2 * (hold.expiresAtMs - nowMs));
}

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
