import type { Machine } from '../lua/machine.ts';
import {
  argumentError,
  integerArgument,
  integerOr,
  type LibraryFunctions,
  readonlyTable,
  stackValuesMax,
  stringArgument,
  wrapToInt32,
} from '../lua/native-function.ts';
import { rawSet } from '../lua/operations.ts';
import { LuaTable, tableBytes } from '../lua/table.ts';
import type { LuaValue } from '../lua/value.ts';
import { decodeFloat, decodeInteger, encodeFloat, encodeInteger } from './number-bytes.ts';

/** The `cmsgpack` library (redis.io/docs/interact/programmability/lua-api). */
const messagePackFunctions: LibraryFunctions = {
  pack: (machine, args) => {
    machine.step(callSteps);
    if (args.length === 0) {
      throw argumentError(machine, -1, 'MessagePack pack needs input.');
    }
    return [machine.newString(args.map((value) => encodeMessagePack(machine, value)).join(''))];
  },
  unpack: (machine, args) => {
    return unpack(machine, stringArgument(machine, args, 0), {
      limit: 0,
      offset: 0,
      argumentCount: args.length,
    });
  },
  unpack_limit: (machine, args) => {
    const limit = integerArgument(machine, args, 1);
    const offset = integerOr(machine, args, 2, 0);
    return unpack(machine, stringArgument(machine, args, 0), { limit, offset, argumentCount: 1 });
  },
  unpack_one: (machine, args) => {
    const offset = integerOr(machine, args, 1, 0);
    return unpack(machine, stringArgument(machine, args, 0), {
      limit: 1,
      offset,
      argumentCount: 1,
    });
  },
};

/** The steps to count for a call, for each value, and for converting a number. */
const callSteps = 8;
const valueSteps = 8;
const numberSteps = 40;

/** Scripts can read these fields in Redis, so they have the same values here. */
const messagePackConstants = {
  _COPYRIGHT: 'Copyright (C) 2012, Salvatore Sanfilippo',
  _DESCRIPTION: 'MessagePack C implementation for Lua',
  _NAME: 'cmsgpack',
  _VERSION: 'lua-cmsgpack 0.4.0',
};

export const MESSAGE_PACK_LIBRARY = readonlyTable(messagePackFunctions, messagePackConstants);

interface Range {
  readonly limit: number;
  readonly offset: number;
  readonly argumentCount: number;
}

/**
 * Returns the offset after the last decoded value, followed by at most `limit` values. If `limit`
 * and `offset` are both 0, returns all values and no offset.
 */
function unpack(machine: Machine, data: string, range: Range): LuaValue[] {
  const { limit, offset, argumentCount } = range;
  machine.step(callSteps);
  const { length } = data;
  if (offset < 0 || limit < 0) {
    // Redis' message gives the length of the input as the "limit".
    const what = `offset of ${wrapToInt32(offset)} and limit of ${length}`;
    throw machine.errorHere(`Invalid request to unpack with ${what}.`);
  }
  if (offset > length) {
    const what = `${wrapToInt32(offset)} greater than input length ${length}`;
    throw machine.errorHere(`Start offset ${what}.`);
  }
  const isAll = limit === 0 && offset === 0;
  const decoder = new MessagePackDecoder(machine, data, { offset, stackSize: argumentCount });
  const values: LuaValue[] = [];
  while (!decoder.isAtEnd && (isAll || values.length < limit)) values.push(decoder.read());
  if (isAll) return values;
  decoder.checkStack('in function mp_unpack_full');
  return [decoder.isAtEnd ? -1 : decoder.offset, ...values];
}

/** Tables that are nested more deeply are encoded as nil, which also ends cycles. */
const depthMax = 16;

/** A table that is being encoded. */
interface EncodedTable {
  readonly table: LuaTable;
  /** The length of an array; undefined for a map. */
  readonly length: number | undefined;
  at: number;
}

