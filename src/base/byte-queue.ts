import { assert } from './errors.ts';

const pageBytes = 16 * 1024;

/**
 * Bytes that are appended at one end and dropped at the other. A position counts all bytes that
 * were ever appended.
 *
 * The queue reuses its pages, because V8 lets tens of megabytes of old buffers pile up before it
 * frees them. So it returns copies, never views.
 */
export class ByteQueue {
  readonly #pages: Buffer[] = [];
  #spares: Buffer[] = [];
  /** The position of the first page. */
  #start = 0;
  #end = 0;

  /** Returns the position of the first of the bytes. */
  append(bytes: Buffer): number {
    const position = this.#end;
    this.#end += bytes.length;
    while (this.#start + this.#pages.length * pageBytes < this.#end) {
      this.#pages.push(this.#spares.pop() ?? Buffer.allocUnsafeSlow(pageBytes));
    }
    for (let at = position; at < this.#end;) {
      at += bytes.copy(this.#getPage(at), at % pageBytes, at - position);
    }
    return position;
  }

  read(position: number, length: number): Buffer {
    assert(position + length <= this.#end, 'only appended bytes are read');
    const bytes = Buffer.allocUnsafe(length);
    for (let at = position; at < position + length;) {
      at += this.#getPage(at).copy(bytes, at - position, at % pageBytes);
    }
    return bytes;
  }

  /** Keeps no more spare pages than are still in use, so the memory of a burst is freed. */
  dropBefore(position: number): void {
    const dropped = this.#pages.splice(0, Math.floor((position - this.#start) / pageBytes));
    this.#start += dropped.length * pageBytes;
    this.#spares = this.#spares.concat(dropped).slice(0, this.#pages.length);
  }

  #getPage(position: number): Buffer {
    const page = this.#pages[Math.floor((position - this.#start) / pageBytes)];
    assert(page !== undefined, 'the queue contains the position');
    return page;
  }
}
