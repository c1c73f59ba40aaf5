import type { Machine } from '../lua/machine.ts';
import {
  argumentError,
  int32Argument,
  type LibraryFunctions,
  numberArgument,
  readonlyTable,
  toLuaFunction,
  truncateToInt64,
  wrapToInt32,
} from '../lua/native-function.ts';
import { pow } from '../lua/operations.ts';
import { RandomGenerator } from '../lua/random-generator.ts';
import type { LuaValue, NativeFunction } from '../lua/value.ts';

const remainder = ofTwo((value, divisor) => value % divisor);

/**
 * Counts a step, because V8 computes remainders bit by bit if the operands differ a lot in
 * magnitude.
 */
const fmod = toLuaFunction((machine, args) => {
  machine.step();
  return remainder(machine, args);
});

/** The `math` library (Lua 5.1 manual 5.6). */
const mathFunctions: LibraryFunctions = {
  abs: of(Math.abs),
  acos: of(Math.acos),
  asin: of(Math.asin),
  atan: of(Math.atan),
  atan2: ofTwo(Math.atan2),
  ceil: of(Math.ceil),
  cos: of(Math.cos),
  cosh: of(Math.cosh),
  deg: of((value) => value / (Math.PI / 180)),
  exp: of(Math.exp),
  floor: of(Math.floor),
  fmod,
  frexp: (machine, args) => {
    machine.step();
    return splitExponent(numberArgument(machine, args, 0));
  },
  ldexp: (machine, args) => {
    machine.step();
    const exponent = int32Argument(machine, args, 1);
    return [scaled(numberArgument(machine, args, 0), exponent)];
  },
  log: of(Math.log),
  log10: of(Math.log10),
  max: (machine, args) => [extreme(machine, args, (value, best) => value > best)],
  min: (machine, args) => [extreme(machine, args, (value, best) => value < best)],
  /** The name in Lua 5.0 (LUA_COMPAT_MOD). */
  mod: fmod,
  modf: (machine, args) => {
    const value = numberArgument(machine, args, 0);
    const whole = Math.trunc(value);
    const fraction = Number.isFinite(value) ? value - whole : Number.isNaN(value) ? value : 0;
    return [whole, fraction];
  },
  pow: ofTwo(pow),
  rad: of((value) => value * (Math.PI / 180)),
  random,
  randomseed: (machine, args) => {
    randomGenerator(machine).seed(int32Argument(machine, args, 0));
    return [];
  },
  sin: of(Math.sin),
  sinh: of(Math.sinh),
  sqrt: of(Math.sqrt),
  tan: of(Math.tan),
  tanh: of(Math.tanh),
};

export const MATH_LIBRARY = readonlyTable(mathFunctions, {
  pi: Math.PI,
  huge: Number.POSITIVE_INFINITY,
});

/** Creates a function with one argument. */
function of(compute: (value: number) => number): NativeFunction {
  return (machine, args) => [compute(numberArgument(machine, args, 0))];
}

/**
 * Creates a function with two arguments. Checks the second one first, as C compilers for x86-64 do.
 */
function ofTwo(compute: (first: number, second: number) => number): NativeFunction {
  return (machine, args) => {
    const second = numberArgument(machine, args, 1);
    return [compute(numberArgument(machine, args, 0), second)];
  };
}

function extreme(
  machine: Machine,
  args: LuaValue[],
  isBetter: (value: number, best: number) => boolean,
): number {
  machine.step(args.length);
  let best = numberArgument(machine, args, 0);
  for (let at = 1; at < args.length; at += 1) {
    const value = numberArgument(machine, args, at);
    if (isBetter(value, best)) best = value;
  }
  return best;
}

/** Redis divides random integers by this (rand.h, REDIS_LRAND48_MAX). */
const randomMax = 2 ** 31 - 1;

/** Redis' own `math.random`. Unlike in Redis, each run starts with a random seed. */
function random(machine: Machine, args: LuaValue[]): LuaValue[] {
  const fraction = (randomGenerator(machine).next() % randomMax) / randomMax;
  if (args.length === 0) return [fraction];
  if (args.length > 2) throw machine.errorHere('wrong number of arguments');
  const low = args.length === 1 ? 1 : int32Argument(machine, args, 0);
  const high = int32Argument(machine, args, args.length - 1);
  if (low > high) throw argumentError(machine, args.length - 1, 'interval is empty');
  return [Math.floor(fraction * (high - low + 1)) + low];
}

