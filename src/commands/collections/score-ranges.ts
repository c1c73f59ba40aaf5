import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import type { Collection } from '../../keyspace/collections/collection.ts';
import type { Element } from '../../keyspace/collections/element.ts';
import { type ErrorReply, error } from '../../resp/reply.ts';
import { parseNumber } from '../../script/lua/number-text.ts';
import { upToNul } from '../../script/lua/value.ts';
import { NOT_AN_INTEGER, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import { zsetListpackCountMax } from './collections.ts';

/* The arguments of commands for sorted sets: scores, and ranges of scores, ranks and members. */

/**
 * Parses a score like Redis: decimal and hexadecimal numbers and infinity are valid, but not NaN,
 * surrounding spaces, or numbers that are too large or too small for a double.
 */
export function parseScore(text: ByteString): number | undefined {
  const whole = parseInteger(text);
  if (typeof whole === 'number') return whole;
  if (/[\0\t-\r ]/.test(text)) return undefined;
  const score = parseNumber(text);
  if (score === undefined || Number.isNaN(score)) return undefined;
  if (score === 0 && nonZeroDigit.test(text)) return undefined;
  if (!Number.isFinite(score) && !/^[+-]?inf/i.test(text)) return undefined;
  return score;
}

/** Matches a number whose mantissa isn't zero. */
const nonZeroDigit = /^[+-]?(?:0x[0.]*[1-9a-f]|[0.]*[1-9])/i;

/** Replaces -0 with 0, as Redis does in small sorted sets. */
export function storedScore(score: number): number {
  return score === 0 ? 0 : score;
}

/** Consecutive ranks of a sorted set. `end` is exclusive, and at least `start`. */
export interface Span {
  readonly start: number;
  readonly end: number;
}

const EMPTY: Span = { start: 0, end: 0 };

/** Finds the ranks of the members in a range. */
export type Range = (set: Collection) => Span;

/** Parses a range of ranks. Negative ranks count from the end. */
export function parseRankRange(start: ByteString, stop: ByteString): Range | ErrorReply {
  const first = parseInteger(start);
  const last = parseInteger(stop);
  if (first === undefined || last === undefined) return NOT_AN_INTEGER;
  return ({ size }) => {
    const start = Math.max(0, Number(first) + (first < 0 ? size : 0));
    const end = Math.min(size, Number(last) + (last < 0 ? size : 0) + 1);
    return start < end ? { start, end } : EMPTY;
  };
}

/** Parses a range of scores, such as `(1` and `+inf`. */
export function parseScoreRange(
  min: ByteString,
  max: ByteString,
  view: View = WHOLE,
): Range | ErrorReply {
  const bounds = { min: parseScoreBound(min), max: parseScoreBound(max) };
  return rangeBetween(bounds, 'score', view) ?? NOT_A_SCORE_RANGE;
}

const NOT_A_SCORE_RANGE = error('ERR min or max is not a float');

/** Parses a range of members, such as `[a` and `+`. */
export function parseMemberRange(
  min: ByteString,
  max: ByteString,
  view: View = WHOLE,
): Range | ErrorReply {
  const bounds = { min: parseMemberBound(min), max: parseMemberBound(max) };
  return rangeBetween(bounds, 'name', view) ?? NOT_A_MEMBER_RANGE;
}

const NOT_A_MEMBER_RANGE = error('ERR min or max not valid string range item');

/** The options that a command such as ZREVRANGE implies. Its arguments can't contain them. */
export interface ImpliedOptions {
  readonly by?: 'rank' | 'score' | 'member';
  readonly isReverse?: boolean;
  readonly withScores?: false;
}

export interface RangeQuery {
  readonly select: Range;
  readonly isReverse: boolean;
  readonly withScores: boolean;
}

/** Parses the arguments of ZRANGE and its variants, starting with the first bound. */
export function parseRangeQuery(
  args: readonly ByteString[],
  implied: ImpliedOptions,
): RangeQuery | ErrorReply {
  let { by, isReverse } = implied;
  let withScores = false;
  let offset: number | bigint | undefined = 0;
  let count: number | bigint | undefined = -1;
  for (let at = 2; at < args.length; at += 1) {
    const option = asciiUpper(args[at] ?? '');
    if (option === 'WITHSCORES' && implied.withScores === undefined) {
      withScores = true;
    } else if (option === 'LIMIT' && at + 2 < args.length) {
      offset = parseInteger(args[at + 1] ?? '');
      count = parseInteger(args[at + 2] ?? '');
      if (offset === undefined || count === undefined) return NOT_AN_INTEGER;
      at += 2;
    } else if (option === 'REV' && isReverse === undefined) {
      isReverse = true;
    } else if (option === 'BYSCORE' && by === undefined) {
      by = 'score';
    } else if (option === 'BYLEX' && by === undefined) {
      by = 'member';
    } else {
      return SYNTAX_ERROR;
    }
  }
  by ??= 'rank';
  if (by === 'rank' && count !== -1) return LIMIT_WITHOUT_BY;
  if (by === 'member' && withScores) return SCORES_BY_MEMBER;
  const view = { isReverse: isReverse === true, offset: Number(offset), count: Number(count) };
  const select = parseRange(by, args, view);
  return typeof select === 'function' ? { select, isReverse: view.isReverse, withScores } : select;
}

const LIMIT_WITHOUT_BY = error(
  'ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX',
);

const SCORES_BY_MEMBER = error(
  'ERR syntax error, WITHSCORES not supported in combination with BYLEX',
);

function parseRange(
  by: 'rank' | 'score' | 'member',
  [start = '', stop = '']: readonly ByteString[],
  view: View,
): Range | ErrorReply {
  if (by === 'rank') {
    const range = parseRankRange(start, stop);
    if (typeof range !== 'function' || !view.isReverse) return range;
    return (set) => mirror(range(set), set);
  }
  const [min, max] = view.isReverse ? [stop, start] : [start, stop];
  return by === 'score' ? parseScoreRange(min, max, view) : parseMemberRange(min, max, view);
}

/** Converts ranks that count from the highest score to those from the lowest, or the reverse. */
function mirror({ start, end }: Span, { size }: Collection): Span {
  return { start: size - end, end: size - start };
}

/** The order of the selected members, and the part of them that LIMIT selects. */
interface View {
  readonly isReverse: boolean;
  /** A negative offset selects nothing. */
  readonly offset: number;
  /** A negative count is unlimited. */
  readonly count: number;
}

const WHOLE: View = { isReverse: false, offset: 0, count: -1 };

/** One end of a range. In a range of members, infinity is beyond all members. */
interface Bound {
  readonly value: number | ByteString;
  readonly isExclusive: boolean;
}

/** Unlike a score, a bound can be empty, which means 0, and can start with spaces. */
function parseScoreBound(text: ByteString): Bound | undefined {
  const isExclusive = text.startsWith('(');
  const digits = upToNul(isExclusive ? text.slice(1) : text);
  const value = digits === '' ? 0 : parseNumber(digits);
  if (value === undefined || Number.isNaN(value) || /[\t-\r ]$/.test(digits)) return undefined;
  return { value, isExclusive };
}

function parseMemberBound(text: ByteString): Bound | undefined {
  if (text.startsWith('(')) return { value: text.slice(1), isExclusive: true };
  if (text.startsWith('[')) return { value: text.slice(1), isExclusive: false };
  const symbol = upToNul(text);
  if (symbol === '-') return { value: Number.NEGATIVE_INFINITY, isExclusive: true };
  if (symbol === '+') return { value: Number.POSITIVE_INFINITY, isExclusive: true };
  return undefined;
}

/** Creates a range with two bounds, or returns undefined if one of them is invalid. */
function rangeBetween(
  { min, max }: { readonly min: Bound | undefined; readonly max: Bound | undefined },
  by: 'score' | 'name',
  view: View,
): Range | undefined {
  if (min === undefined || max === undefined) return undefined;
  const width = compareValues(max.value, min.value);
  const isEmpty = width < 0 || (width === 0 && (min.isExclusive || max.isExclusive));
  if (isEmpty || view.offset < 0) return () => EMPTY;
  const tests: BoundTests = {
    isAboveMin: (member) => compareValues(member[by], min.value) >= (min.isExclusive ? 1 : 0),
    isBelowMax: (member) => compareValues(max.value, member[by]) >= (max.isExclusive ? 1 : 0),
  };
  return (set) => {
    const find = by === 'name' && isSmallWithSeveralScores(set) ? walk : search;
    const { start, end } = find(set, tests, view);
    if (start >= end) return EMPTY;
    const span = { start, end: view.count < 0 ? end : Math.min(end, start + view.count) };
    return view.isReverse ? mirror(span, set) : span;
  };
}

interface BoundTests {
  readonly isAboveMin: (member: Element) => boolean;
  readonly isBelowMax: (member: Element) => boolean;
}

/** Returns the positions of a range after its offset, in the order of the view. */
function search(set: Collection, { isAboveMin, isBelowMax }: BoundTests, view: View): Span {
  const ranks = {
    start: set.countWhile((member) => !isAboveMin(member)),
    end: set.countWhile(isBelowMax),
  };
  const { start, end } = view.isReverse ? mirror(ranks, set) : ranks;
  return { start: start + view.offset, end };
}

/**
 * A range of names expects that all scores are equal. If they aren't, the names aren't sorted. The
 * result in Redis then depends on chance, except in the small sets that it searches linearly.
 */
function isSmallWithSeveralScores(set: Collection): boolean {
  return set.size <= zsetListpackCountMax && set.at(0)?.score !== set.at(set.size - 1)?.score;
}

/**
 * Like `search`, but selects the first member within the start bound and those after it, until one
 * is outside of the end bound.
 */
function walk(set: Collection, { isAboveMin, isBelowMax }: BoundTests, view: View): Span {
  const members = view.isReverse ? set.slice().toReversed() : set.slice();
  const [isInStart, isInEnd] = view.isReverse ? [isBelowMax, isAboveMin] : [isAboveMin, isBelowMax];
  if (!members.slice(0, 1).every(isInEnd) || !members.slice(-1).every(isInStart)) return EMPTY;
  const first = members.findIndex(isInStart);
  if (!members.slice(first, first + 1).every(isInEnd)) return EMPTY;
  const start = first + view.offset;
  const end = members.findIndex((member, at) => at >= start && !isInEnd(member));
  return { start, end: end < 0 ? members.length : end };
}

/** Returns 1, 0 or -1. */
function compareValues(first: number | ByteString, second: number | ByteString): number {
  if (first === second) return 0;
  if (typeof first === 'string' && typeof second === 'number') return second < 0 ? 1 : -1;
  if (typeof first === 'number' && typeof second === 'string') return first < 0 ? -1 : 1;
  return first < second ? -1 : 1;
}
