import { truncate } from '../../base/byte-string.ts';
import type { Machine } from '../lua/machine.ts';
import {
  argumentError,
  integerOr,
  type LibraryFunctions,
  numberArgument,
  readonlyTable,
  stackValuesMax,
  stringArgument,
} from '../lua/native-function.ts';
import { coerceToNumber } from '../lua/operations.ts';
import { type LuaValue, upToNul } from '../lua/value.ts';
import {
  decodeFloat,
  decodeInteger,
  encodeFloat,
  encodeInteger,
  toUint64,
} from './number-bytes.ts';

/** The `struct` library (redis.io/docs/interact/programmability/lua-api). */
const structFunctions: LibraryFunctions = {
  pack: (machine, args) => {
    const format = new StructFormat(machine, stringArgument(machine, args, 0));
    // Redis pushes a nil after the arguments, which shows in its error messages.
    args.push(undefined);
    return [new Packer(machine, args).pack(format)];
  },
  size: (machine, args) => {
    const format = new StructFormat(machine, stringArgument(machine, args, 0));
    let offset = 0;
    for (let option = format.next(); option !== undefined; option = format.next()) {
      const { letter, size } = option;
      offset += option.paddingAt(offset);
      if (letter === 's') throw argumentError(machine, 0, "option 's' has no fixed size");
      if (letter === 'c' && size === 0) {
        throw argumentError(machine, 0, "option 'c0' has no fixed size");
      }
      // As in Redis, `size` ignores unknown letters.
      if (!/[A-Za-z\d]/.test(letter)) format.control(option);
      offset += size;
    }
    return [offset];
  },
  unpack: (machine, args) => {
    const format = new StructFormat(machine, stringArgument(machine, args, 0));
    const data = stringArgument(machine, args, 1);
    const position = integerOr(machine, args, 2, 1);
    if (position === 0) throw argumentError(machine, 2, 'offset must be 1 or greater');
    return new Unpacker(machine, { data, offset: position - 1 }).unpack(format, args.length);
  },
};

export const STRUCT_LIBRARY = readonlyTable(structFunctions);

/** The steps to count for converting a number. */
const numberSteps = 40;

class Packer {
  readonly #machine: Machine;
  readonly #args: LuaValue[];
  readonly #parts: string[] = [];
  #at = 1;
  #offset = 0;

  constructor(machine: Machine, args: LuaValue[]) {
    this.#machine = machine;
    this.#args = args;
  }

  pack(format: StructFormat): string {
    for (let option = format.next(); option !== undefined; option = format.next()) {
      this.#put('\0'.repeat(option.paddingAt(this.#offset)));
      const bytes = this.#bytesOf(option);
      if (bytes === undefined) format.control(option);
      else this.#put(bytes);
    }
    return this.#machine.newString(this.#parts.join(''));
  }

  #bytesOf({ letter, size, littleEndian }: StructOption): string | undefined {
    switch (letter) {
      case 'x':
        return '\0';
      case 'f':
      case 'd':
        return encodeFloat(this.#number(), letter === 'f' ? 4 : 8, littleEndian);
      case 'c':
        return this.#text(size);
      case 's':
        return `${this.#text(0)}\0`;
      default:
        if (!integerLetters.has(letter)) return undefined;
        return encodeInteger(toUint64(this.#number()), size, littleEndian);
    }
  }

  #number(): number {
    this.#at += 1;
    this.#machine.step(numberSteps);
    return numberArgument(this.#machine, this.#args, this.#at - 1);
  }

  /** Returns the first `size` bytes of the next argument, or all of it if `size` is 0. */
  #text(size: number): string {
    const text = stringArgument(this.#machine, this.#args, this.#at);
    this.#at += 1;
    if (size === 0) return text;
    // Redis' message names the argument after the one that is too short.
    if (text.length < size) throw argumentError(this.#machine, this.#at, 'string too short');
    return truncate(text, size);
  }

  #put(bytes: string): void {
    if (bytes === '') return;
    this.#machine.allocate(bytes.length);
    this.#parts.push(bytes);
    this.#offset += bytes.length;
  }
}

const integerLetters: ReadonlySet<string> = new Set('bBhHlLTiI');

class Unpacker {
  readonly #machine: Machine;
  readonly #data: string;
  readonly #results: LuaValue[] = [];
  #offset: number;

  constructor(
    machine: Machine,
    { data, offset }: { readonly data: string; readonly offset: number },
  ) {
    this.#machine = machine;
    this.#data = data;
    this.#offset = offset;
  }

  unpack(format: StructFormat, argumentCount: number): LuaValue[] {
    for (let option = format.next(); option !== undefined; option = format.next()) {
      this.#expect(option.size);
      this.#offset += option.paddingAt(this.#offset);
      this.#expect(option.size);
      if (argumentCount + this.#results.length + 2 > stackValuesMax) {
        throw this.#machine.errorHere('stack overflow (too many results)');
      }
      this.#take(option, format);
    }
    this.#results.push(this.#offset + 1);
    return this.#results;
  }

  #take(option: StructOption, format: StructFormat): void {
    const { letter, size, littleEndian } = option;
    switch (letter) {
      case 'x':
        this.#offset += 1;
        return;
      case 'f':
      case 'd':
        this.#machine.step(numberSteps);
        this.#results.push(decodeFloat(this.#bytes(size), littleEndian));
        return;
      case 'c': {
        this.#results.push(this.#substring(size === 0 ? this.#lengthBefore() : size));
        return;
      }
      case 's': {
        const end = this.#data.indexOf('\0', this.#offset);
        this.#machine.stepBytes((end < 0 ? this.#data.length : end) - this.#offset);
        if (end < 0) throw this.#machine.errorHere('unfinished string in data');
        this.#results.push(this.#substring(end - this.#offset));
        this.#offset += 1;
        return;
      }
      default: {
        if (!integerLetters.has(letter)) return format.control(option);
        this.#machine.step(numberSteps + size);
        const signed = letter >= 'a';
        this.#results.push(decodeInteger(this.#bytes(size), { littleEndian, signed }));
      }
    }
  }

  /** Removes the previous result, which `c0` uses as its length. */
  #lengthBefore(): number {
    const length = coerceToNumber(this.#machine, this.#results.pop());
    if (length === undefined) {
      throw this.#machine.errorHere("format 'c0' needs a previous size");
    }
    const size = Number(toUint64(length));
    this.#expect(size);
    return size;
  }

  #expect(size: number): void {
    if (this.#offset >= 0 && this.#offset + size <= this.#data.length) return;
    throw argumentError(this.#machine, 1, 'data string too short');
  }

  #substring(size: number): string {
    const from = this.#offset;
    this.#offset += size;
    this.#machine.stepBytes(size);
    return this.#machine.substring(this.#data, from, this.#offset);
  }

  #bytes(size: number): string {
    const from = this.#offset;
    this.#offset += size;
    this.#machine.stepBytes(size);
    return this.#data.slice(from, this.#offset);
  }
}

