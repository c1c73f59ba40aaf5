import type { ByteString } from '../base/byte-string.ts';
import { type Lease, NEVER } from '../keyspace/lease.ts';
import type { Change, SetCondition } from '../keyspace/lock-watcher.ts';
import { findAcquirer } from './client.ts';
import { ownersOf } from './owners.ts';
import type { Suspicion, Visit } from './visit.ts';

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
export function guardChange(visit: Visit, lease: Lease, change: Change): Withheld | undefined {
  if (!isGuarded(visit, lease)) return undefined;
  const suspicion = visit.suspect(lease);
  // If the request comes from the holder after all, its lease must not end earlier than it expects.
  if (suspicion === undefined || (change === 'extend' && !suspicion.isCertain)) return undefined;
  return { kind: 'withheld', lease, change, suspicion };
}

/** Decides on a SET of a key that has a lease. Returns undefined if it is allowed. */
export function guardSet(
  visit: Visit,
  lease: Lease,
  value: ByteString,
  condition: SetCondition,
): Withheld | undefined {
  if (condition === 'value' || !isGuarded(visit, lease)) return undefined;
  const suspicion = visit.suspect(lease);
  const isSameOwner = lease.type === 'string' && lease.value === value;
  const isAllowed =
    suspicion === undefined
      ? isSameOwner || isFromHolder(visit, lease, condition)
      : isSameOwner && !suspicion.isCertain;
  return isAllowed ? undefined : { kind: 'withheld', lease, change: 'replace', suspicion };
}

function isGuarded({ knowledge }: Visit, { key, expiresAtMs }: Lease): boolean {
  return expiresAtMs !== NEVER && knowledge.guards(key);
}

/** A holder may change its own value. ShedLock does so with SET XX, to keep a lock for a while. */
function isFromHolder(visit: Visit, lease: Lease, condition: SetCondition): boolean {
  if (visit.hasScript && visit.names(ownersOf(lease))) return true;
  if (condition !== 'exists' && !visit.hasChecked(lease)) return false;
  return visit.knowledge.recent.isSameProgram(visit.sender, findAcquirer(lease));
}
