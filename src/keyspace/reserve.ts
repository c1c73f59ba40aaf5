import { limits } from '../base/limits.ts';
import { collectionOf } from './collections/packed.ts';
import type { CommittedState } from './committed-state.ts';
import { type Effect, isExtension, isKeyEffect, keyOf } from './effect.ts';
import { isCollection, type Lease, NEVER } from './lease.ts';
import type { Overlay } from './overlay.ts';

/*
 * Above the memory limit, some memory is reserved for locks, so that a client that leaks keys can't
 * block them: small leases that expire soon may still be granted. Extensions and releases don't
 * draw on the reserve. But a lease must not lose its expiry, or the reserve would fill up for good.
 */

/** How much a keyspace may grow before the node measures its memory again. */
export interface GrowthLimit {
  /** Limit for all effects together, in bytes. */
  readonly bytes: number;
  /** Higher limit that applies if the effects grant only small leases that expire soon. */
  readonly lockBytes: number;
  /** Whether V8's heap determines `bytes`, and not `maxmemory`. */
  readonly isOfHeap?: boolean;
  /** Whether old versions take so much memory that replacing elements counts as adding them. */
  readonly refusesUpdates?: boolean;
}

interface Layers {
  readonly committed: CommittedState;
  readonly overlay: Overlay;
  readonly nowMs: number;
  readonly refusesUpdates: boolean;
}

/** Returns whether a turn's last effects need no memory, only that of locks, or other memory. */
export function reserveUseOf(
  effects: readonly Effect[],
  { committed, overlay, nowMs, refusesUpdates }: Layers,
): 'none' | 'lock' | 'other' {
  let use: 'none' | 'lock' = 'none';
  for (const effect of effects) {
    if (!isKeyEffect(effect) || effect.kind === 'delete' || effect.kind === 'expire') continue;
    const { db, key } = keyOf(effect);
    // Check the final state, because a script may set the expiry after the value, or release the
    // lock again.
    const lease = overlay.find(db, key);
    if (lease === undefined || hasNotGrown(lease, committed.find(db, key), refusesUpdates))
      continue;
    // A release must not fail because of its record. Each lease causes only one.
    if (isInternalRecord(committed, lease)) continue;
    if (lease.expiresAtMs === NEVER) return 'other';
    if (isExtension(effect)) continue;
    if (lease.expiresAtMs > nowMs + limits.lockMsMax) return 'other';
    const { value, elements } = lease;
    const textBytes = value.length + (elements ? elements.size + elements.textBytes : 0);
    if (!isSmall(key.length + textBytes)) return 'other';
    use = 'lock';
  }
  return use;
}

/** Returns whether `Keyspace.putInternal` has stored a lease, and not a client. */
export function isInternalRecord(committed: CommittedState, lease: Lease): boolean {
  return lease.grant === '' && lease.expiresAtMs !== NEVER && committed.isHidden(lease.db);
}

/**
 * Returns whether a lease may use the memory reserved for locks.
 *
 * @param textBytes the total length of key and value
 */
export function isSmall(textBytes: number): boolean {
  return textBytes <= limits.lockBytesMax;
}

/** Returns whether a collection has only lost or updated elements, as in a release or renewal. */
function hasNotGrown(lease: Lease, previous: Lease | undefined, refusesUpdates: boolean): boolean {
  if (previous?.type !== lease.type || !isCollection(lease)) return false;
  if (lease.expiresAtMs === NEVER && previous.expiresAtMs !== NEVER) return false;
  // The value may no longer be packed, so its length says little.
  const now = collectionOf(lease);
  const before = collectionOf(previous);
  const isUpdate = lease.elements !== previous.elements && now.size === before.size;
  if (refusesUpdates && isUpdate) return false;
  return now.size <= before.size && now.textBytes <= before.textBytes;
}
