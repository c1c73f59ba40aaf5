import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import type { Lease, ValueType } from '../lease.ts';
import type { Element } from './element.ts';
import { collectionOf, unpackStrings } from './packed.ts';

/** The names of the elements that differ between two versions. A list's items are their values. */
export interface ChangedElements {
  /** Those that the earlier version has, and those of the later one. A changed one is in both. */
  readonly before: readonly ByteString[];
  readonly after: readonly ByteString[];
}

/**
 * Compares two leases of a key. A missing lease is an empty collection.
 *
 * @returns undefined if the change concerns the key as a whole: it involves a string or two types,
 *   changes only the expiry, or replaces a large collection
 */
export function findChangedElements(
  before: Lease | undefined,
  after: Lease | undefined,
): ChangedElements | undefined {
  const type = before?.type ?? after?.type ?? 'string';
  if (type === 'string' || (after !== undefined && after.type !== type)) return undefined;
  if (before?.value === after?.value && before?.elements === after?.elements) return undefined;
  const rows = findRows(type, before, after);
  if (rows === undefined) return undefined;
  const [old, current] = rows;
  const changed = { before: namesMissingIn(current, old), after: namesMissingIn(old, current) };
  return changed.before.length + changed.after.length === 0 ? undefined : changed;
}

/** An element. Two rows of a collection are equal if their texts are. */
interface Row {
  readonly name: ByteString;
  readonly text: ByteString;
}

/** Returns the rows of both leases, without most of those that they share. */
function findRows(
  type: ValueType,
  before: Lease | undefined,
  after: Lease | undefined,
): readonly [readonly Row[], readonly Row[]] | undefined {
  if (isShort(before) && isShort(after)) return [rowsOfPacked(before), rowsOfPacked(after)];
  const rowsOf = (elements: readonly Element[] = []): readonly Row[] =>
    elements.map((element) => rowOf(type, element));
  const old = before && collectionOf(before);
  const current = after && collectionOf(after);
  if (old !== undefined && old.id !== 0 && old.id === current?.id) {
    const [removed, added] = old.changesUntil(current);
    return [rowsOf(removed), rowsOf(added)];
  }
  // DEL and RENAME take constant time, however large the collection is.
  if (Math.max(old?.size ?? 0, current?.size ?? 0) > limits.comparedElementCountMax) {
    return undefined;
  }
  return [rowsOf(old?.slice()), rowsOf(current?.slice())];
}

function isShort(lease: Lease | undefined): boolean {
  if (lease === undefined) return true;
  return lease.elements === undefined && lease.value.length <= limits.lockBytesMax;
}

/** Reads a packed value without building its `Collection`, which takes several times as long. */
function rowsOfPacked(lease: Lease | undefined): readonly Row[] {
  if (lease === undefined) return [];
  const strings = unpackStrings(lease.value);
  const length = stringsPerElement[lease.type];
  const rows: Row[] = [];
  for (let at = lease.type === 'holders' ? 1 : 0; at < strings.length; at += length) {
    const name = strings[at] ?? '';
    rows.push({ name, text: `${name.length} ${strings.slice(at, at + length).join(' ')}` });
  }
  return rows;
}

/** See the formats in `packed.ts`. */
const stringsPerElement: Readonly<Record<ValueType, number>> = {
  string: 1,
  list: 1,
  set: 1,
  hash: 2,
  zset: 2,
  holders: 5,
};

/** In a hash, set or list, the score is only a position. */
function rowOf(type: ValueType, { name, value, score }: Element): Row {
  if (type === 'list') return { name: value, text: value };
  const hasScore = type === 'zset' || type === 'holders';
  return { name, text: `${name.length} ${name} ${hasScore ? score : ''} ${value}` };
}

/** A list can have equal items, so each of `others` cancels only one row. */
function namesMissingIn(others: readonly Row[], rows: readonly Row[]): readonly ByteString[] {
  const counts = new Map<ByteString, number>();
  for (const { text } of others) counts.set(text, (counts.get(text) ?? 0) + 1);
  const names: ByteString[] = [];
  for (const { name, text } of rows) {
    const count = counts.get(text) ?? 0;
    if (count === 0) names.push(name);
    else counts.set(text, count - 1);
  }
  return names;
}
