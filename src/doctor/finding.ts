import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { Client } from './client.ts';

export const findingKinds = [
  'lock-taken-away',
  'late-holder',
  'no-expiry',
  'redlock-without-quorum',
  'close-call',
  'outvoted-release',
] as const;

export type FindingKind = (typeof findingKinds)[number];

/** One fault of one client. */
export interface Finding {
  readonly kind: FindingKind;
  readonly db: number;
  readonly key: ByteString;
  readonly client: Client;
  /** Unix time. */
  readonly atMs: number;
  /** How late the client was; negative if it was just in time. Orders the findings of a group. */
  readonly lateMs: number;
  /** Whether two clients relied on the lock at the same time. */
  readonly isOverlap: boolean;
  /** Whether the guard withheld the change. */
  readonly isGuarded: boolean;
  readonly message: ByteString;
}

/** Reported once in the cluster, by the leader that ran the request, after the commit. */
export interface DoctorEvent {
  readonly finding: Finding | undefined;
  /** Set if the guard withheld a change. If it only suspects the client, there is no finding. */
  readonly withheld: Pick<Finding, 'db' | 'key' | 'client'> | undefined;
}

/** Returns whether two holders overlapped, or a lock was taken away. */
export function isSerious({ kind, isOverlap, isGuarded }: Finding): boolean {
  return isOverlap || (kind === 'lock-taken-away' && !isGuarded);
}

/** The characters that separate the parts of a key, and the parts that vary between keys. */
const separators = ':/|,;#={}()[\\] ';
const varyingPart = new RegExp(
  `(?<![^${separators}])[^${separators}]*[0-9@][^${separators}]*`,
  'g',
);

/** Returns the key with `*` in place of its IDs: `order:42:lock` becomes `order:*:lock`. */
export function patternOf(key: ByteString): ByteString {
  const start = key.slice(0, limits.keyPatternBytesMax);
  const pattern = start.replace(varyingPart, (part) => `${wordsBeforeId(part)}*`);
  return start === key || pattern.endsWith('*') ? pattern : `${pattern}*`;
}

/** Returns `job-` for `job-17`. A group of hexadecimal digits is part of the ID. */
function wordsBeforeId(part: ByteString): ByteString {
  if (part.includes('@')) return '';
  return /^(?:(?![0-9a-f]{8}-)[^0-9_.-]*[_.-])*/i.exec(part)?.[0] ?? '';
}
