import { acquiredId, hasImpliedExpiry, isGrantOf } from './grant.ts';
import { type Lease, NEVER } from './lease.ts';

/*
 * No command creates a collection with an expiry, so lock scripts create it and then call PEXPIRE.
 * The log has one `put` for both changes. Nothing is lost: the token is the same, a `put` with an
 * expiry has the key events of both, and the history recognizes the lease.
 *
 * Other changes of one key stay separate effects. Replicas derive a key event from each, and a
 * change before a DEL may have granted a token.
 */

/** Returns whether the first lease of a free key stands for its creation and an extension. */
export function includesFirstExpiry(lease: Lease): boolean {
  if (lease.type === 'string' || lease.type === 'holders') return false;
  // RENAME and `max-ttl` also give a new key an expiry, but RENAME never acquires it.
  return lease.expiresAtMs !== NEVER && isGrantOf(lease, acquiredId) && !hasImpliedExpiry(lease);
}