/** One option of a format, with the byte order and alignment that apply to it. */
interface StructOption {
  readonly letter: string;
  /** The size in bytes; 0 for `s`, `c0` and control options. */
  readonly size: number;
  /** Returns the number of bytes that align the value at an offset. */
  readonly paddingAt: (offset: number) => number;
  readonly littleEndian: boolean;
}

/**
 * Reads a format option by option: `<` and `>` set the byte order and `!n` the alignment; `x` is
 * padding, `bBhHlLT`, `in` and `In` are integers, `f` and `d` floats, `cn` is n bytes, and `s` a
 * NUL-terminated string.
 */
class StructFormat {
  readonly #machine: Machine;
  readonly #text: string;
  #at = 0;
  #alignment = 1;
  #littleEndian = true;

  constructor(machine: Machine, text: string) {
    this.#machine = machine;
    machine.stepBytes(text.length);
    this.#text = upToNul(text);
  }

  /**
   * Returns the next option, or undefined at the end.
   *
   * @throws LuaError if the size after the letter is invalid
   */
  next(): StructOption | undefined {
    if (this.#at >= this.#text.length) return undefined;
    this.#machine.step(optionSteps);
    const letter = this.#text.charAt(this.#at);
    this.#at += 1;
    const size = this.#sizeOf(letter);
    const aligned = letter === 'c' ? 0 : Math.min(size, this.#alignment);
    return {
      letter,
      size,
      paddingAt: (offset) => paddingBefore(offset, aligned),
      littleEndian: this.#littleEndian,
    };
  }

  /**
   * Applies a control option: a space, a byte order or an alignment.
   *
   * @throws LuaError if the option is unknown
   */
  control({ letter }: StructOption): void {
    if (letter === ' ') return;
    if (letter === '<') this.#littleEndian = true;
    else if (letter === '>') this.#littleEndian = false;
    else if (letter === '!') this.#alignment = this.#readAlignment();
    else throw argumentError(this.#machine, 0, `invalid format option '${letter}'`);
  }

  #readAlignment(): number {
    const alignment = this.#readNumber(alignmentDefault);
    if (alignment > 0 && (alignment & (alignment - 1)) === 0) return alignment;
    throw this.#machine.errorHere(`alignment ${alignment} is not a power of 2`);
  }

  #sizeOf(letter: string): number {
    if (letter === 'c') return this.#readNumber(1);
    if (letter !== 'i' && letter !== 'I') return sizes.get(letter) ?? 0;
    const size = this.#readNumber(intBytes);
    if (size <= integerBytesMax) return size;
    throw this.#machine.errorHere(
      `integral size ${size} is larger than limit of ${integerBytesMax}`,
    );
  }

  /** Reads the following digits as a C `int`. */
  #readNumber(otherwise: number): number {
    let number: number | undefined;
    for (;;) {
      const digit = this.#text.charCodeAt(this.#at) - 0x30;
      if (!(digit >= 0 && digit <= 9)) return number ?? otherwise;
      number = (number ?? 0) * 10 + digit;
      if (number > intMax) throw this.#machine.errorHere('integral size overflow');
      this.#at += 1;
      this.#machine.step();
    }
  }
}

/** The steps to count for each option. */
const optionSteps = 6;

const intMax = 2 ** 31 - 1;
const intBytes = 4;

/** The size of the largest integer option, `i32`. Only 64 bits carry a value. */
const integerBytesMax = 32;

/** The alignment for `!` without a number: that of a double on x86-64. */
const alignmentDefault = 8;

/** The sizes of the C types on x86-64 (System V ABI). */
const sizes: ReadonlyMap<string, number> = new Map([
  ['b', 1],
  ['B', 1],
  ['x', 1],
  ['h', 2],
  ['H', 2],
  ['f', 4],
  ['d', 8],
  ['l', 8],
  ['L', 8],
  ['T', 8],
]);

/**
 * Returns the distance from `offset` to the next multiple of `size`. Like Redis, it uses a bit mask
 * even if `size` isn't a power of two.
 */
function paddingBefore(offset: number, size: number): number {
  if (size <= 1) return 0;
  const mask = size - 1;
  return (size - (offset & mask)) & mask;
}
