import { decodeText } from '../base/lossless-text.ts';
import { decodeGrant } from '../keyspace/grant.ts';
import type { Hold } from '../keyspace/hold.ts';
import { holdersOf } from '../keyspace/holders.ts';
import { NEVER } from '../keyspace/lease.ts';
import type { Backup } from './restore.ts';

/** The lease of a backup that suggests how long a restore has to wait. */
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
