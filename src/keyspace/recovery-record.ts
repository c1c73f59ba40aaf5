import { limits } from '../base/limits.ts';
import type { CommittedState } from './committed-state.ts';
import type { Lease, Place } from './lease.ts';

/*
 * The record of a partition's recovery period (`policies/recovery/period.ts`). It expires
 * `limits.recoveryPeriodMsMax` after the period began, so it needs no other time. It is an ordinary
 * internal record, which a release that doesn't know it stores and expires like any other.
 */

/** An ended period keeps its record, from which the other nodes learn that it has taken place. */
export const recoveryStates = { running: 'running', ended: 'ended' } as const;

export function recoveryPlaceOf(committed: CommittedState): Place {
  return { db: committed.hiddenDatabaseOf(0), key: 'recovery:' };
}

export function isRecoveryRecord(committed: CommittedState, { db, key }: Place): boolean {
  const place = recoveryPlaceOf(committed);
  return db === place.db && key === place.key;
}

/** Returns the log time at which the period began; undefined unless it is running at `nowMs`. */
export function findRecoveryMs(record: Lease | undefined, nowMs: number): number | undefined {
  if (record?.value !== recoveryStates.running || record.expiresAtMs <= nowMs) return undefined;
  return record.expiresAtMs - limits.recoveryPeriodMsMax;
}
