import { type ByteString, writeByteString } from './byte-string.ts';
import { FencepostError } from './errors.ts';
import { limits } from './limits.ts';

/**
 * Reads the format of `ByteWriter`. Malformed input throws a `DATA_DAMAGED` error instead of
 * failing an assertion, because it comes from the disk or the network.
 */
export class ByteReader {
  readonly #buffer: Buffer;
  #offset: number;

  constructor(buffer: Buffer, offset = 0) {
    this.#buffer = buffer;
    this.#offset = offset;
  }

  get offset(): number {
    return this.#offset;
  }

  get done(): boolean {
    return this.#offset >= this.#buffer.length;
  }

  u8(): number {
    const value = this.#buffer[this.#offset];
    if (value === undefined) throw damaged(this.#offset);
    this.#offset += 1;
    return value;
  }

  u32(): number {
    this.#need(4);
    const value = this.#buffer.readUInt32LE(this.#offset);
    this.#offset += 4;
    return value;
  }

  /** @param max the largest valid value; above 2^53, numbers lose precision */
  varint(max = Number.MAX_SAFE_INTEGER): number {
    let value = 0;
    let scale = 1;
    for (let count = 0; count < 10; count += 1) {
      const byte = this.u8();
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) {
        if (value > max) throw damaged(this.#offset);
        return value;
      }
      scale *= 128;
    }
    throw damaged(this.#offset);
  }

  string(): string {
    const length = this.varint();
    this.#need(length);
    const start = this.#offset;
    this.#offset += length;
    return this.#buffer.toString('latin1', start, this.#offset);
  }

  bytes(length: number): Buffer {
    this.#need(length);
    const start = this.#offset;
    this.#offset += length;
    return this.#buffer.subarray(start, this.#offset);
  }

  #need(count: number): void {
    if (this.#offset + count > this.#buffer.length) throw damaged(this.#offset);
  }
}

function damaged(offset: number): FencepostError {
  return new FencepostError(
    'DATA_DAMAGED',
    `encoded data is truncated or malformed at offset ${offset}`,
  );
}

/** Encodes numbers and byte strings into a growing buffer. All binary formats use it. */
export class ByteWriter {
  readonly #initialBytes: number;
  #buffer: Buffer;
  #length = 0;

  constructor(capacityBytes = 4096) {
    this.#initialBytes = capacityBytes;
    this.#buffer = Buffer.allocUnsafe(capacityBytes);
  }

  get length(): number {
    return this.#length;
  }

  /** Returns the written bytes and resets the writer for the next message. */
  take(): Buffer {
    const written = this.#buffer.subarray(0, this.#length);
    this.#length = 0;
    // Writers live as long as the process, so don't keep a buffer that grew for one large message.
    if (this.#buffer.length > limits.encoderBytesKeptMax) {
      this.#buffer = Buffer.allocUnsafe(this.#initialBytes);
      return written;
    }
    const copy = Buffer.allocUnsafe(written.length);
    copy.set(written);
    return copy;
  }

  u8(value: number): void {
    this.#reserve(1);
    this.#buffer[this.#length++] = value;
  }

  u32(value: number): void {
    this.#reserve(4);
    this.#length = this.#buffer.writeUInt32LE(value >>> 0, this.#length);
  }

  /** Writes an unsigned integer below 2^64, with seven bits per byte and the lowest bits first. */
  varint(value: number): void {
    this.#reserve(10);
    let rest = value;
    // `&` keeps the low bits of any safe integer, and is much faster than `%`. `>>>` needs 32 bits.
    while (rest >= 0x80000000) {
      this.#buffer[this.#length++] = (rest & 0x7f) | 0x80;
      rest = Math.floor(rest / 128);
    }
    while (rest >= 0x80) {
      this.#buffer[this.#length++] = (rest & 0x7f) | 0x80;
      rest >>>= 7;
    }
    this.#buffer[this.#length++] = rest;
  }

  /** Writes a byte string, preceded by its length as a varint. */
  string(value: ByteString): void {
    this.varint(value.length);
    this.#reserve(value.length);
    writeByteString(this.#buffer, this.#length, value);
    this.#length += value.length;
  }

  /** Writes raw bytes without their length. */
  bytes(value: Uint8Array): void {
    this.#reserve(value.length);
    this.#buffer.set(value, this.#length);
    this.#length += value.length;
  }

  #reserve(count: number): void {
    const needed = this.#length + count;
    if (needed <= this.#buffer.length) return;
    const grown = Buffer.allocUnsafe(Math.max(needed, this.#buffer.length * 2));
    this.#buffer.copy(grown, 0, 0, this.#length);
    this.#buffer = grown;
  }
}
