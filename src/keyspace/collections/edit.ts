import type { ByteReader, ByteWriter } from '../../base/byte-codec.ts';
import type { ByteString } from '../../base/byte-string.ts';
import { assert, assertNever, FencepostError } from '../../base/errors.ts';
import type { PackedGrant } from '../grant.ts';
import { type Lease, leaseOf, type Token, type ValueType } from '../lease.ts';
import { type Collection, Draft, type Edit } from './collection.ts';
import { headerOf, scoreText, unpack } from './packed.ts';

/**
 * An effect that describes a lease by its difference from an earlier one, so that its size doesn't
 * depend on the size of the value. It stands for a `put` or `set-expiry` effect; see `resolve`.
 */
export interface EditEffect extends Omit<Lease, 'value' | 'elements' | 'grant'> {
  readonly kind: 'edit';
  /** Whether it stands for `set-expiry`. */
  readonly isExtension: boolean;
  /** Whether the token is new. */
  readonly minted: boolean;
  /** The key of the earlier lease; undefined if the collection is new. Differs after RENAME. */
  readonly source: ByteString | undefined;
  /** Undefined if it stays the same. */
  readonly grant: PackedGrant | undefined;
  /** If there are any, a packed value becomes a `Collection`. */
  readonly edits: readonly Edit[];
}

/** An edit that this replica has run. It can keep its result for the commit. */
export class OwnEdit implements EditEffect {
  readonly kind = 'edit';
  readonly isExtension: boolean;
  readonly minted: boolean;
  readonly db: number;
  readonly key: ByteString;
  readonly type: ValueType;
  readonly token: Token;
  readonly expiresAtMs: number;
  readonly serverExpiresAtMs: number;
  readonly source: ByteString | undefined;
  readonly grant: PackedGrant | undefined;
  readonly edits: readonly Edit[];
  #resolved: LeaseEffect | undefined;

  constructor({ lease, source, minted, isExtension }: Update, edits: readonly Edit[]) {
    this.isExtension = isExtension;
    this.minted = minted;
    this.db = lease.db;
    this.key = lease.key;
    this.type = lease.type;
    this.token = lease.token;
    this.expiresAtMs = lease.expiresAtMs;
    this.serverExpiresAtMs = lease.serverExpiresAtMs;
    this.source = source?.key;
    this.grant = lease.grant === source?.grant ? undefined : lease.grant;
    this.edits = edits;
  }

  keepResolved(resolved: LeaseEffect): void {
    this.#resolved = resolved;
  }

  /** Returns the effect that an edit has kept, if any, and forgets it. */
  static takeResolved(edit: EditEffect): LeaseEffect | undefined {
    if (!(#resolved in edit)) return undefined;
    const resolved = edit.#resolved;
    edit.#resolved = undefined;
    return resolved;
  }
}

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

/** An effect that contains the whole lease. */
export type LeaseEffect =
  /** Sets the lease of a key. `minted` means that its token is new. */
  | { readonly kind: 'put'; readonly lease: Lease; readonly minted: boolean }
  /** Changes the expiry of the lease with this token, and possibly its `grant`. */
  | { readonly kind: 'set-expiry'; readonly lease: Lease };

/**
 * Returns the effect that an edit stands for.
 *
 * @param source the lease of `effect.source`
 * @param edited the elements of `source` with all edits, if the caller has them
 */
export function resolve(
  effect: EditEffect,
  source: Lease | undefined,
  edited?: Draft,
): LeaseEffect {
  const { db, key, type, token, expiresAtMs, serverExpiresAtMs, minted } = effect;
  const sourceType = effect.source === undefined ? undefined : type;
  assert(source?.type === sourceType, 'an edit applies to a lease of its type');
  const elements = elementsAfter(effect, source, edited);
  const before = source?.value ?? '';
  const value = elements === undefined ? before : headerOf({ type, value: before });
  const grant = effect.grant ?? source?.grant ?? '';
  const fields = { db, key, type, value, elements, token, expiresAtMs, serverExpiresAtMs, grant };
  const lease = leaseOf(fields);
  return effect.isExtension ? { kind: 'set-expiry', lease } : { kind: 'put', lease, minted };
}

function elementsAfter(
  { type, key, token, edits }: EditEffect,
  source: Lease | undefined,
  edited: Draft | undefined,
): Collection | undefined {
  const elements = source?.elements;
  const isSameKey = source?.key === key;
  if (edits.length === 0 && (isSameKey || elements === undefined)) return elements;
  assert(type !== 'string', 'a string has no elements');
  const id = isSameKey && elements !== undefined ? elements.id : token;
  // A packed value doesn't store the ids of its elements, so every replica numbers them again.
  const isPacked = source !== undefined && elements === undefined;
  if (edited !== undefined && !isPacked) return edited.finish(id);
  const draft = isPacked ? unpack(source) : (elements?.draft() ?? new Draft(type));
  draft.applyAll(edits);
  return draft.finish(id);
}

/** Returns the estimated size of edits in the log, in bytes. */
export function bytesOfEdits(edits: readonly Edit[]): number {
  let bytes = 0;
  for (const edit of edits) {
    bytes += editOverheadBytes;
    if ('name' in edit) bytes += edit.name.length;
    if ('value' in edit) bytes += edit.value.length;
  }
  return bytes;
}

const editOverheadBytes = 16;

/** Codes are never reused, because logs outlive upgrades. */
const editCodes = {
  set: 1,
  'set-score': 2,
  delete: 3,
  insert: 4,
  replace: 5,
  'delete-range': 6,
} as const;

export function writeEdit(writer: ByteWriter, edit: Edit): void {
  writer.u8(editCodes[edit.kind]);
  switch (edit.kind) {
    case 'set':
      writer.string(edit.name);
      return writer.string(edit.value);
    case 'set-score':
      writer.string(edit.name);
      writer.string(edit.value);
      return writer.string(scoreText(edit.score));
    case 'delete':
      return writer.string(edit.name);
    case 'insert':
    case 'replace':
      writer.varint(edit.rank);
      return writer.string(edit.value);
    case 'delete-range':
      writer.varint(edit.start);
      return writer.varint(edit.end);
    default:
      return assertNever(edit);
  }
}

/** @throws FencepostError `DATA_DAMAGED` or `DATA_FORMAT` */
export function readEdit(reader: ByteReader): Edit {
  const code = reader.u8();
  switch (code) {
    case editCodes.set:
      return { kind: 'set', name: reader.string(), value: reader.string() };
    case editCodes['set-score']: {
      const name = reader.string();
      const value = reader.string();
      return { kind: 'set-score', name, value, score: readScore(reader) };
    }
    case editCodes.delete:
      return { kind: 'delete', name: reader.string() };
    case editCodes.insert:
      return { kind: 'insert', rank: reader.varint(), value: reader.string() };
    case editCodes.replace:
      return { kind: 'replace', rank: reader.varint(), value: reader.string() };
    case editCodes['delete-range']:
      return { kind: 'delete-range', start: reader.varint(), end: reader.varint() };
    default:
      throw new FencepostError('DATA_FORMAT', `unknown edit ${code}, written by a newer version`);
  }
}

/** @throws FencepostError `DATA_DAMAGED` */
export function readScore(reader: ByteReader): number {
  const score = Number(reader.string());
  if (!Number.isNaN(score)) return score;
  throw new FencepostError('DATA_DAMAGED', `the score before offset ${reader.offset} is invalid`);
}
