import { limits } from '../base/limits.ts';
import { readPairs } from './cluster-status.ts';
import type { RecoveryState, RefusedLock } from './lock-details.ts';
import { readList } from './lock-history.ts';

/** Decodes the field `recovery` of KSTATS or `KHISTORY … DETAILS`; null if the reply lacks it. */
export function recoveryStateOf(reply: unknown): RecoveryState | null {
  if (!Array.isArray(reply)) return null;
  const fields = new Map(readPairs(reply));
  const elapsedMs = Number(fields.get('elapsed-ms'));
  const locks = readList<Omit<RefusedLock, 'name'> & { key: string }>(fields.get('locks'));
  return {
    elapsedMs,
    leftMs: Number(fields.get('left-ms')),
    firstMinuteLeftMs: Math.max(0, limits.recoveryMinuteMs - elapsedMs),
    periodLeftMs: limits.recoveryPeriodMsMax - elapsedMs,
    lockCount: Number(fields.get('lock-count')),
    locks: locks.map(({ key, ...lock }) => ({ name: key, ...lock })),
  };
}
