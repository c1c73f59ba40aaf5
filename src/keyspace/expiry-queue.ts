import { IntegerList } from '../base/byte-slots.ts';
import { assertFatal } from '../base/errors.ts';
import { type LeaseRows, NO_ROW, UNSCHEDULED } from './lease-rows.ts';

/**
 * The rows whose leases expire, in the order of their expiry.
 *
 * Rows with the same millisecond form a bucket: a list that is linked through the rows. Only the
 * first row of each bucket is in a binary heap. So the busier the server is, the more rows are
 * added and removed in constant time. Leases are extended constantly, so a row can be removed at
 * any position, and leaves nothing behind.
 *
 * The `expiryPosition` of a first row is its index in the heap. That of another row encodes the row
 * before it; see `positionAfter`.
 */
export class ExpiryQueue {
  readonly #rows: LeaseRows;
  readonly #heap = new IntegerList();
  /** A row of each recent bucket, by its millisecond. If it is forgotten, a new bucket starts. */
  readonly #recent = new Int32Array(recentCount).fill(NO_ROW);

  constructor(rows: LeaseRows) {
    this.#rows = rows;
  }

  /** Returns the row that expires next without removing it, or `NO_ROW`. */
  peek(): number {
    return this.#heap.length === 0 ? NO_ROW : this.#heap.at(0);
  }

  has(row: number): boolean {
    return this.#rows.expiryPosition(row) !== UNSCHEDULED;
  }

  /** Adds a row. Its expiry must not change until it is removed. */
  add(row: number): void {
    assertFatal(!this.has(row), 'a row is in the queue at most once');
    const rows = this.#rows;
    const timeMs = rows.serverExpiresAtMs(row);
    const before = this.#recent[timeMs & recentMask] ?? NO_ROW;
    this.#recent[timeMs & recentMask] = row;
    if (before !== NO_ROW && rows.serverExpiresAtMs(before) === timeMs) {
      this.#link(row, rows.nextToExpire(before));
      this.#link(before, row);
    } else {
      rows.setNextToExpire(row, NO_ROW);
      this.#heap.push(row);
      this.#siftUp(row, this.#heap.length - 1);
    }
  }

  remove(row: number): void {
    const rows = this.#rows;
    const position = rows.expiryPosition(row);
    assertFatal(position !== UNSCHEDULED, 'the row is in the queue');
    const before = position < 0 ? positionAfter(position) : NO_ROW;
    const next = rows.nextToExpire(row);
    const at = rows.serverExpiresAtMs(row) & recentMask;
    if (this.#recent[at] === row) this.#recent[at] = before === NO_ROW ? next : before;
    rows.setExpiryPosition(row, UNSCHEDULED);
    if (before !== NO_ROW) return this.#link(before, next);
    if (next !== NO_ROW) return this.#set(next, position);
    const last = this.#heap.pop();
    if (last === row) return;
    this.#siftUp(last, position);
    if (rows.expiryPosition(last) === position) this.#siftDown(last, position);
  }

  #link(row: number, next: number): void {
    this.#rows.setNextToExpire(row, next);
    if (next !== NO_ROW) this.#rows.setExpiryPosition(next, positionAfter(row));
  }

  #siftUp(row: number, start: number): void {
    const serverExpiresAtMs = this.#rows.serverExpiresAtMs(row);
    let position = start;
    while (position > 0) {
      const parentPosition = (position - 1) >> 1;
      const parent = this.#heap.at(parentPosition);
      if (this.#rows.serverExpiresAtMs(parent) <= serverExpiresAtMs) break;
      this.#set(parent, position);
      position = parentPosition;
    }
    this.#set(row, position);
  }

  #siftDown(row: number, start: number): void {
    const serverExpiresAtMs = this.#rows.serverExpiresAtMs(row);
    const size = this.#heap.length;
    let position = start;
    for (;;) {
      let childPosition = 2 * position + 1;
      if (childPosition >= size) break;
      let child = this.#heap.at(childPosition);
      if (childPosition + 1 < size) {
        const right = this.#heap.at(childPosition + 1);
        if (this.#rows.serverExpiresAtMs(right) < this.#rows.serverExpiresAtMs(child)) {
          child = right;
          childPosition += 1;
        }
      }
      if (this.#rows.serverExpiresAtMs(child) >= serverExpiresAtMs) break;
      this.#set(child, position);
      position = childPosition;
    }
    this.#set(row, position);
  }

  #set(row: number, position: number): void {
    this.#heap.set(position, row);
    this.#rows.setExpiryPosition(row, position);
  }
}

const recentCount = 64;

const recentMask = recentCount - 1;

/** Converts a row to the position of the next one in its bucket, and back. */
function positionAfter(row: number): number {
  return UNSCHEDULED - 1 - row;
}
