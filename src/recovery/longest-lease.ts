import { decodeText } from '../base/lossless-text.ts';
import { findMinimumHoldMs, isMinimumHold } from '../base/minimum-hold.ts';
import { decodeGrant } from '../keyspace/grant.ts';
import type { Hold } from '../keyspace/hold.ts';
import { holdersOf } from '../keyspace/holders.ts';
import { NEVER } from '../keyspace/lease.ts';
import { patternOf } from '../policies/doctor/finding.ts';
import type { Backup } from './restore.ts';

/** The leases of a backup that suggest how long a restore has to wait. */
export interface LongestLease {
  /** 0 if no lease counts. */
  readonly seconds: number;
  /** The longest lease of each key pattern, in descending order. */
  readonly patterns: readonly (readonly [pattern: string, seconds: number])[];
  /** The key patterns of minimum holds. These prevent a repetition, and say nothing about a TTL. */
  readonly jobs: readonly string[];
}

export function findLongestLease({ partitions }: Backup): LongestLease {
  const longest = new Map<string, number>();
  const jobs = new Set<string>();
  for (const { committed, timeMs } of partitions.slice(1)) {
    for (let db = 0; db < committed.databaseCount; db += 1) {
      for (const lease of committed.list(db)) {
        // The key of a hold's record ends with its owner; see `cli/run/hold-record.ts`.
        if (lease.type === 'list' && findMinimumHoldMs(lease.key) !== undefined) continue;
        const pattern = decodeText(patternOf(lease.key));
        for (const hold of lease.type === 'holders' ? holdersOf(lease) : [lease]) {
          const seconds = Math.ceil(estimatedTtlMs(hold, timeMs) / 1000);
          const grant = decodeGrant(hold.grant);
          const lengthMs = hold.expiresAtMs - (grant.kind === 'client' ? grant.sinceMs : timeMs);
          if (isMinimumHold('owner' in hold ? hold.owner : hold.value, lengthMs)) jobs.add(pattern);
          else if (seconds > (longest.get(pattern) ?? 0)) longest.set(pattern, seconds);
        }
      }
    }
  }
  const patterns = [...longest].sort((one, other) => other[1] - one[1]);
  return { seconds: patterns[0]?.[1] ?? 0, patterns, jobs: [...jobs] };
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
