import { assertFatal } from './errors.ts';

/**
 * Stores many short byte sequences in a few large buffers.
 *
 * If every sequence were a separate string or buffer, the object headers would take three times as
 * much memory as a sequence of 30 bytes. The garbage collector would also have to visit each
 * object, and freeing them would fragment the heap. Here, each sequence gets a slot in a page whose
 * slots all have the same size. The slot sizes are close together, so little memory is wasted.
 * Empty pages are freed.
 *
 * A slot's address is its page number times `pageBytes`, plus its offset in the page.
 */
export class ByteSlots {
  readonly #pages: (Page | undefined)[] = [];
  readonly #freeNumbers: number[] = [];
  /** The pages with free slots, by size class. */
  readonly #open: Page[][] = [];

  /** Allocates an uninitialized slot for `byteCount` bytes and returns its address. */
  allocate(byteCount: number): number {
    if (byteCount > sharedBytesMax) return this.#addPage(byteCount, byteCount).number * pageBytes;
    const slotClass = classOf(byteCount);
    let pages = this.#open[slotClass];
    if (pages === undefined) {
      pages = [];
      for (let at = this.#open.length; at < slotClass; at += 1) this.#open.push([]);
      this.#open[slotClass] = pages;
    }
    const page = pages.at(-1) ?? this.#openPage(pages, slotBytesOf(byteCount));
    const offset = takeSlot(page);
    if (isFull(page)) {
      pages.pop();
      page.openPosition = -1;
    }
    return page.number * pageBytes + offset;
  }

  /** Frees a slot. */
  free(address: number): void {
    const page = this.#pageAt(address);
    assertFatal(page.usedCount > 0, 'a freed slot was allocated');
    page.usedCount -= 1;
    if (page.slotBytes > sharedBytesMax) return this.#dropPage(page);
    const pages = this.#open[classOf(page.slotBytes)];
    assertFatal(pages !== undefined, 'every page has a size class');
    const offset = address % pageBytes;
    page.bytes.writeInt32LE(page.freeOffset, offset);
    page.freeOffset = offset;
    if (page.openPosition === -1) {
      page.openPosition = pages.length;
      pages.push(page);
    }
    // Keep one empty page per size class, so that acquiring and releasing a lock repeatedly doesn't
    // allocate a page each time.
    if (page.usedCount > 0 || pages.length === 1) return;
    const last = pages.pop();
    if (last !== undefined && last !== page) {
      last.openPosition = page.openPosition;
      pages[page.openPosition] = last;
    }
    this.#dropPage(page);
  }

  /** Returns the buffer that contains the slot. The slot starts at `offsetOf(address)`. */
  bytesAt(address: number): Buffer {
    return this.#pageAt(address).bytes;
  }

  /** The memory allocated for all pages. */
  get byteCount(): number {
    return this.#pages.reduce((sum, page) => sum + (page?.bytes.length ?? 0), 0);
  }

  #openPage(pages: Page[], slotBytes: number): Page {
    const page = this.#addPage(pageBytes, slotBytes);
    page.usedCount = 0;
    page.openPosition = pages.length;
    pages.push(page);
    return page;
  }

  #addPage(byteCount: number, slotBytes: number): Page {
    const number = this.#freeNumbers.pop() ?? this.#pages.length;
    // `allocUnsafe` would take small buffers from a shared pool and keep the whole pool in memory.
    const bytes = Buffer.allocUnsafeSlow(byteCount);
    const page = { number, bytes, slotBytes, usedCount: 1, freshOffset: 0, freeOffset: -1 };
    const added: Page = { ...page, openPosition: -1 };
    this.#pages[number] = added;
    return added;
  }

  #dropPage({ number }: Page): void {
    this.#pages[number] = undefined;
    this.#freeNumbers.push(number);
  }

  #pageAt(address: number): Page {
    const page = this.#pages[Math.floor(address / pageBytes)];
    assertFatal(page !== undefined, 'the page of an address exists');
    return page;
  }
}

/** Returns the offset of a slot in the buffer that `bytesAt` returns. */
export function offsetOf(address: number): number {
  return address % pageBytes;
}

interface Page {
  readonly number: number;
  readonly bytes: Buffer;
  readonly slotBytes: number;
  usedCount: number;
  /** The offset of the first slot that has never been used. */
  freshOffset: number;
  /**
   * The most recently freed slot, or -1. Each free slot stores the offset of the one freed before.
   */
  freeOffset: number;
  /** The page's index in the list of pages with free slots, or -1 if the page is full. */
  openPosition: number;
}

/**
 * Large enough to make page headers negligible, and small enough that a size class with few slots
 * wastes little memory.
 */
const pageBytes = 16 * 1024;

/** Longer sequences get their own buffer. */
const sharedBytesMax = 1024;

/** Slot sizes are multiples of 8 bytes up to this size, then multiples of 64. */
const fineBytesMax = 256;

const fineStep = 8;

const coarseStep = 64;

function classOf(byteCount: number): number {
  if (byteCount <= fineBytesMax) return Math.ceil(Math.max(byteCount, 1) / fineStep) - 1;
  return fineBytesMax / fineStep + Math.ceil((byteCount - fineBytesMax) / coarseStep) - 1;
}

function slotBytesOf(byteCount: number): number {
  const step = byteCount <= fineBytesMax ? fineStep : coarseStep;
  return Math.ceil(Math.max(byteCount, 1) / step) * step;
}

function takeSlot(page: Page): number {
  page.usedCount += 1;
  if (page.freeOffset !== -1) {
    const offset = page.freeOffset;
    page.freeOffset = page.bytes.readInt32LE(offset);
    return offset;
  }
  const offset = page.freshOffset;
  page.freshOffset += page.slotBytes;
  return offset;
}

function isFull({ freeOffset, freshOffset, slotBytes, bytes }: Page): boolean {
  return freeOffset === -1 && freshOffset + slotBytes > bytes.length;
}

/** The minimum capacity, so that short lists aren't copied whenever they grow or shrink. */
const capacityMin = 256;

/** A compact list of 32-bit integers. */
export class IntegerList {
  #items = new Int32Array(capacityMin);
  #length = 0;

  get length(): number {
    return this.#length;
  }

  at(position: number): number {
    assertFatal(position >= 0 && position < this.#length, 'the position is within the list');
    return this.#items[position] ?? 0;
  }

  set(position: number, item: number): void {
    assertFatal(position >= 0 && position < this.#length, 'the position is within the list');
    this.#items[position] = item;
  }

  push(item: number): void {
    if (this.#length === this.#items.length) this.#resize(this.#length + (this.#length >> 1));
    this.#items[this.#length] = item;
    this.#length += 1;
  }

  pop(): number {
    const item = this.at(this.#length - 1);
    this.#length -= 1;
    const capacity = this.#items.length;
    if (capacity > capacityMin && this.#length < capacity >> 2) this.#resize(capacity >> 1);
    return item;
  }

  #resize(capacity: number): void {
    const items = new Int32Array(Math.max(capacityMin, capacity));
    items.set(this.#items.subarray(0, this.#length));
    this.#items = items;
  }
}
