import type { Machine } from '../lua/machine.ts';
import type { LuaError } from '../lua/value.ts';

/**
 * Matches Lua patterns (Lua 5.1 manual, 5.4.1) by backtracking. Every comparison counts as a step,
 * because backtracking can take exponential time.
 */

/** The maximum number of captures (luaconf.h, LUA_MAXCAPTURES). */
const captureCountMax = 32;

/** The maximum recursion depth. It keeps matching from overflowing JavaScript's stack. */
const recursionMax = 200;

/**
 * Special values for the length of a capture: one that isn't closed yet, and a position capture.
 */
const unclosed = -1;
const position = -2;
const percent = 0x25;
const caret = 0x5e;
const openBracket = 0x5b;
const closeBracket = 0x5d;
const minus = 0x2d;

export class Matcher {
  readonly #machine: Machine;
  readonly #source: string;
  readonly #pattern: string;
  readonly #starts: number[] = [];
  readonly #lengths: number[] = [];
  #recursion = 0;

  constructor(machine: Machine, source: string, pattern: string) {
    this.#machine = machine;
    this.#source = source;
    machine.step(1 + (pattern.length >>> 6));
    const end = pattern.indexOf('\0');
    this.#pattern = end < 0 ? pattern : pattern.slice(0, end);
  }

  get captureCount(): number {
    return this.#starts.length;
  }

  /**
   * Matches the pattern, starting at `patternAt`, against the source at exactly `start`. Returns
   * the end of the match, or -1 if there is none.
   */
  matchAt(start: number, patternAt: number): number {
    this.#machine.step();
    this.#starts.length = 0;
    this.#lengths.length = 0;
    this.#recursion = 0;
    return this.#match(start, patternAt);
  }

  /** Returns all captures, or the whole match if there are none. */
  captures(start: number, end: number): (string | number)[] {
    if (this.#starts.length === 0) return [this.#machine.substring(this.#source, start, end)];
    return this.#starts.map((_, at) => this.capture(at, start, end));
  }

  /**
   * Returns the capture with this index. If the pattern has no captures, index 0 is the whole
   * match.
   */
  capture(at: number, start: number, end: number): string | number {
    if (at >= this.#starts.length) {
      if (at === 0) return this.#machine.substring(this.#source, start, end);
      throw this.#error('invalid capture index');
    }
    const from = this.#starts[at] ?? 0;
    const length = this.#lengths[at] ?? 0;
    if (length === position) return from + 1;
    if (length === unclosed) throw this.#error('unfinished capture');
    return this.#machine.substring(this.#source, from, from + length);
  }

  #match(start: number, patternStart: number): number {
    this.#recursion += 1;
    if (this.#recursion > recursionMax) {
      throw this.#machine.refuse('script_memory', 'pattern too complex');
    }
    const end = this.#matchItems(start, patternStart);
    this.#recursion -= 1;
    return end;
  }

