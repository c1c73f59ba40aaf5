import { counterId, isAcquired, isGrantOf, isRateLimit } from '../../keyspace/grant.ts';
import type { KeyChange } from '../../keyspace/key-changes.ts';

/**
 * What a request has done to a key, whichever commands it has used. Where that isn't enough, a
 * policy asks `dry-run.ts` what the request would do to a free key.
 *
 *   removed    deleted the key, or removed elements and set none; see also `owner-check.ts`
 *   extended   changed nothing but the expiry, in either direction
 *   counted    incremented a string, or charged a rate limit
 *   acquired   filled the key on the condition that it was free
 *   entered    added an element to a collection, or created one without a condition
 *   updated    changed the scores or counts of a collection, which has gained no owner
 *   unknown    stored anything else, which may take a lock: a plain SET, or GETSET
 */
export function verdictOf(change: KeyChange) {
  const { before, after, elements } = change;
  if (after === undefined || elements?.after.length === 0) return 'removed';
  const keepsToken = after.token === before?.token;
  if (keepsToken && elements === undefined) return 'extended';
  if (before === undefined && isAcquired(after)) return 'acquired';
  if (isCounting(change)) return 'counted';
  if (before === undefined && after.type !== 'string') return 'entered';
  if (elements === undefined) return 'unknown';
  const kept = new Set(elements.before);
  if (elements.after.some((name) => !kept.has(name))) return 'entered';
  // Another value in a field gets a new token, and may be a new owner, unless a holder has left:
  // the unlock of Redisson's writer sets the field `mode` for the reader that remains.
  const keepsOwners = keepsToken || elements.after.length < elements.before.length;
  return keepsOwners && after.type !== 'list' ? 'updated' : 'unknown';
}

/** A number in a hash is no plain counter, because reentrant locks count their holds there. */
export function isCounting({ after, intent }: KeyChange): boolean {
  if (after?.type !== 'string') return false;
  return isRateLimit(after) || intent === 'increment' || isGrantOf(after, counterId);
}

/** A further Redlock vote may leave the key as it is, but is an acquisition for its library. */
export function addsHolder(change: KeyChange): boolean {
  const verdict = verdictOf(change);
  return verdict === 'acquired' || verdict === 'entered' || change.intent === 'acquire';
}
