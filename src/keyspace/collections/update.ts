import { limits } from '../../base/limits.ts';
import { type Lease, leaseWithValue, valueBytesOf } from '../lease.ts';
import type { Draft, Edit } from './collection.ts';
import { type LeaseEffect, OwnEdit, resolve, type Update } from './edit.ts';
import { isPackable, pack, rememberUnpacked } from './packed.ts';
import type { PackedDraft } from './packed-hash.ts';

/* Decides how the log describes a changed lease: whole, or by its difference from the last one. */

export interface UpdateEffects {
  readonly resolved: LeaseEffect;
  /** Stands for `resolved` in the log, unless it is undefined. */
  readonly edit: OwnEdit | undefined;
  /** The memory that an edit needs. */
  readonly grownBytes: number;
}

/** Returns the effects of an update that keeps the value of its source. */
export function effectsOfLease(update: Update): UpdateEffects {
  const { lease, isExtension } = update;
  const isLong = lease.type !== 'string' || lease.value.length > limits.packedBytesMax;
  const isEdit = lease.elements !== undefined || (isExtension && isLong);
  return isEdit ? asEdit(update, undefined) : asWhole(update, lease);
}

/** Returns the effects of an update whose lease gets the elements of a draft. */
export function effectsOfDraft(draft: Draft | PackedDraft, update: Update): UpdateEffects {
  const { lease, source } = update;
  if ('packed' in draft) return asWhole(update, leaseWithValue(lease, draft.packed));
  // Edits don't contain the mode of a lock, so its first holder is always packed.
  const isFirstHolder = source === undefined && lease.type === 'holders';
  if (source?.elements !== undefined || !(isFirstHolder || isPackable(draft))) {
    return asEdit(update, draft);
  }
  const packed = leaseWithValue(lease, lease.value + pack(draft));
  rememberUnpacked(packed, draft.finish(0));
  return asWhole(update, packed);
}

function asWhole({ minted, isExtension }: Update, lease: Lease): UpdateEffects {
  const resolved: LeaseEffect = isExtension
    ? { kind: 'set-expiry', lease }
    : { kind: 'put', lease, minted };
  return { resolved, edit: undefined, grownBytes: 0 };
}

function asEdit(update: Update, draft: Draft | undefined): UpdateEffects {
  const { source } = update;
  const edit = new OwnEdit(update, draft?.edits ?? NO_EDITS);
  const resolved = resolve(edit, source, draft);
  const bytesBefore = source === undefined ? 0 : valueBytesOf(source);
  return { resolved, edit, grownBytes: Math.max(0, valueBytesOf(resolved.lease) - bytesBefore) };
}

const NO_EDITS: readonly Edit[] = [];
