import type { ByteString } from '../base/byte-string.ts';
import { type Lease, NEVER } from '../keyspace/lease.ts';
import type { Change, SetCondition } from '../keyspace/lock-watcher.ts';
import { findAcquirer, isSameClient } from './client.ts';
import type { ClientRequest, Suspicion } from './client-request.ts';
import { looksRandom, ownersOf } from './owners.ts';

/*
 * The rules of `--guard-locks`. They only ever withhold a change, and only from a lease that
 * expires. So a wrong decision keeps a lock for no longer than its holder has asked for.
 */

/** A change that the guard has withheld. */
export interface Withheld {
  readonly kind: 'withheld';
  readonly lease: Lease;
  readonly change: Change;
  /** Undefined for a SET from a client that isn't a late holder. */
  readonly suspicion: Suspicion | undefined;
}

/** Decides on a deletion or a new expiry. Returns undefined if it is allowed. */
export function guardChange(
  request: ClientRequest,
  lease: Lease,
  change: Change,
): Withheld | undefined {
  if (!isGuarded(request, lease)) return undefined;
  const suspicion = request.suspect(lease);
  // If the request comes from the holder after all, its lease must not end earlier than it expects.
  if (suspicion === undefined || (change === 'extend' && !suspicion.isCertain)) return undefined;
  return { kind: 'withheld', lease, change, suspicion };
}

/** Decides on a SET of a key that has a lease. Returns undefined if it is allowed. */
export function guardSet(
  request: ClientRequest,
  lease: Lease,
  value: ByteString,
  condition: SetCondition,
): Withheld | undefined {
  if (condition === 'value' || !isGuarded(request, lease)) return undefined;
  const suspicion = request.suspect(lease);
  const isAllowed = suspicion === undefined && isFromHolder(request, lease, value, condition);
  return isAllowed ? undefined : { kind: 'withheld', lease, change: 'replace', suspicion };
}

function isGuarded({ state }: ClientRequest, { key, expiresAtMs }: Lease): boolean {
  return expiresAtMs !== NEVER && state.guards(key);
}

function isFromHolder(
  request: ClientRequest,
  lease: Lease,
  value: ByteString,
  condition: SetCondition,
): boolean {
  const holder = findAcquirer(lease);
  const isOwnClient = isSameClient(request.sender, holder);
  if (request.hasScript && request.names(ownersOf(lease))) return true;
  // Several clients may use a constant such as `1` for their own leases.
  if (lease.value === value) return isOwnClient || looksRandom(value) || request.hasScript;
  if (condition !== 'exists' && !request.hasChecked(lease)) return false;
  // Older versions of ShedLock write a new value to extend a lock, through a pool without a name.
  if (isOwnClient && [lease.value, value].every((each) => each.startsWith('ADDED:'))) return true;
  return request.state.recent.isSameProgram(request.sender, holder);
}
