import type { ByteString } from '../base/byte-string.ts';
import { counterId, isGrantOf, isRateLimit, requestIdOf } from './grant.ts';
import { type Lease, NEVER } from './lease.ts';

/*
 * Tells locks from other keys, for operators and for the policies' safety rules. A key is a lock
 * unless its lease shows otherwise, because clients also take locks with a plain SET or HSET.
 */

/** `data` is a list or the state of a rate limit. Neither has an owner. */
export const keyKinds = ['lock', 'counter', 'data'] as const;

export type KeyKind = (typeof keyKinds)[number];

export type KindCounts = Readonly<Record<KeyKind, number>>;

export function kindOf(lease: Lease): KeyKind {
  if (lease.type === 'list' || isRateLimit(lease)) return 'data';
  return isCounter(lease) ? 'counter' : 'lock';
}

export function isInteger(value: ByteString): boolean {
  return /^-?\d{1,19}$/.test(value);
}

/** Adds up the counts of several databases or partitions. */
export function sumKindCounts(parts: readonly KindCounts[]): KindCounts {
  const sum = (kind: KeyKind): number => parts.reduce((total, part) => total + part[kind], 0);
  return { lock: sum('lock'), counter: sum('counter'), data: sum('data') };
}

function isCounter(lease: Lease): boolean {
  const isString = lease.type === 'string';
  const lasts = lease.expiresAtMs === NEVER;
  // A reentrant lock increments a field of its hash too, but it expires.
  if (isGrantOf(lease, counterId)) return isString || lasts;
  // Earlier releases marked neither increments nor stored numbers, and most of these are counters.
  return lasts && isString && isInteger(lease.value) && requestIdOf(lease) === '';
}
