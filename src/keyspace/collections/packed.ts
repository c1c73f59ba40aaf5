import type { ByteString } from '../../base/byte-string.ts';
import { assert, assertNever } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { Meter } from '../../base/meter.ts';
import { RecentMap } from '../../base/recent-map.ts';
import { packedGrantOf } from '../grant.ts';
import { holdOf, valueOfHold } from '../hold.ts';
import { type Lease, tokenOf } from '../lease.ts';
import { type Collection, Draft } from './collection.ts';
import { type Element, elementOf } from './element.ts';

/*
 * A small collection is stored as a single value, like a listpack in Redis: a sequence of strings,
 * each preceded by its length. That takes a fraction of the memory, and none of it on V8's heap.
 * Release 0.1.1 knew no other form, so the collections in its data are packed at any size.
 *
 *   hash      field, value             in the order of addition
 *   list      item
 *   set       member                   in the order of addition
 *   zset      member, score            by score, then by member
 *   holders   the mode; then owner, token, expiry, server's expiry, grant, in the order of addition
 */

/** Returns the elements of a lease that isn't a string. */
export function collectionOf(lease: Lease, meter?: Meter): Collection {
  if (lease.elements !== undefined) return lease.elements;
  const { type, value } = lease;
  if (value === latest?.value && type === latest.collection.type) return latest.collection;
  const known = isLong(lease) ? recent.find(value) : undefined;
  if (known?.type === type) return known;
  meter?.step(lease.value.length >>> 4);
  const collection = unpack(lease);
  rememberUnpacked(lease, collection);
  return collection;
}

/** Saves the next command from decoding the packed value of `lease`. */
export function rememberUnpacked(lease: Lease, collection: Collection): void {
  latest = { value: lease.value, collection };
  if (isLong(lease)) recent.set(lease.value, collection, collection.memoryBytes);
}

/** The commands of a script mostly use the same key. */
let latest: { readonly value: ByteString; readonly collection: Collection } | undefined;

const recent = new RecentMap<ByteString, Collection>(limits.unpackedBytesMax);

function isLong({ value }: Lease): boolean {
  return value.length > limits.lockBytesMax;
}

/** Returns whether a collection is small enough to be packed. */
export function isPackable({ size, textBytes }: Collection): boolean {
  return size <= limits.packedElementCountMax && textBytes <= limits.packedBytesMax;
}

/** Returns the part of a value before its elements: the packed mode, if they are holders. */
export function headerOf({ type, value }: Pick<Lease, 'type' | 'value'>): ByteString {
  return type === 'holders' ? value.slice(0, 1 + value.charCodeAt(0)) : '';
}

/** Encodes the elements of a collection. */
export function pack(collection: Collection): ByteString {
  const { type } = collection;
  const elements = collection.slice();
  if (type === 'holders') elements.sort((one, other) => one.id - other.id);
  let value = '';
  for (const element of elements) {
    if (type === 'holders') value += packStrings(stringsOfHold(element));
    else if (type !== 'list') value += packString(element.name);
    if (type === 'hash' || type === 'list') value += packString(element.value);
    else if (type === 'zset') value += packString(scoreText(element.score));
  }
  return value;
}

function stringsOfHold(element: Element): readonly ByteString[] {
  const { owner, token, expiresAtMs, serverExpiresAtMs, grant } = holdOf(element);
  return [owner, `${token}`, `${expiresAtMs}`, `${serverExpiresAtMs}`, grant];
}

/** Decodes the packed value of a lease. Equal values give equal collections, ids included. */
export function unpack({ type, value }: Lease): Draft {
  assert(type !== 'string', 'a string has no elements');
  const strings = unpackStrings(value);
  const draft = new Draft(type);
  let at = type === 'holders' ? 1 : 0;
  const next = (): ByteString => strings[at++] ?? '';
  while (at < strings.length) draft.restore(readElement(draft, next));
  return draft;
}

function readElement({ type, nextId: id }: Draft, next: () => ByteString): Element {
  switch (type) {
    case 'hash':
      return elementOf(next(), next(), id, id);
    case 'list':
      return elementOf('', next(), id, id);
    case 'set':
      return elementOf(next(), '', id, id);
    case 'zset':
      return elementOf(next(), '', Number(next()), id);
    case 'holders': {
      const owner = next();
      const token = tokenOf(Number(next()));
      const expiresAtMs = Number(next());
      const serverExpiresAtMs = Number(next());
      const value = valueOfHold({ token, expiresAtMs, grant: packedGrantOf(next()) });
      return elementOf(owner, value, serverExpiresAtMs, id);
    }
    default:
      return assertNever(type);
  }
}

/** `String` would lose the sign of -0. */
export function scoreText(score: number): ByteString {
  return Object.is(score, -0) ? '-0' : String(score);
}

/** Encodes the strings of a collection. The same strings always have the same encoding. */
export function packStrings(strings: readonly ByteString[]): ByteString {
  const parts: ByteString[] = [];
  for (const text of strings) {
    parts.push(packLength(text.length), text);
  }
  return parts.join('');
}

/** Decodes the result of `packStrings`. */
export function unpackStrings(value: ByteString): readonly ByteString[] {
  const strings: ByteString[] = [];
  let at = 0;
  while (at < value.length) {
    let length = 0;
    let shift = 0;
    let byte = 0;
    do {
      byte = value.charCodeAt(at);
      length |= (byte & 0x7f) << shift;
      shift += 7;
      at += 1;
    } while (byte >= 0x80);
    strings.push(value.slice(at, at + length));
    at += length;
  }
  assert(at === value.length, 'a collection ends with a complete string');
  return strings;
}

export function packString(text: ByteString): ByteString {
  return packLength(text.length) + text;
}

/** Encodes a length with seven bits per byte and the lowest bits first, like `ByteWriter`. */
function packLength(length: number): ByteString {
  if (length < 0x80) return shortLengths[length] ?? '';
  return String.fromCharCode((length & 0x7f) | 0x80) + packLength(length >>> 7);
}

const shortLengths = Array.from({ length: 0x80 }, (_, length) => String.fromCharCode(length));
