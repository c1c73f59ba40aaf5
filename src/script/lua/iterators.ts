import { tableArgument } from './native-function.ts';
import { LuaFunction, type LuaValue, NO_VALUES } from './value.ts';

// The functions for traversal (manual 5.1). The compiler optimizes `for` loops that use them.

/** Skipping 2^5 empty slots counts as one step. */
const holesShift = 5;

/** `next(table, key)` returns the next key and its value, or nil at the end. */
export const NEXT = new LuaFunction((machine, args) => {
  const table = tableArgument(machine, args, 0);
  const previous = machine.positionOfKey(table, args[1]);
  const position = table.nextPosition(previous);
  machine.step((position === 0 ? table.slotCount : position - previous) >>> holesShift);
  return position === 0 ? [undefined] : [table.keyAt(position), table.valueAt(position)];
});

export const PAIRS = new LuaFunction((machine, args) => {
  return [NEXT, tableArgument(machine, args, 0), undefined];
});

/** The iterator that `ipairs` returns. */
export const IPAIRS_STEP = new LuaFunction((machine, args) => {
  const table = tableArgument(machine, args, 0);
  const position = Number(args[1]) + 1;
  const value: LuaValue = table.get(position);
  return value === undefined ? NO_VALUES : [position, value];
});

export const IPAIRS = new LuaFunction((machine, args) => {
  return [IPAIRS_STEP, tableArgument(machine, args, 0), 0];
});
