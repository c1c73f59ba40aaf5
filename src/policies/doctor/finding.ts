import type { ByteString } from '../../base/byte-string.ts';
import type { StoredFields } from '../../base/finding-fields.ts';
import { limits } from '../../base/limits.ts';
import { type Client, clientOf } from './client.ts';
import { messageOf } from './wording.ts';

export const findingKinds = [
  'lock-taken-away',
  'late-holder',
  'mixed-databases',
  'stuck-lock',
  'starving-poller',
  'no-expiry',
  'redlock-without-quorum',
  'close-call',
  'outvoted-release',
  'guard-does-not-fit',
] as const;

export type FindingKind = (typeof findingKinds)[number];

/** One fault of one client. A `remedy` of its own replaces the general one of its kind. */
export type Finding = StoredFields & Evidence;

/** The fields that a group sums up or ranks by. Logs and peers rely on these names. */
export interface Evidence {
  readonly kind: FindingKind;
  /** The client whose request the finding describes. */
  readonly client: Client;
  /** Unix time. */
  readonly atMs: number;
  /**
   * The time since the expiry; negative before it. Notes store this name. Orders a group's
   * findings.
   */
  readonly lateMs: number;
  /** Whether a holder used its ended lease after another client had taken the lock. */
  readonly isOverlap: boolean;
  /** Whether the guard blocked the change. */
  readonly isGuarded: boolean;
  /** Set if a correct program could have sent the same requests. */
  readonly isPossible?: boolean;
  /** Set if its lease was stored without a condition; see `RecentRequests.isPlainValue`. */
  readonly isPlainValue?: boolean;
  /** Set if it adds evidence to an earlier finding, so that it isn't counted again. */
  readonly isRepeated?: boolean;
  /** Set if the guard would have prevented it, on keys that suit the guard. */
  readonly fitsGuard?: boolean;
}

type Defaulted = 'lateMs' | 'isOverlap' | 'isGuarded';

export type FindingFields = Omit<Finding, Defaulted | 'message'> &
  Partial<Pick<Finding, Defaulted>>;

/**
 * Creates a finding. No other code does, apart from the decoder of notes.
 *
 * @param sentences the message, after the key; they may be empty
 */
export function findingOf(fields: FindingFields, sentences: readonly ByteString[]): Finding {
  const { key, client, lateMs = 0, isPossible } = fields;
  const message = messageOf(key, [isPossible ? 'Possible, not proven:' : '', ...sentences]);
  const rest = { client: clientOf(client), lateMs: Math.round(lateMs), message };
  return { isOverlap: false, isGuarded: false, ...fields, ...rest };
}

/** Reported once in the cluster, by the leader that ran the request, after the commit. */
export interface DoctorEvent {
  readonly finding: Finding | undefined;
  /** Set if the guard blocked a change. That isn't always a finding. */
  readonly blocked: Pick<Finding, 'db' | 'key' | 'client'> | undefined;
}

/** Returns whether a holder was late after another had got the lock, or lost it to a client. */
export function isSerious({ kind, isOverlap, isGuarded, isPossible }: Finding): boolean {
  return isOverlap || (kind === 'lock-taken-away' && !isGuarded && isPossible !== true);
}

/**
 * Returns whether a finding suspects that a lock didn't exclude its clients. Threads that share an
 * owner look like a Redlock library without a quorum all day, and are merely refused.
 */
export function isSuspicion({ kind, isPossible, isPlainValue }: Finding): boolean {
  return isPossible === true && isPlainValue !== true && kind !== 'redlock-without-quorum';
}

/** Returns whether one owner has asked for a lock through several nodes, and has got no votes. */
export function isRedlockList({ kind, isPossible }: Finding): boolean {
  return kind === 'redlock-without-quorum' && isPossible !== true;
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
