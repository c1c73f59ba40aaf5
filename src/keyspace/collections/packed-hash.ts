import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import type { Meter } from '../../base/meter.ts';
import type { Lease } from '../lease.ts';
import { type DraftSummary, isSameOwner } from './collection.ts';
import { collectionOf, packString } from './packed.ts';

/*
 * Reads and sets one field of a short hash without unpacking it. A reentrant lock is such a hash,
 * and building its `Collection` would take longer than the rest of a command.
 */

/** The next version of a packed hash. */
export interface PackedDraft extends DraftSummary {
  readonly packed: ByteString;
}

export interface FieldChange {
  readonly name: ByteString;
  readonly value: ByteString;
  /** See `Draft.isCounter`. */
  readonly isCounter: boolean;
}

/** In a packed value up to this size, every length takes one byte. */
const shortBytesMax = 0x80;

/** Returns the value of a field in a hash of any size. */
export function findField(hash: Lease, name: ByteString, meter: Meter): ByteString | undefined {
  if (!isShort(hash)) return collectionOf(hash, meter).find(name)?.value;
  const packed = hash.value;
  for (let at = 0; at < packed.length; at = endOf(packed, endOf(packed, at))) {
    if (stringAt(packed, at) === name) return stringAt(packed, endOf(packed, at));
  }
  return undefined;
}

/** Does the same as `Draft.set` and `pack`. Returns undefined if the hash needs a `Draft`. */
export function withField(
  hash: Lease | undefined,
  { name, value, isCounter }: FieldChange,
): PackedDraft | undefined {
  if (hash !== undefined && !isShort(hash)) return undefined;
  const before = hash?.value ?? '';
  let packed = '';
  let previous: ByteString | undefined;
  let size = 0;
  for (let at = 0; at < before.length; size += 1) {
    const valueAt = endOf(before, at);
    const end = endOf(before, valueAt);
    if (stringAt(before, at) === name) {
      previous = stringAt(before, valueAt);
      packed = before.slice(0, valueAt) + packString(value) + before.slice(end);
    }
    at = end;
  }
  if (previous === undefined) {
    packed = before + packString(name) + packString(value);
    size += 1;
  }
  if (size > limits.packedElementCountMax || packed.length > limits.packedBytesMax)
    return undefined;
  const removesOwner = previous !== undefined && !isSameOwner(previous, value);
  return { type: 'hash', packed, isCounter, addsOwner: previous === undefined, removesOwner };
}

function isShort({ elements, value }: Lease): boolean {
  return elements === undefined && value.length <= shortBytesMax;
}

/** @param at the position of the string's length */
function stringAt(packed: ByteString, at: number): ByteString {
  return packed.slice(at + 1, endOf(packed, at));
}

function endOf(packed: ByteString, at: number): number {
  return at + 1 + packed.charCodeAt(at);
}
