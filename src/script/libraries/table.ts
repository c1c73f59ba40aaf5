import type { Machine } from '../lua/machine.ts';
import {
  functionArgument,
  int32Argument,
  int32Or,
  type LibraryFunctions,
  readonlyTable,
  stringOr,
  tableArgument,
  typeError,
} from '../lua/native-function.ts';
import { coerceToString, lessThan, READONLY_TABLE, rawSet } from '../lua/operations.ts';
import type { LuaTable } from '../lua/table.ts';
import { isTruthy, LuaFunction, type LuaValue, NO_VALUES, typeName } from '../lua/value.ts';

/** The `table` library (Lua 5.1 manual 5.5). It ignores metatables. */
const tableFunctions: LibraryFunctions = {
  concat,
  foreach: (machine, args) => {
    const table = tableArgument(machine, args, 0);
    const visit = functionArgument(machine, args, 1);
    let position = table.nextPosition(0);
    while (position !== 0) {
      const key = table.keyAt(position);
      const [result] = machine.callFromNative(visit, [key, table.valueAt(position)]);
      if (result !== undefined) return [result];
      position = table.nextPosition(machine.positionOfKey(table, key));
    }
    return NO_VALUES;
  },
  foreachi: (machine, args) => {
    const table = tableArgument(machine, args, 0);
    const visit = functionArgument(machine, args, 1);
    const count = table.border();
    for (let at = 1; at <= count; at += 1) {
      const [result] = machine.callFromNative(visit, [at, table.get(at)]);
      if (result !== undefined) return [result];
    }
    return NO_VALUES;
  },
  getn: (machine, args) => [tableArgument(machine, args, 0).border()],
  insert,
  maxn: (machine, args) => {
    const table = tableArgument(machine, args, 0);
    machine.step(table.slotCount);
    let largest = 0;
    for (let at = table.nextPosition(0); at !== 0; at = table.nextPosition(at)) {
      const key = table.keyAt(at);
      if (typeof key === 'number' && key > largest) largest = key;
    }
    return [largest];
  },
  remove: (machine, args) => {
    const table = tableArgument(machine, args, 0);
    const count = table.border();
    const at = int32Or(machine, args, 1, count);
    if (at < 1 || at > count) return NO_VALUES;
    const removed = table.get(at);
    for (let to = at; to < count; to += 1) store(machine, table, to, table.get(to + 1));
    store(machine, table, count, undefined);
    return [removed];
  },
  setn: (machine, args) => {
    tableArgument(machine, args, 0);
    throw machine.errorHere("'setn' is obsolete");
  },
  sort: (machine, args) => {
    const table = tableArgument(machine, args, 0);
    const comparator = args[1];
    if (comparator !== undefined && !(comparator instanceof LuaFunction)) {
      throw typeError(machine, args, 1, 'function');
    }
    sortTable(machine, table, comparator);
    return NO_VALUES;
  },
};

export const TABLE_LIBRARY = readonlyTable(tableFunctions);

/** Sets an integer key for a native function. Error messages have no position. */
function store(machine: Machine, table: LuaTable, at: number, value: LuaValue): void {
  if (table.readonly) throw machine.runAsNative(() => machine.errorHere(READONLY_TABLE));
  rawSet(machine, table, at, value);
}

function insert(machine: Machine, args: LuaValue[]): LuaValue[] {
  const table = tableArgument(machine, args, 0);
  let end = table.border() + 1;
  if (args.length === 2) {
    store(machine, table, end, args[1]);
    return NO_VALUES;
  }
  if (args.length !== 3) throw machine.errorHere("wrong number of arguments to 'insert'");
  const at = int32Argument(machine, args, 1);
  if (at > end) end = at;
  for (let to = end; to > at; to -= 1) store(machine, table, to, table.get(to - 1));
  store(machine, table, at, args[2]);
  return NO_VALUES;
}