/**
 * Encodes a value as MessagePack (github.com/msgpack/msgpack/blob/master/spec.md) in the forms that
 * `cmsgpack` chooses: the shortest integer, a 32-bit float if it is exact, and an array for a table
 * with exactly the keys 1 to n. Functions and userdata become nil. Uses an explicit stack instead
 * of recursion.
 *
 * @throws LuaError
 */
function encodeMessagePack(machine: Machine, value: LuaValue): string {
  const encoder = new MessagePackEncoder(machine);
  encoder.write(value);
  return encoder.text;
}

class MessagePackEncoder {
  readonly #machine: Machine;
  readonly #parts: string[] = [];
  readonly #open: EncodedTable[] = [];

  constructor(machine: Machine) {
    this.#machine = machine;
  }

  get text(): string {
    return this.#parts.join('');
  }

  write(value: LuaValue): void {
    this.#writeValue(value);
    for (let open = this.#open.at(-1); open !== undefined; open = this.#open.at(-1)) {
      this.#writeNext(open);
    }
  }

  /** Writes the table's next element, key or value, or closes the table. */
  #writeNext(open: EncodedTable): void {
    const { table, length } = open;
    if (length !== undefined) {
      open.at += 1;
      if (open.at > length) this.#open.pop();
      else this.#writeValue(table.get(open.at));
      return;
    }
    // A key may be a table too, so key and value take separate turns. A negative position means
    // that the value is next.
    if (open.at >= 0) {
      const next = table.nextPosition(open.at);
      if (next === 0) {
        this.#open.pop();
        return;
      }
      open.at = -next;
      this.#writeValue(table.keyAt(next));
    } else {
      open.at = -open.at;
      this.#writeValue(table.valueAt(open.at));
    }
  }

  #writeValue(value: LuaValue): void {
    this.#machine.step(typeof value === 'number' ? numberSteps : valueSteps);
    if (typeof value === 'string') {
      this.#machine.stepBytes(value.length);
      this.#put(stringHead(value.length));
      this.#put(value);
    } else if (typeof value === 'boolean') {
      this.#put(value ? '\xc3' : '\xc2');
    } else if (typeof value === 'number') {
      this.#put(numberBytes(value));
    } else if (value instanceof LuaTable && this.#open.length < depthMax) {
      this.#openTable(value);
    } else {
      this.#put('\xc0');
    }
  }

  #openTable(table: LuaTable): void {
    this.#machine.step(table.slotCount);
    const { count, isArray } = shapeOf(table);
    this.#put(isArray ? sizedHead(count, arrayHeads) : sizedHead(count, mapHeads));
    this.#open.push({ table, length: isArray ? count : undefined, at: 0 });
  }

  #put(bytes: string): void {
    this.#machine.allocate(bytes.length);
    this.#parts.push(bytes);
  }
}

/** Returns the number of keys, and whether they are 1 to n. An empty table is an array. */
function shapeOf(table: LuaTable): { readonly count: number; readonly isArray: boolean } {
  let count = 0;
  let largest = 0;
  for (let at = table.nextPosition(0); at !== 0; at = table.nextPosition(at)) {
    const key = table.keyAt(at);
    const isIndex = typeof key === 'number' && key > 0 && Number.isInteger(key);
    largest = isIndex ? Math.max(largest, key) : Number.POSITIVE_INFINITY;
    count += 1;
    if (!isIndex) break;
  }
  if (largest === count) return { count, isArray: true };
  return { count: keyCountOf(table), isArray: false };
}

function keyCountOf(table: LuaTable): number {
  let count = 0;
  for (let at = table.nextPosition(0); at !== 0; at = table.nextPosition(at)) count += 1;
  return count;
}

function numberBytes(value: number): string {
  if (Number.isInteger(value) && value >= -(2 ** 63) && value < 2 ** 63) return wholeBytes(value);
  const isShort = Object.is(Math.fround(value), value) && !Number.isNaN(value);
  return isShort ? `\xca${encodeFloat(value, 4, false)}` : `\xcb${encodeFloat(value, 8, false)}`;
}