function randomGenerator(machine: Machine): RandomGenerator {
  machine.random ??= new RandomGenerator(machine.host.randomSeed());
  return machine.random;
}

/** Splits `value` into a fraction from 0.5 to 1 and an exponent of 2, like C's `frexp`. */
function splitExponent(value: number): LuaValue[] {
  if (value === 0 || !Number.isFinite(value)) return [value, 0];
  let exponent = Math.max(-1023, Math.floor(Math.log2(Math.abs(value))) + 1);
  let fraction = scaled(value, -exponent);
  while (Math.abs(fraction) < 0.5) {
    fraction *= 2;
    exponent -= 1;
  }
  while (Math.abs(fraction) >= 1) {
    fraction /= 2;
    exponent += 1;
  }
  return [fraction, exponent];
}

/** Returns `value * 2 ** exponent`. Multiplies in steps to avoid overflow and lost bits. */
function scaled(value: number, exponent: number): number {
  let rest = Math.max(-2200, Math.min(2200, wrapToInt32(truncateToInt64(exponent))));
  let result = value;
  for (; rest > 1000; rest -= 1000) result *= 2 ** 1000;
  for (; rest < -1000; rest += 1000) result *= 2 ** -1000;
  return result * 2 ** rest;
}

/**
 * The `bit` library: operations on 32 bits with signed results (bitop.luajit.org, version 1.0.2).
 */
const bitFunctions: LibraryFunctions = {
  arshift: (machine, args) => [bits(machine, args, 0) >> (bits(machine, args, 1) & 31)],
  band: (machine, args) => [folded(machine, args, (left, right) => left & right)],
  bnot: (machine, args) => [~bits(machine, args, 0)],
  bor: (machine, args) => [folded(machine, args, (left, right) => left | right)],
  bswap: (machine, args) => {
    const value = bits(machine, args, 0);
    const outer = (value << 24) | (value >>> 24);
    return [outer | ((value & 0xff00) << 8) | ((value >>> 8) & 0xff00)];
  },
  bxor: (machine, args) => [folded(machine, args, (left, right) => left ^ right)],
  lshift: (machine, args) => [bits(machine, args, 0) << (bits(machine, args, 1) & 31)],
  rol: (machine, args) => [rotated(bits(machine, args, 0), bits(machine, args, 1))],
  ror: (machine, args) => [rotated(bits(machine, args, 0), -bits(machine, args, 1))],
  rshift: (machine, args) => [(bits(machine, args, 0) >>> (bits(machine, args, 1) & 31)) | 0],
  tobit: (machine, args) => [bits(machine, args, 0)],
  tohex: (machine, args) => {
    const value = bits(machine, args, 0) >>> 0;
    const wanted = args[1] === undefined ? 8 : int32Argument(machine, args, 1);
    const count = Math.min(8, Math.abs(wanted));
    const digits = value.toString(16).padStart(8, '0');
    const text = digits.slice(8 - count);
    return [machine.newString(wanted < 0 ? text.toUpperCase() : text)];
  },
};

export const BIT_LIBRARY = readonlyTable(bitFunctions);

function folded(
  machine: Machine,
  args: LuaValue[],
  combine: (left: number, right: number) => number,
): number {
  machine.step(args.length);
  let result = bits(machine, args, 0);
  for (let at = 1; at < args.length; at += 1) result = combine(result, bits(machine, args, at));
  return result;
}

/** Adding this to a double moves its integer part to the low bits of the mantissa (lua_bit.c). */
const magic = 2 ** 52 + 2 ** 51;
const doubles = new Float64Array(1);
const words = new Int32Array(doubles.buffer);

/**
 * Returns the low 32 bits of a number, rounded to the nearest even integer. For numbers with more
 * than 51 bits, the result is the same as in BitOp.
 */
function bits(machine: Machine, args: LuaValue[], at: number): number {
  const value = numberArgument(machine, args, at);
  if (Number.isInteger(value) && Math.abs(value) < 2 ** 51) return value | 0;
  doubles[0] = value + magic;
  return words[0] ?? 0;
}

function rotated(value: number, count: number): number {
  const by = count & 31;
  return by === 0 ? value : (value << by) | (value >>> (32 - by));
}
