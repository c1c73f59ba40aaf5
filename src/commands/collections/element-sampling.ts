import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import type { Meter } from '../../base/meter.ts';
import { Prng } from '../../base/prng.ts';
import type { Collection } from '../../keyspace/collections/collection.ts';
import type { Element } from '../../keyspace/collections/element.ts';
import {
  array,
  bulk,
  bulkOrNull,
  bulks,
  double,
  doubleText,
  EMPTY_ARRAY,
  type ErrorReply,
  error,
  ownError,
  type Reply,
} from '../../resp/reply.ts';
import { int64Max, NOT_AN_INTEGER, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import { type ArgumentDoc, KEY } from '../command.ts';
import type { KeyContext } from '../context.ts';
import { filterByPattern, INVALID_CURSOR, parseCursor, parseScanOptions } from '../keys/keys.ts';
import { readCollection } from './collections.ts';

/* Scans and random elements of hashes, sets and sorted sets. */

type SampledType = 'hash' | 'set' | 'zset';

/** The arguments of HSCAN, SSCAN and ZSCAN. */
export const SCAN_ARGUMENTS: readonly ArgumentDoc[] = [
  KEY,
  { name: 'cursor', type: 'integer' },
  { name: 'pattern', type: 'pattern', token: 'MATCH', optional: true },
  { name: 'count', type: 'integer', token: 'COUNT', optional: true },
];

/** Runs HSCAN, SSCAN or ZSCAN. */
export function scanElements(
  context: KeyContext,
  [, key = '', cursorText = '', ...optionTexts]: readonly ByteString[],
  type: SampledType,
): Reply {
  const { meter } = context;
  const cursor = parseCursor(cursorText);
  if (cursor === undefined) return INVALID_CURSOR;
  return readCollection(context, key, type, (collection) => {
    // Redis looks up the key before it parses the options.
    if (collection.size === 0) return array([bulk('0'), EMPTY_ARRAY]);
    const options = parseScanOptions(optionTexts, { allowsType: false });
    if ('kind' in options) return options;
    const count = Math.min(options.count, limits.scanCountMax, collection.size);
    meter.step(count);
    const step = findWhole(collection, meter) ?? collection.scan(cursor, count);
    const elements = filterByPattern(step.elements, ({ name }) => name, options.pattern, meter);
    if ('kind' in elements) return elements;
    const texts = elements.flatMap(({ name, value, score }) =>
      type === 'set' ? name : [name, type === 'hash' ? value : doubleText(score)],
    );
    return array([bulk(String(step.cursor)), bulks(texts)]);
  });
}

/**
 * Returns all elements of a collection that Redis may store as a listpack or an intset. Redis
 * ignores the cursor and the count for those, and some programs rely on that.
 */
function findWhole(
  collection: Collection,
  meter: Meter,
): { readonly cursor: 0; readonly elements: readonly Element[] } | undefined {
  if (collection.size > packedCountMax) return undefined;
  meter.step(collection.size);
  const elements = collection.slice();
  const isShort = ({ name, value }: Element): boolean =>
    name.length <= packedBytesMax && value.length <= packedBytesMax;
  return elements.every(isShort) ? { cursor: 0, elements } : undefined;
}

/** The largest defaults of `hash-max-listpack-entries` and the like. */
const packedCountMax = 512;

const packedBytesMax = 64;

/** Runs HRANDFIELD, SRANDMEMBER or ZRANDMEMBER. */
export function randomElements(
  context: KeyContext,
  args: readonly ByteString[],
  type: SampledType,
): Reply {
  const [, key = '', countText, option] = args;
  if (countText === undefined) {
    return readCollection(context, key, type, (collection) =>
      bulkOrNull(pickDistinct(context, collection, 1)[0]?.name),
    );
  }
  const count = parseRandomCount(args, type);
  if (typeof count !== 'number') return count;
  return readCollection(context, key, type, (collection) => {
    if (collection.size === 0) return EMPTY_ARRAY;
    if (-count > limits.elementCountMax) return TOO_MANY_REPEATS;
    const elements =
      count < 0 ? pickAny(context, collection, -count) : pickDistinct(context, collection, count);
    if (option === undefined) return bulks(elements.map(({ name }) => name));
    const entries = elements.map(
      ({ name, value, score }) =>
        [bulk(name), type === 'hash' ? bulk(value) : double(score)] as const,
    );
    return { kind: 'pairs', entries };
  });
}

const TOO_MANY_REPEATS = ownError(
  'reply_size',
  `ERR value is out of range, a negative count must be at least -${limits.elementCountMax}`,
);

/** Parses `count [WITHVALUES | WITHSCORES]`. */
function parseRandomCount(
  [, , countText = '', option, ...more]: readonly ByteString[],
  type: SampledType,
): number | ErrorReply {
  if (type === 'set' && option !== undefined) return SYNTAX_ERROR;
  const count = parseInteger(countText);
  if (count === undefined) return NOT_AN_INTEGER;
  if (count < -int64Max) {
    return error(`ERR value is out of range, value must between ${-int64Max} and ${int64Max}`);
  }
  if (option === undefined) return Number(count);
  const expected = type === 'hash' ? 'WITHVALUES' : 'WITHSCORES';
  if (more.length > 0 || asciiUpper(option) !== expected) return SYNTAX_ERROR;
  const fits = count >= -int64Max / 2n && count <= int64Max / 2n;
  return fits ? Number(count) : error('ERR value is out of range');
}

/** Returns `count` different elements at random, or all elements in order if there are no more. */
export function pickDistinct(
  { server, meter }: KeyContext,
  collection: Collection,
  count: number,
): readonly Element[] {
  const { size } = collection;
  if (count >= size) {
    meter.step(size);
    return collection.slice();
  }
  const prng = new Prng(server.randomSeed());
  // The first steps of a Fisher-Yates shuffle, which stores only the ranks that it has swapped.
  const swapped = new Map<number, number>();
  return elementsAt(collection, count, meter, (at) => {
    const other = prng.between(at, size - 1);
    const rank = swapped.get(other) ?? other;
    swapped.set(other, swapped.get(at) ?? at);
    return rank;
  });
}

/** Returns `count` elements at random, which may repeat. */
function pickAny(
  { server, meter }: KeyContext,
  collection: Collection,
  count: number,
): readonly Element[] {
  const prng = new Prng(server.randomSeed());
  return elementsAt(collection, count, meter, () => prng.below(collection.size));
}

function elementsAt(
  collection: Collection,
  count: number,
  meter: Meter,
  rankOf: (at: number) => number,
): readonly Element[] {
  const elements: Element[] = [];
  for (let at = 0; at < count; at += 1) {
    meter.step();
    const element = collection.at(rankOf(at));
    if (element !== undefined) elements.push(element);
  }
  return elements;
}