function concat(machine: Machine, args: LuaValue[]): LuaValue[] {
  const separator = stringOr(machine, args, 1, '');
  const table = tableArgument(machine, args, 0);
  const first = int32Or(machine, args, 2, 1);
  const last = args[3] === undefined ? table.border() : int32Argument(machine, args, 3);
  const parts: string[] = [];
  for (let at = first; at <= last; at += 1) {
    machine.step();
    const value = table.get(at);
    const text = coerceToString(machine, value);
    if (text === undefined) {
      const type = typeName(value);
      throw machine.errorHere(`invalid value (${type}) at index ${at} in table for 'concat'`);
    }
    machine.allocate(text.length + separator.length);
    parts.push(text);
  }
  return [parts.join(separator)];
}

/**
 * Sorts like `table.sort`, with the quicksort of Lua 5.1 (ltablib.c, `auxsort`). The order of
 * comparisons must be the same, because it determines the order of equal elements and whether an
 * invalid order function is detected.
 */
function sortTable(machine: Machine, table: LuaTable, comparator: LuaFunction | undefined): void {
  const isLess = lessBy(machine, comparator);
  const sorting = new Sorting(machine, table, isLess);
  sorting.sort(1, table.border());
}

type IsLess = (left: LuaValue, right: LuaValue) => boolean;

function lessBy(machine: Machine, comparator: LuaFunction | undefined): IsLess {
  if (comparator !== undefined) {
    return (left, right) => isTruthy(machine.callFromNative(comparator, [left, right])[0]);
  }
  return (left, right) => {
    machine.step();
    if (typeof left === 'number' && typeof right === 'number') return left < right;
    return machine.runAsNative(() => lessThan(machine, left, right));
  };
}

class Sorting {
  readonly #machine: Machine;
  readonly #table: LuaTable;
  readonly #isLess: IsLess;

  constructor(machine: Machine, table: LuaTable, isLess: IsLess) {
    this.#machine = machine;
    this.#table = table;
    this.#isLess = isLess;
  }

  /** Sorts the elements from `first` to `last`. Recurses only into the smaller part. */
  sort(first: number, last: number): void {
    let low = first;
    let high = last;
    while (low < high) {
      this.#orderPair(low, high);
      if (high - low === 1) return;
      const middle = Math.floor((low + high) / 2);
      if (this.#isLess(this.#at(middle), this.#at(low))) this.#swap(middle, low);
      else this.#orderPair(middle, high);
      if (high - low === 2) return;
      const border = this.#partition(low, high, middle);
      if (border - low < high - border) {
        this.sort(low, border - 1);
        low = border + 1;
      } else {
        this.sort(border + 1, high);
        high = border - 1;
      }
    }
  }

  /** Moves the pivot from the middle to its final position and returns that position. */
  #partition(low: number, high: number, middle: number): number {
    const pivot = this.#at(middle);
    this.#swap(middle, high - 1);
    let up = low;
    let down = high - 1;
    for (;;) {
      up += 1;
      while (this.#isLess(this.#at(up), pivot)) {
        if (up > high) throw this.#invalidOrder();
        up += 1;
      }
      down -= 1;
      while (this.#isLess(pivot, this.#at(down))) {
        if (down < low) throw this.#invalidOrder();
        down -= 1;
      }
      if (down < up) break;
      this.#swap(up, down);
    }
    this.#swap(high - 1, up);
    return up;
  }

  #orderPair(low: number, high: number): void {
    if (this.#isLess(this.#at(high), this.#at(low))) this.#swap(low, high);
  }

  #swap(left: number, right: number): void {
    const leftValue = this.#at(left);
    const rightValue = this.#at(right);
    this.#set(left, rightValue);
    this.#set(right, leftValue);
  }

  #at(position: number): LuaValue {
    return this.#table.get(position);
  }

  #set(position: number, value: LuaValue): void {
    if (this.#table.readonly) {
      throw this.#machine.runAsNative(() => this.#machine.errorHere(READONLY_TABLE));
    }
    rawSet(this.#machine, this.#table, position, value);
  }

  #invalidOrder(): unknown {
    return this.#machine.errorHere('invalid order function for sorting');
  }
}
