// The dashboard imports these types, so this file must not depend on Node.js.
import { decodeMap } from './lock-info.ts';

/** The locking bugs that a cluster has seen (`KDOCTOR`). Times are Unix times. */
export interface DoctorReport {
  /** Since when the nodes have been watching. */
  readonly sinceMs: number;
  /** How many findings were dropped because there were too many groups. */
  readonly omitted: number;
  /** The most serious group first. */
  readonly findings: readonly FindingGroup[];
}

/** The findings of one kind, client and key pattern. */
export interface FindingGroup {
  readonly kind: string;
  readonly pattern: string;
  readonly clientName: string;
  readonly clientHost: string;
  readonly clientUser: string;
  readonly count: number;
  /** How many of the findings prove that two holders worked at once. */
  readonly overlaps: number;
  /** How many of them the guard stopped. */
  readonly guarded: number;
  /** Whether two holders overlapped, or a lock was taken away. */
  readonly serious: boolean;
  readonly firstMs: number;
  readonly lastMs: number;
  /** This field and all later ones describe the worst case. */
  readonly key: string;
  readonly db: number;
  readonly timeMs: number;
  readonly worstMs: number;
  readonly message: string;
  readonly remedy: string;
}

/** Decodes the reply of `KDOCTOR`. Returns undefined for any other reply. */
export function findDoctorReport(reply: unknown): DoctorReport | undefined {
  if (!Array.isArray(reply)) return undefined;
  const { sinceMs, omitted, findings } = decodeMap(reply);
  if (typeof sinceMs !== 'number' || typeof omitted !== 'number') return undefined;
  if (!Array.isArray(findings)) return undefined;
  const groups = findings.map((group) => ({ ...group, serious: group.serious === 1 }));
  return { sinceMs, omitted, findings: groups };
}