function wholeBytes(value: number): string {
  if (value >= -32 && value <= 0x7f) return String.fromCharCode(value & 0xff);
  const forms = value < 0 ? negativeForms : positiveForms;
  const { head, size } = forms.find(({ limit }) => Math.abs(value) <= limit) ?? longest(value);
  return head + encodeInteger(BigInt.asUintN(64, BigInt(value)), size, false);
}

const positiveForms = [
  { limit: 0xff, head: '\xcc', size: 1 },
  { limit: 0xffff, head: '\xcd', size: 2 },
  { limit: 0xffff_ffff, head: '\xce', size: 4 },
] as const;

const negativeForms = [
  { limit: 0x80, head: '\xd0', size: 1 },
  { limit: 0x8000, head: '\xd1', size: 2 },
  { limit: 0x8000_0000, head: '\xd2', size: 4 },
] as const;

function longest(value: number): { readonly head: string; readonly size: number } {
  return { head: value < 0 ? '\xd3' : '\xcf', size: 8 };
}

function stringHead(length: number): string {
  if (length < 32) return String.fromCharCode(0xa0 | length);
  if (length <= 0xff) return `\xd9${String.fromCharCode(length)}`;
  return longHead(length, { short: '\xda', long: '\xdb' });
}

/** The first byte of an array or map whose count has 4, 16 or 32 bits. */
interface Heads {
  readonly tiny: number;
  readonly short: string;
  readonly long: string;
}

const arrayHeads: Heads = { tiny: 0x90, short: '\xdc', long: '\xdd' };
const mapHeads: Heads = { tiny: 0x80, short: '\xde', long: '\xdf' };

function sizedHead(count: number, heads: Heads): string {
  return count < 16 ? String.fromCharCode(heads.tiny | count) : longHead(count, heads);
}

function longHead(count: number, { short, long }: Omit<Heads, 'tiny'>): string {
  const isShort = count <= 0xffff;
  return (isShort ? short : long) + encodeInteger(BigInt(count), isShort ? 2 : 4, false);
}

/** A table that is being decoded. */
interface DecodedTable {
  readonly table: LuaTable;
  readonly isArray: boolean;
  /** The number of remaining values; a map has two per key. */
  rest: number;
  count: number;
  key: LuaValue;
}

/**
 * Decodes values like `cmsgpack`: without `bin` and `ext`, and with unsigned 64-bit integers read
 * as signed. Uses an explicit stack instead of recursion. Redis fails when the Lua stack is full,
 * so this counts the values that would be on it, and fails for the same input.
 */
class MessagePackDecoder {
  readonly #machine: Machine;
  readonly #data: string;
  readonly #open: DecodedTable[] = [];
  #stackSize: number;
  #at: number;

  /** @param where the first offset, and the number of values already on the Lua stack */
  constructor(
    machine: Machine,
    data: string,
    where: { readonly offset: number; readonly stackSize: number },
  ) {
    this.#machine = machine;
    this.#data = data;
    this.#at = where.offset;
    this.#stackSize = where.stackSize;
  }

  /** The offset of the next value. */
  get offset(): number {
    return this.#at;
  }

  get isAtEnd(): boolean {
    return this.#at >= this.#data.length;
  }

  /**
   * Reads the next value.
   *
   * @throws LuaError
   */
  read(): LuaValue {
    for (;;) {
      let value = this.#readOne();
      if (value === OPENED) continue;
      for (;;) {
        const open = this.#open.at(-1);
        if (open === undefined) {
          this.#stackSize += 1;
          return value;
        }
        this.#attach(open, value);
        if (open.rest > 0) break;
        this.#open.pop();
        this.#stackSize -= open.isArray ? 2 : 1;
        value = open.table;
      }
    }
  }

