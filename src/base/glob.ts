import { asciiLower, type ByteString } from './byte-string.ts';
import { limits } from './limits.ts';
import type { Meter } from './meter.ts';

export interface GlobOptions {
  /** Ignores the case of ASCII letters. */
  readonly ignoreCase?: boolean;
  /** Counts the work of compiling the pattern. */
  readonly meter?: Meter | undefined;
}

/**
 * An item of a compiled pattern is a byte, `anyByte`, `star`, or a set of bytes (`firstSet` and
 * above).
 */
const anyByte = 256;
const star = 257;
const none = -1;
const firstSet = 258;

/** The number of 32-bit words in a set of bytes. */
const setWordCount = 8;

/** `1 << meterShift` compared bytes count as one step of `Meter`. */
const meterShift = 3;

/**
 * A pattern for KEYS, SCAN, PSUBSCRIBE or CONFIG GET: `*` matches any bytes, `?` one byte, `[ae]`,
 * `[a-e]` and `[^a]` one byte from a class, and `\` escapes the next byte (redis.io/commands/keys).
 * It behaves exactly like `stringmatchlen` in Redis 7.0: bytes in ranges are signed, and `*`
 * doesn't match an empty string.
 *
 * Every item except a star matches one byte, so backtracking only has to retry the last star. Even
 * so, long patterns such as `*aab` can take time proportional to the pattern's length times the
 * string's length. A match is therefore abandoned after too many wasted comparisons
 * (`limits.globBacktrackBytesMax`).
 */
export class Glob {
  readonly #items: number[] = [];
  readonly #sets: number[] = [];
  readonly #ignoreCase: boolean;
  #gaveUp = false;

  constructor(pattern: ByteString, { ignoreCase = false, meter }: GlobOptions = {}) {
    this.#ignoreCase = ignoreCase;
    for (let at = 0; at < pattern.length;) {
      const next = this.#addItem(pattern, at);
      meter?.step(next - at);
      at = next;
    }
  }

  /** Memory use of the compiled pattern. */
  get heldBytes(): number {
    return 8 * (this.#items.length + this.#sets.length);
  }

  /** Whether a match was abandoned, and therefore reported as no match. */
  get gaveUp(): boolean {
    return this.#gaveUp;
  }

  /** Each item of the pattern is a star, or matches one byte. No star follows another. */
  get itemCount(): number {
    return this.#items.length;
  }

  isStarAt(at: number): boolean {
    return this.#items[at] === star;
  }

  /** Returns whether the item at `at`, which is no star, matches the byte. */
  acceptsAt(at: number, code: number): boolean {
    const item = this.#items[at] ?? none;
    return item === code || item === anyByte || (item >= firstSet && this.#isInSet(item, code));
  }

  matches(
    name: ByteString,
    meter?: Meter,
    wastedBytesMax: number = name.length * limits.globBacktrackBytesMax,
  ): boolean {
    const items = this.#items;
    const text = this.#ignoreCase ? asciiLower(name) : name;
    let wastedBytes = 0;
    let fits = text !== '';
    let itemAt = 0;
    let textAt = 0;
    /** The position after the last star, and where in the text the star was last assumed to end. */
    let starAt = -1;
    let starTextAt = 0;
    while (fits && textAt < text.length) {
      const item = itemAt < items.length ? (items[itemAt] ?? 0) : none;
      const code = text.charCodeAt(textAt);
      if (item === star) {
        starAt = ++itemAt;
        starTextAt = textAt;
        if (starAt === items.length) break;
      } else if (item !== none && this.acceptsAt(itemAt, code)) {
        itemAt += 1;
        textAt += 1;
      } else {
        wastedBytes += textAt - starTextAt;
        fits = starAt !== -1 && wastedBytes <= wastedBytesMax;
        itemAt = starAt;
        textAt = ++starTextAt;
      }
    }
    if (fits && items[itemAt] === star) itemAt += 1;
    this.#gaveUp ||= wastedBytes > wastedBytesMax;
    meter?.step(1 + ((text.length + wastedBytes) >>> meterShift));
    return (fits || text === '') && itemAt === items.length;
  }

  #isInSet(item: number, code: number): boolean {
    const word = this.#sets[(item - firstSet) * setWordCount + (code >>> 5)] ?? 0;
    return ((word >>> (code & 31)) & 1) === 1;
  }

  /** Compiles the item at `at` and returns the offset after it. */
  #addItem(pattern: ByteString, at: number): number {
    switch (pattern[at]) {
      case '*':
        if (this.#items.at(-1) !== star) this.#items.push(star);
        return at + 1;
      case '?':
        this.#items.push(anyByte);
        return at + 1;
      case '[':
        this.#items.push(firstSet + this.#sets.length / setWordCount);
        return this.#addSet(pattern, at + 1);
      default: {
        const literalAt = pattern[at] === '\\' && at + 1 < pattern.length ? at + 1 : at;
        this.#items.push(this.#folded(pattern.charCodeAt(literalAt)));
        return literalAt + 1;
      }
    }
  }

  /** Compiles a byte class. If the closing bracket is missing, the class ends with the pattern. */
  #addSet(pattern: ByteString, start: number): number {
    const negated = pattern[start] === '^';
    const first = this.#sets.length;
    for (let word = 0; word < setWordCount; word += 1) this.#sets.push(0);
    let at = negated ? start + 1 : start;
    while (at < pattern.length && pattern[at] !== ']') {
      if (pattern[at] === '\\' && at + 1 < pattern.length) {
        this.#addToSet(first, pattern.charCodeAt(at + 1));
        at += 2;
      } else if (pattern[at + 1] === '-' && at + 2 < pattern.length) {
        this.#addRange(first, pattern.charCodeAt(at), pattern.charCodeAt(at + 2));
        at += 3;
      } else {
        this.#addToSet(first, this.#folded(pattern.charCodeAt(at)));
        at += 1;
      }
    }
    for (let word = first; negated && word < first + setWordCount; word += 1) {
      this.#sets[word] = ~(this.#sets[word] ?? 0);
    }
    return at + 1;
  }

  /** @param set the index of the set's first word */
  #addToSet(set: number, code: number): void {
    const word = set + (code >>> 5);
    this.#sets[word] = (this.#sets[word] ?? 0) | (1 << (code & 31));
  }

  /** As in Redis, the ends of a range are sorted before their case is converted. */
  #addRange(set: number, first: number, last: number): void {
    const from = this.#folded(Math.min(signed(first), signed(last)));
    const to = this.#folded(Math.max(signed(first), signed(last)));
    for (let code = from; code <= to; code += 1) this.#addToSet(set, code & 0xff);
  }

  #folded(code: number): number {
    return this.#ignoreCase && code >= 0x41 && code <= 0x5a ? code + 0x20 : code;
  }
}

function signed(code: number): number {
  return code > 0x7f ? code - 0x100 : code;
}
