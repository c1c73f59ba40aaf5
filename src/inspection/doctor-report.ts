// The dashboard imports these types, so this file must not depend on Node.js.
import { type FindingGroup, findingFieldList } from '../base/finding-fields.ts';
import { decodeMap } from '../client/lock-info.ts';

export type { FindingGroup };

/** The locking bugs that a cluster has seen (`KDOCTOR`). Times are Unix times. */
export interface DoctorReport {
  /** Since when the nodes have been watching. */
  readonly sinceMs: number;
  /** How many findings were dropped because there were too many groups. */
  readonly omitted: number;
  /** The most serious group first. */
  readonly findings: readonly FindingGroup[];
}

/** Decodes the reply of `KDOCTOR`. Returns undefined for any other reply. */
export function findDoctorReport(reply: unknown): DoctorReport | undefined {
  if (!Array.isArray(reply)) return undefined;
  const { sinceMs, omitted, findings } = decodeMap(reply);
  if (typeof sinceMs !== 'number' || typeof omitted !== 'number') return undefined;
  if (!Array.isArray(findings)) return undefined;
  return { sinceMs, omitted, findings: findings.map(findingGroupOf) };
}

/** Converts a group that `decodeMap` has decoded. The reply has 0 and 1 for its flags. */
export function findingGroupOf(decoded: Readonly<Record<string, unknown>>): FindingGroup {
  const flags = findingFieldList.filter(([, { type }]) => type === 'flag');
  const converted = Object.fromEntries(flags.map(([name]) => [name, decoded[name] === 1]));
  // `as`: the server has encoded the group from the same table.
  return { ...decoded, ...converted } as FindingGroup;
}
