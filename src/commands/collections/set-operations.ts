import type { ByteString } from '../../base/byte-string.ts';
import type { Meter } from '../../base/meter.ts';
import type { Collection } from '../../keyspace/collections/collection.ts';
import { type Element, NameTable } from '../../keyspace/collections/element.ts';
import type { ScoredMember } from './sorted-set-ranges.ts';

/* Computes unions, intersections and differences of sets and sorted sets. */

export interface Operand {
  readonly members: Collection;
  /** False for a set, whose members count as having the score 1. */
  readonly hasScores: boolean;
  readonly weight: number;
}

/** Combines the scores that a member has in two operands. */
export type Aggregate = (total: number, score: number) => number;

export interface OperationOptions {
  readonly meter: Meter;
  /** The default is `sum`. */
  readonly aggregate?: Aggregate;
  /** An intersection stops once it has this many members. */
  readonly countMax?: number;
}

/** Returns distinct members, in no particular order. */
export type Operation = (operands: readonly Operand[], options: OperationOptions) => ScoredMember[];

/** As in Redis, the sum of both infinities is 0, and MIN and MAX ignore a score that is NaN. */
export const aggregates: ReadonlyMap<ByteString, Aggregate> = new Map<ByteString, Aggregate>([
  ['SUM', sum],
  ['MIN', (total, score) => (score < total ? score : total)],
  ['MAX', (total, score) => (score > total ? score : total)],
]);

export const union: Operation = (operands, { meter, aggregate = sum }) => {
  const distinct = new Set(operands.map(({ members }) => members));
  const countMax = [...distinct].reduce((count, { size }) => count + size, 0);
  const result = new NameTable<{ name: ByteString; nameHash: number; score: number }>(
    countMax,
    meter,
  );
  for (const operand of smallestFirst(operands, meter)) {
    for (const member of membersOf(operand, meter)) {
      const score = zeroIfNaN(scoreOf(member, operand));
      const found = result.add({ name: member.name, nameHash: member.nameHash, score });
      if (found !== undefined) found.score = aggregate(found.score, score);
    }
  }
  return result.items;
};

export const intersection: Operation = (operands, { meter, aggregate = sum, countMax }) => {
  const [smallest, ...others] = smallestFirst(operands, meter);
  const result: ScoredMember[] = [];
  if (smallest === undefined) return result;
  const lookupCount = Math.min(smallest.members.size, countMax ?? Number.POSITIVE_INFINITY);
  const finders: ReturnType<Collection['finderFor']>[] = [];
  for (const member of membersOf(smallest, meter)) {
    let score = zeroIfNaN(scoreOf(member, smallest));
    const isInAll = others.every((other, at) => {
      meter.step();
      finders[at] ??= other.members.finderFor(lookupCount, meter);
      const found = finders[at](member);
      if (found !== undefined) score = aggregate(score, scoreOf(found, other));
      return found !== undefined;
    });
    if (isInAll) result.push({ name: member.name, score });
    if (result.length === countMax) break;
  }
  return result;
};

export const difference: Operation = ([first, ...others], { meter }) => {
  if (first === undefined) return [];
  const { size } = first.members;
  const result = new NameTable<Element>(size, meter);
  for (const member of membersOf(first, meter)) result.add(member);
  const removed = new Set<number | undefined>();
  for (const other of others) {
    // Walking the smaller side keeps both a huge operand and many small ones cheap.
    if (other.members.size < 16 * size) {
      for (const member of membersOf(other, meter)) removed.add(result.find(member)?.id);
      continue;
    }
    meter.step(size);
    for (const { name, id } of result.items) if (other.members.find(name)) removed.add(id);
  }
  const kept = result.items.filter(({ id }) => !removed.has(id));
  return kept.map((member) => ({ name: member.name, score: scoreOf(member, first) }));
};

/** Redis adds scores in this order, and the order affects how a sum is rounded. */
function smallestFirst(operands: readonly Operand[], meter: Meter): readonly Operand[] {
  return operands.toSorted((first, second) => {
    meter.step();
    return first.members.size - second.members.size;
  });
}

/** Reads the members in chunks, so that a caller that stops early doesn't pay for the rest. */
function* membersOf({ members }: Operand, meter: Meter): Iterable<Element> {
  for (let start = 0; start < members.size; start += membersPerChunk) {
    const chunk = members.slice(start, start + membersPerChunk);
    meter.step(chunk.length);
    yield* chunk;
  }
}

const membersPerChunk = 128;

function scoreOf({ score }: Element, { hasScores, weight }: Operand): number {
  return hasScores ? score * weight : weight;
}

function sum(total: number, score: number): number {
  return zeroIfNaN(total + score);
}

function zeroIfNaN(score: number): number {
  return Number.isNaN(score) ? 0 : score;
}
