import { ByteReader, ByteWriter } from '../../base/byte-codec.ts';
import { FencepostError } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { CommittedState } from '../committed-state.ts';
import { type Lease, valueTypes } from '../lease.ts';
import { type Collection, Draft } from './collection.ts';
import { readScore } from './edit.ts';
import { type Element, elementOf } from './element.ts';
import { scoreText } from './packed.ts';

/*
 * The checkpoint rows of elements that aren't packed. Each element has one, so a checkpoint writes
 * only those that changed, and neither writing nor reading a collection takes one long step.
 *
 *   key     "e" db(u8) type(u8) collection's id(f64) element's id(f64)
 *   value   name, value, score
 *
 * The rows sort before those of leases, so a collection is complete when its lease is read.
 */

export const ELEMENT_ROW = 'e'.charCodeAt(0);

const keyBytes = 19;

type RowChange = readonly [key: Buffer, value: Buffer | undefined];

/** Iterates over the changes that turn the rows of `stored` into those of `current`. */
export function* elementRowsOf(
  db: number,
  stored: Collection | undefined,
  current: Collection | undefined,
): Iterable<RowChange> {
  if (stored !== undefined && stored.id === current?.id) {
    const [before, after] = stored.changesUntil(current);
    const keptIds = new Set(after.map(({ id }) => id));
    for (const { id } of before) if (!keptIds.has(id)) yield [keyOf(db, stored, id), undefined];
    for (const element of after) yield [keyOf(db, current, element.id), encode(element)];
    return;
  }
  if (stored !== undefined) {
    for (const { id } of inSteps(stored)) yield [keyOf(db, stored, id), undefined];
  }
  if (current === undefined) return;
  for (const element of inSteps(current)) yield [keyOf(db, current, element.id), encode(element)];
}

/**
 * Returns the database of a row, and the id of its collection, which is a token.
 *
 * @throws FencepostError `DATA_DAMAGED`
 */
export function ownerOfRow(key: Buffer): { readonly db: number; readonly token: number } {
  if (key.length !== keyBytes) throw damaged(`the key of an element has ${key.length} bytes`);
  return { db: key[1] ?? 0, token: key.readDoubleBE(3) };
}

/**
 * Keeps an element until the row of its lease arrives, unless a flush deleted it.
 *
 * @throws FencepostError `DATA_DAMAGED`
 */
export function restoreElement(committed: CommittedState, key: Buffer, value: Buffer): void {
  const { db, token } = ownerOfRow(key);
  if (committed.skipsRow(db, token)) return;
  const type = valueTypes[key[2] ?? 0] ?? 'string';
  if (type === 'string') throw damaged(`an element has the type ${key[2]}`);
  const drafts = untaken.get(committed) ?? new Map<number, Draft>();
  untaken.set(committed, drafts);
  const draft = drafts.get(token) ?? new Draft(type);
  drafts.set(token, draft);
  const reader = new ByteReader(value);
  const id = key.readDoubleBE(11);
  draft.restore(elementOf(reader.string(), reader.string(), readScore(reader), id));
}

/**
 * Returns the restored elements of a lease; undefined if a flush deleted them.
 *
 * @throws FencepostError `DATA_DAMAGED`
 */
export function takeElements(
  committed: CommittedState,
  { db, type, token }: Lease,
  id: number,
  nextId: number,
): Collection | undefined {
  if (committed.skipsRow(db, token)) return undefined;
  const draft = untaken.get(committed)?.get(id);
  if (draft?.type !== type) throw damaged(`the lease with token ${token} has no elements`);
  untaken.get(committed)?.delete(id);
  return draft.finish(id, nextId);
}

/** @throws FencepostError `DATA_DAMAGED` if restored elements belong to no lease */
export function checkAllTaken(committed: CommittedState): void {
  const [id] = untaken.get(committed)?.keys() ?? [];
  if (id !== undefined) throw damaged(`the elements of collection ${id} have no lease`);
}

/**
 * For each committed state that is being restored, the collections whose leases are still missing.
 */
const untaken = new WeakMap<CommittedState, Map<number, Draft>>();

function* inSteps(collection: Collection): Iterable<Element> {
  for (let start = 0; start < collection.size; start += limits.checkpointKeysPerTurn) {
    yield* collection.slice(start, start + limits.checkpointKeysPerTurn);
  }
}

function keyOf(db: number, collection: Collection, elementId: number): Buffer {
  const key = Buffer.allocUnsafe(keyBytes);
  key[0] = ELEMENT_ROW;
  key[1] = db;
  key[2] = valueTypes.indexOf(collection.type);
  key.writeDoubleBE(collection.id, 3);
  key.writeDoubleBE(elementId, 11);
  return key;
}

const writer = new ByteWriter();

function encode({ name, value, score }: Element): Buffer {
  writer.string(name);
  writer.string(value);
  writer.string(scoreText(score));
  return writer.take();
}

function damaged(what: string): FencepostError {
  return new FencepostError('DATA_DAMAGED', `the checkpoint is damaged: ${what}`);
}