  #matchItems(start: number, patternStart: number): number {
    let at = start;
    let item = patternStart;
    for (;;) {
      this.#machine.step();
      const symbol = this.#pattern.charAt(item);
      if (symbol === '') return at;
      if (symbol === '(') return this.#openCapture(at, item);
      if (symbol === ')') return this.#closeCapture(at, item + 1);
      if (symbol === '$' && item + 1 === this.#pattern.length) {
        return at === this.#source.length ? at : -1;
      }
      if (symbol === '%') {
        const special = this.#matchSpecial(at, item);
        if (special !== undefined) {
          if (special.at < 0) return -1;
          ({ at, item } = special);
          continue;
        }
      }
      const itemEnd = this.#classEnd(item);
      const suffix = this.#pattern.charAt(itemEnd);
      if (suffix === '*') return this.#matchMost(at, item, itemEnd);
      if (suffix === '-') return this.#matchLeast(at, item, itemEnd);
      const fits = this.#fits(at, item, itemEnd);
      if (suffix === '+') return fits ? this.#matchMost(at + 1, item, itemEnd) : -1;
      if (suffix === '?') {
        if (fits) {
          const end = this.#match(at + 1, itemEnd + 1);
          if (end >= 0) return end;
        }
        item = itemEnd + 1;
        continue;
      }
      if (!fits) return -1;
      at += 1;
      item = itemEnd;
    }
  }

  /**
   * Matches `%b`, `%f` or a back-reference such as `%1`, and returns the new positions. Returns
   * undefined if the item is a character class.
   */
  #matchSpecial(at: number, item: number): { at: number; item: number } | undefined {
    const kind = this.#pattern.charAt(item + 1);
    if (kind === 'b') return { at: this.#matchBalanced(at, item + 2), item: item + 4 };
    if (kind === 'f') return this.#matchFrontier(at, item + 2);
    if (kind >= '0' && kind <= '9') return { at: this.#matchAgain(at, kind), item: item + 2 };
    return undefined;
  }

  #matchBalanced(at: number, item: number): number {
    if (item + 1 >= this.#pattern.length) throw this.#error('unbalanced pattern');
    const open = this.#pattern.charCodeAt(item);
    const close = this.#pattern.charCodeAt(item + 1);
    if (this.#source.charCodeAt(at) !== open) return -1;
    let depth = 1;
    for (let next = at + 1; next < this.#source.length; next += 1) {
      this.#machine.step();
      const code = this.#source.charCodeAt(next);
      if (code === close) {
        depth -= 1;
        if (depth === 0) return next + 1;
      } else if (code === open) {
        depth += 1;
      }
    }
    return -1;
  }

  #matchFrontier(at: number, item: number): { at: number; item: number } {
    if (this.#pattern.charAt(item) !== '[') {
      throw this.#error("missing '[' after '%f' in pattern");
    }
    const itemEnd = this.#classEnd(item);
    this.#machine.step();
    const before = at === 0 ? 0 : this.#source.charCodeAt(at - 1);
    const here = at < this.#source.length ? this.#source.charCodeAt(at) : 0;
    const isFrontier =
      !this.#fitsSet(before, item, itemEnd - 1) && this.#fitsSet(here, item, itemEnd - 1);
    return { at: isFrontier ? at : -1, item: itemEnd };
  }

  #matchAgain(at: number, digit: string): number {
    const index = Number(digit) - 1;
    const length = this.#lengths[index];
    if (index < 0 || length === undefined || length === unclosed) {
      throw this.#error('invalid capture index');
    }
    if (length === position) return -1;
    const from = this.#starts[index] ?? 0;
    this.#machine.stepBytes(length);
    if (this.#source.length - at < length) return -1;
    const same = this.#source.slice(from, from + length) === this.#source.slice(at, at + length);
    return same ? at + length : -1;
  }

  #openCapture(at: number, item: number): number {
    this.#machine.step();
    if (this.#starts.length >= captureCountMax) throw this.#error('too many captures');
    const isPosition = this.#pattern.charAt(item + 1) === ')';
    this.#starts.push(at);
    this.#lengths.push(isPosition ? position : unclosed);
    const end = this.#match(at, item + (isPosition ? 2 : 1));
    if (end < 0) {
      this.#starts.pop();
      this.#lengths.pop();
    }
    return end;
  }

  #closeCapture(at: number, item: number): number {
    const index = this.#lengths.lastIndexOf(unclosed);
    if (index < 0) throw this.#error('invalid pattern capture');
    this.#lengths[index] = at - (this.#starts[index] ?? 0);
    const end = this.#match(at, item);
    if (end < 0) this.#lengths[index] = unclosed;
    return end;
  }

  #matchMost(at: number, item: number, itemEnd: number): number {
    let count = 0;
    while (this.#fits(at + count, item, itemEnd)) {
      this.#machine.step();
      count += 1;
    }
    for (; count >= 0; count -= 1) {
      const end = this.#match(at + count, itemEnd + 1);
      if (end >= 0) return end;
    }
    return -1;
  }

  #matchLeast(start: number, item: number, itemEnd: number): number {
    for (let at = start; ; at += 1) {
      const end = this.#match(at, itemEnd + 1);
      if (end >= 0) return end;
      if (!this.#fits(at, item, itemEnd)) return -1;
    }
  }

  /** Returns the end of the character class at `item`. */
  #classEnd(item: number): number {
    const code = this.#pattern.charCodeAt(item);
    if (code === percent) {
      if (item + 1 >= this.#pattern.length) {
        throw this.#error("malformed pattern (ends with '%')");
      }
      return item + 2;
    }
    if (code !== openBracket) return item + 1;
    let next = item + 1;
    if (this.#pattern.charCodeAt(next) === caret) next += 1;
    const set = next;
    do {
      if (next >= this.#pattern.length) throw this.#error("malformed pattern (missing ']')");
      const isEscape = this.#pattern.charCodeAt(next) === percent;
      next += isEscape && next + 1 < this.#pattern.length ? 2 : 1;
    } while (this.#pattern.charCodeAt(next) !== closeBracket);
    this.#machine.step((next - set) >>> 2);
    return next + 1;
  }

  /** Returns whether the byte at `at` matches the item. */
  #fits(at: number, item: number, itemEnd: number): boolean {
    if (at >= this.#source.length) return false;
    const code = this.#source.charCodeAt(at);
    const symbol = this.#pattern.charCodeAt(item);
    if (symbol === 0x2e) return true;
    if (symbol === percent) return fitsClass(code, this.#pattern.charCodeAt(item + 1));
    if (symbol === openBracket) return this.#fitsSet(code, item, itemEnd - 1);
    return symbol === code;
  }

  /**
   * Returns whether a byte is in the set that starts with `[` at `item` and ends with `]` at
   * `last`.
   */
  #fitsSet(code: number, item: number, last: number): boolean {
    let next = item + 1;
    this.#machine.step((last - item) >>> 2);
    const expected = this.#pattern.charCodeAt(next) !== caret;
    if (!expected) next += 1;
    for (; next < last; next += 1) {
      const symbol = this.#pattern.charCodeAt(next);
      if (symbol === percent) {
        next += 1;
        if (fitsClass(code, this.#pattern.charCodeAt(next))) return expected;
      } else if (this.#pattern.charCodeAt(next + 1) === minus && next + 2 < last) {
        if (symbol <= code && code <= this.#pattern.charCodeAt(next + 2)) return expected;
        next += 2;
      } else if (symbol === code) {
        return expected;
      }
    }
    return !expected;
  }

  #error(message: string): LuaError {
    return this.#machine.errorHere(message);
  }
}

/**
 * Returns whether a byte belongs to the character class `%letter`. An upper-case letter negates the
 * class. A character that has no class matches only itself.
 */
function fitsClass(code: number, letter: number): boolean {
  const lower = letter | 0x20;
  const belongs = classes.get(lower);
  const isLetter = (letter >= 0x41 && letter <= 0x5a) || (letter >= 0x61 && letter <= 0x7a);
  if (belongs === undefined || !isLetter) return letter === code;
  return belongs(code) === (letter === lower);
}

const isDigit = (code: number): boolean => code >= 0x30 && code <= 0x39;
const isLower = (code: number): boolean => code >= 0x61 && code <= 0x7a;
const isUpper = (code: number): boolean => code >= 0x41 && code <= 0x5a;
const isAlpha = (code: number): boolean => isLower(code) || isUpper(code);
const isGraph = (code: number): boolean => code > 0x20 && code < 0x7f;

/**
 * The character classes of C's `ctype.h` in the C locale, keyed by the character code of their
 * letter.
 */
const classes: ReadonlyMap<number, (code: number) => boolean> = new Map([
  [0x61, isAlpha],
  [0x63, (code: number): boolean => code < 0x20 || code === 0x7f],
  [0x64, isDigit],
  [0x6c, isLower],
  [0x70, (code: number): boolean => isGraph(code) && !isAlpha(code) && !isDigit(code)],
  [0x73, (code: number): boolean => code === 0x20 || (code >= 0x09 && code <= 0x0d)],
  [0x75, isUpper],
  [0x77, (code: number): boolean => isAlpha(code) || isDigit(code)],
  [
    0x78,
    (code: number): boolean => isDigit(code) || ((code | 0x20) >= 0x61 && (code | 0x20) <= 0x66),
  ],
  [0x7a, (code: number): boolean => code === 0],
]);

/** `indexOf` is fast enough for needles up to this length. */
const shortNeedleBytes = 64;

/**
 * Returns the index of the first `needle` in `text` at or after `start`, or -1. In the worst case,
 * `indexOf` takes time proportional to the product of both lengths. So long needles use the
 * Knuth-Morris-Pratt algorithm, which takes linear time ("Fast pattern matching in strings", 1977).
 */
export function findSubstring(
  machine: Machine,
  {
    text,
    needle,
    start,
  }: { readonly text: string; readonly needle: string; readonly start: number },
): number {
  const room = text.length - start;
  if (needle.length > room) return -1;
  if (needle.length <= shortNeedleBytes) {
    machine.step((room >>> 3) + (room >>> 7) * needle.length);
    return text.indexOf(needle, start);
  }
  machine.allocate(needle.length * 4);
  machine.step((room + needle.length) >>> 2);
  const borders = bordersOf(needle);
  let matched = 0;
  for (let at = start; at < text.length; at += 1) {
    matched = extended(needle, borders, matched, text.charCodeAt(at));
    if (matched === needle.length) return at + 1 - matched;
  }
  return -1;
}

/** Returns the length of the longest proper border for each prefix of `needle`. */
function bordersOf(needle: string): Int32Array {
  const borders = new Int32Array(needle.length + 1);
  for (let length = 2; length <= needle.length; length += 1) {
    const code = needle.charCodeAt(length - 1);
    borders[length] = extended(needle, borders, borders[length - 1] ?? 0, code);
  }
  return borders;
}

/** Returns the length of the matched prefix of `needle` after one more byte. */
function extended(needle: string, borders: Int32Array, before: number, code: number): number {
  let matched = before;
  while (matched > 0 && needle.charCodeAt(matched) !== code) matched = borders[matched] ?? 0;
  return needle.charCodeAt(matched) === code ? matched + 1 : 0;
}