  /** Throws if one more value wouldn't fit on the Lua stack. */
  checkStack(why: string): void {
    if (this.#stackSize + 1 <= stackValuesMax) return;
    throw this.#machine.errorHere(`stack overflow (${why})`);
  }

  #attach(open: DecodedTable, value: LuaValue): void {
    open.rest -= 1;
    if (open.isArray) {
      open.count += 1;
      rawSet(this.#machine, open.table, open.count, value);
    } else if (open.rest % 2 === 1) {
      open.key = value;
      this.#stackSize += 1;
    } else {
      this.#stackSize -= 1;
      this.#setField(open, value);
    }
  }

  #setField({ table, key }: DecodedTable, value: LuaValue): void {
    const machine = this.#machine;
    if (key === undefined) throw machine.runAsNative(() => machine.errorHere('table index is nil'));
    if (Number.isNaN(key)) throw machine.runAsNative(() => machine.errorHere('table index is NaN'));
    rawSet(machine, table, key, value);
  }

  /** Returns the next value, or `OPENED` for a table whose contents follow. */
  #readOne(): LuaValue | typeof OPENED {
    this.#machine.step(valueSteps);
    const head = this.#take(1).charCodeAt(0);
    this.checkStack('too many return values at once; use unpack_one or unpack_limit instead.');
    if (head <= 0x7f) return head;
    if (head >= 0xe0) return head - 0x100;
    if (head <= 0x8f) return this.#openTable(head & 0x0f, false);
    if (head <= 0x9f) return this.#openTable(head & 0x0f, true);
    if (head <= 0xbf) return this.#readString(head & 0x1f);
    switch (head) {
      case 0xc0:
        return undefined;
      case 0xc2:
      case 0xc3:
        return head === 0xc3;
      case 0xca:
      case 0xcb:
        return decodeFloat(this.#take(head === 0xca ? 4 : 8), false);
      case 0xcc:
      case 0xcd:
      case 0xce:
        return this.#readUnsigned(2 ** (head - 0xcc));
      case 0xcf:
      case 0xd3:
        return this.#readSigned(8);
      case 0xd0:
      case 0xd1:
      case 0xd2:
        return this.#readSigned(2 ** (head - 0xd0));
      case 0xd9:
      case 0xda:
      case 0xdb:
        return this.#readString(this.#readUnsigned(2 ** (head - 0xd9)));
      case 0xdc:
      case 0xdd:
        return this.#openTable(this.#readUnsigned(head === 0xdc ? 2 : 4), true);
      case 0xde:
      case 0xdf:
        return this.#openTable(this.#readUnsigned(head === 0xde ? 2 : 4), false);
      default:
        throw this.#machine.errorHere('Bad data format in input.');
    }
  }

  #openTable(count: number, isArray: boolean): LuaValue | typeof OPENED {
    this.#machine.allocate(tableBytes);
    const table = new LuaTable();
    this.#stackSize += 1;
    if (isArray) this.checkStack('in function mp_decode_to_lua_array');
    if (count === 0) {
      this.#stackSize -= 1;
      return table;
    }
    if (isArray) this.#stackSize += 1;
    this.#open.push({
      table,
      isArray,
      rest: isArray ? count : count * 2,
      count: 0,
      key: undefined,
    });
    return OPENED;
  }

  #readString(length: number): string {
    const from = this.#at;
    this.#skip(length);
    this.#machine.stepBytes(length);
    return this.#machine.substring(this.#data, from, this.#at);
  }

  #readUnsigned(size: number): number {
    this.#machine.step(numberSteps);
    return decodeInteger(this.#take(size), { littleEndian: false, signed: false });
  }

  #readSigned(size: number): number {
    this.#machine.step(numberSteps);
    return decodeInteger(this.#take(size), { littleEndian: false, signed: true });
  }

  #take(size: number): string {
    const from = this.#at;
    this.#skip(size);
    return this.#data.slice(from, this.#at);
  }

  #skip(size: number): void {
    if (this.#at + size > this.#data.length)
      throw this.#machine.errorHere('Missing bytes in input.');
    this.#at += size;
  }
}

const OPENED = Symbol('a table whose values follow');
