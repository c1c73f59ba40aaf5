import { limits } from '../../base/limits.ts';
import { type Lease, leaseOf, valueBytesOf } from '../lease.ts';
import type { Draft, Edit } from './collection.ts';
import { type EditEffect, type LeaseEffect, resolve } from './edit.ts';
import { isPackable, pack, rememberUnpacked } from './packed.ts';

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

/** Returns the effects of an update that keeps the value of its source. */
export function effectsOfLease(update: Update): UpdateEffects {
  const { lease, isExtension } = update;
  const isLong = lease.type !== 'string' || lease.value.length > limits.packedBytesMax;
  const isEdit = lease.elements !== undefined || (isExtension && isLong);
  return isEdit ? asEdit(update, undefined) : asWhole(update, lease);
}

/** Returns the effects of an update whose lease gets the elements of a draft. */
export function effectsOfDraft(draft: Draft, update: Update): UpdateEffects {
  const { lease, source } = update;
  // Edits don't contain the mode of a lock, so its first holder is always packed.
  const isFirstHolder = source === undefined && lease.type === 'holders';
  if (source?.elements !== undefined || !(isFirstHolder || isPackable(draft))) {
    return asEdit(update, draft);
  }
  const packed = leaseOf({ ...lease, value: lease.value + pack(draft) });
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
