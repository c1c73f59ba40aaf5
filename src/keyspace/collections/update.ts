import { limits } from '../../base/limits.ts';
import { type Lease, leaseOf, valueBytesOf } from '../lease.ts';
import type { Draft, Edit } from './collection.ts';
import { type EditEffect, type LeaseEffect, resolve } from './edit.ts';
import { collectionOf, isPackable, pack, rememberUnpacked } from './packed.ts';

/* Decides how the log describes a changed lease: whole, or by its difference from the last one. */

/** A change that gives a key a lease. */
export interface Update {
  readonly lease: Lease;
  /** The lease that it derives from, if any. */
  readonly source: Lease | undefined;
  /** Whether the token is new. */
  readonly minted: boolean;
  /** Whether only an expiry changes. */
  readonly isExtension: boolean;
}

export interface UpdateEffects {
  readonly resolved: LeaseEffect;
  /** Stands for `resolved` in the log, unless it is undefined. */
  readonly edit: EditEffect | undefined;
  /** The memory that an edit needs. */
  readonly grownBytes: number;
}

/**
 * Returns the effects of an update that keeps the value of its source.
 *
 * @param mayEdit see `Keyspace.mayEdit`
 */
export function effectsOfLease(update: Update, mayEdit: () => boolean): UpdateEffects {
  const { lease, isExtension } = update;
  const isLong = lease.type !== 'string' || lease.value.length > limits.packedBytesMax;
  const isEdit = lease.elements !== undefined || (isExtension && isLong && mayEdit());
  return isEdit ? asEdit(update, undefined) : asWhole(update, lease);
}

/**
 * Returns the effects of an update whose lease gets the elements of a draft; undefined if older
 * members can't store that many.
 */
export function effectsOfDraft(
  draft: Draft,
  update: Update,
  mayEdit: () => boolean,
): UpdateEffects | undefined {
  const { lease, source } = update;
  if (source?.elements !== undefined) return asEdit(update, draft);
  // Edits don't contain the mode of a lock, so its first holder is always packed.
  const isSmall = isPackable(draft) || (source === undefined && lease.type === 'holders');
  if (!isSmall && mayEdit()) return asEdit(update, draft);
  const packed = leaseOf({ ...lease, value: lease.value + pack(draft) });
  if (!isSmall && isTooLargeForOlder(draft, packed, update)) return undefined;
  rememberUnpacked(packed, draft.finish(0));
  return asWhole(update, packed);
}

/** Extensions and releases are never refused. */
function isTooLargeForOlder(draft: Draft, { value }: Lease, { source }: Update): boolean {
  const isHolders = source?.type === 'holders';
  if (isHolders && draft.size <= collectionOf(source).size) return false;
  if (value.length <= (source?.value.length ?? 0)) return false;
  return value.length > limits.valueBytesMax || draft.size > limits.olderElementCountMax;
}

function asWhole({ minted, isExtension }: Update, lease: Lease): UpdateEffects {
  const resolved: LeaseEffect = isExtension
    ? { kind: 'set-expiry', lease }
    : { kind: 'put', lease, minted };
  return { resolved, edit: undefined, grownBytes: 0 };
}

function asEdit(update: Update, draft: Draft | undefined): UpdateEffects {
  const { lease, source, minted, isExtension } = update;
  const edit: EditEffect = {
    kind: 'edit',
    isExtension,
    minted,
    db: lease.db,
    key: lease.key,
    type: lease.type,
    token: lease.token,
    expiresAtMs: lease.expiresAtMs,
    serverExpiresAtMs: lease.serverExpiresAtMs,
    source: source?.key,
    grant: lease.grant === source?.grant ? undefined : lease.grant,
    edits: draft?.edits ?? NO_EDITS,
  };
  const resolved = resolve(edit, source, draft);
  const bytesBefore = source === undefined ? 0 : valueBytesOf(source);
  return { resolved, edit, grownBytes: Math.max(0, valueBytesOf(resolved.lease) - bytesBefore) };
}

const NO_EDITS: readonly Edit[] = [];
