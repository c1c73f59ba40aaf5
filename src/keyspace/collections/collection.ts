import type { ByteString } from '../../base/byte-string.ts';
import { assert, assertNever } from '../../base/errors.ts';
import type { Meter } from '../../base/meter.ts';
import { hashBytes, mix } from '../digest.ts';
import type { ValueType } from '../lease.ts';
import {
  compareNames,
  compareScores,
  compareValues,
  type Element,
  elementOf,
  NameTable,
  sortByName,
} from './element.ts';
import { RankedTree } from './ranked-tree.ts';

/** A type whose values consist of elements. */
export type ElementType = Exclude<ValueType, 'string'>;

/** A change of elements. Replicas that apply it to equal collections get equal ones. */
export type Edit =
  | { readonly kind: 'set'; readonly name: ByteString; readonly value: ByteString }
  | {
      readonly kind: 'set-score';
      readonly name: ByteString;
      readonly value: ByteString;
      readonly score: number;
    }
  | { readonly kind: 'delete'; readonly name: ByteString }
  | { readonly kind: 'insert' | 'replace'; readonly rank: number; readonly value: ByteString }
  | { readonly kind: 'delete-range'; readonly start: number; readonly end: number };

interface Content {
  byScore: RankedTree;
  /** Undefined in lists, and as long as `byScore` is a single array, which lookups read instead. */
  byName: RankedTree | undefined;
  /** Like `byName`, but only for holders, whose values start with a request id. */
  byValue: RankedTree | undefined;
  nextId: number;
  textBytes: number;
  /** The memory of all elements that were replaced or removed, in this and earlier versions. */
  discardedBytes: number;
  digest: number;
  /** The last lookup. A script often reads an element and then changes it. */
  foundName: ByteString | undefined;
  found: Element | undefined;
}

/**
 * The elements of a hash, list, set or sorted set, or the holders of a lock. It never changes: a
 * `Draft` creates the next version, which shares most of its memory. So the overlay, rollbacks and
 * checkpoints can keep a version without a copy. Lookups take O(log n).
 */
export class Collection {
  readonly type: ElementType;
  /**
   * Names the rows of the elements in checkpoints: the token that the lease had when it got this
   * collection. 0 if no lease has it.
   */
  readonly id: number;
  protected readonly content: Content;

  constructor(type: ElementType, id = 0, content: Content = emptyContent()) {
    this.type = type;
    this.id = id;
    this.content = content;
  }

  get size(): number {
    return this.content.byScore.size;
  }

  /** The total length of names and values. */
  get textBytes(): number {
    return this.content.textBytes;
  }

  /** Estimated memory use, which is the same on every replica. */
  get memoryBytes(): number {
    return collectionOverheadBytes + this.size * elementOverheadBytes + this.textBytes;
  }

  /**
   * Returns the estimated memory that only this version holds once `later` has replaced it. An
   * element that changed several times counts as often.
   */
  bytesRetainedAfter(later: Collection | undefined): number {
    if (later?.id !== this.id) return this.memoryBytes;
    return Math.min(this.memoryBytes, later.content.discardedBytes - this.content.discardedBytes);
  }

  /** A hash of all elements; see `StateHash`. */
  get digest(): number {
    return mix(this.content.digest, this.id, this.content.nextId);
  }

  /** The `id` of the next new element. */
  get nextId(): number {
    return this.content.nextId;
  }

  find(name: ByteString): Element | undefined {
    const { content } = this;
    if (content.foundName !== name) {
      content.found =
        content.byName === undefined
          ? this.#findInArray(name)
          : content.byName.find(elementOf(name, '', 0, 0), compareNames);
      content.foundName = name;
    }
    return content.found;
  }

  /** Returns a function like `find` that is the fastest one for so many calls. */
  finderFor(count: number, meter: Meter | undefined): (probe: Element) => Element | undefined {
    const { byName } = this.content;
    if (byName === undefined) return ({ name }) => this.#findInArray(name);
    if (!isMany(count, this.size)) return (probe) => byName.find(probe, compareNames);
    const table = new NameTable<Element>(this.size, meter);
    meter?.step(this.size);
    for (const element of this.slice()) table.add(element);
    return (probe) => table.find(probe);
  }

  /** Returns the first holder whose value starts with `prefix`. */
  findByValue(prefix: ByteString): Element | undefined {
    if (this.type !== 'holders') return undefined;
    const byValue = this.content.byValue ?? RankedTree.ofSorted(this.slice().sort(compareValues));
    const found = byValue.at(byValue.countWhile(({ value }) => value < prefix));
    return found?.value.startsWith(prefix) === true ? found : undefined;
  }

  at(rank: number): Element | undefined {
    return this.content.byScore.at(rank);
  }

  rankOf(element: Element): number {
    return this.countWhile((each) => compareScores(each, element) < 0);
  }

  /**
   * Returns the rank of the first element that fails `test`, by binary search.
   *
   * @param test may only read the score and the name
   */
  countWhile(test: (element: Element) => boolean): number {
    return this.content.byScore.countWhile(test);
  }

  /** Returns the elements from rank `start` up to, but not including, rank `end`. */
  slice(start = 0, end: number = this.size): Element[] {
    return this.content.byScore.slice(start, end);
  }

  /**
   * Returns about `count` elements, and the cursor for the next call, which is 0 at the end. A
   * cursor is the hash of a name, so it stays valid after any change, and on every replica.
   */
  scan(cursor: number, count: number): { readonly cursor: number; readonly elements: Element[] } {
    assert(this.type !== 'list', 'lists have no cursors');
    const byName = this.content.byName ?? RankedTree.ofSorted(this.slice().sort(compareNames));
    const start = byName.countWhile(({ nameHash }) => nameHash < cursor);
    const last = byName.at(start + count - 1);
    const end = last ? byName.countWhile(({ nameHash }) => nameHash <= last.nameHash) : byName.size;
    return { cursor: byName.at(end)?.nameHash ?? 0, elements: byName.slice(start, end) };
  }

  /**
   * Returns the elements that a later version has removed or changed, and those that it has added
   * or changed. Takes time in proportion to the changes in between. May list unchanged elements
   * twice.
   */
  changesUntil(later: Collection): readonly [before: Element[], after: Element[]] {
    return this.content.byScore.differences(later.content.byScore, compareScores);
  }

  draft(meter?: Meter): Draft {
    const { byScore, byName, byValue, nextId, textBytes, digest, foundName, found } = this.content;
    const content = {
      byScore,
      byName,
      byValue,
      nextId,
      textBytes,
      discardedBytes: this.content.discardedBytes,
      digest,
      foundName,
      found,
    };
    return new Draft(this.type, this.id, content, meter);
  }

  #findInArray(name: ByteString): Element | undefined {
    if (this.type === 'list') return undefined;
    for (const element of this.content.byScore.findArray() ?? []) {
      if (element.name === name) return element;
    }
    return undefined;
  }
}

/** The facts about a change that decide the lease's token and expiry. */
export type DraftSummary = Pick<Draft, 'type' | 'isCounter' | 'addsOwner' | 'removesOwner'>;

/** The next version of a collection. It records its changes for the log. */
export class Draft extends Collection {
  readonly edits: Edit[] = [];
  /** Whether the change increments a number, so that `max-ttl` doesn't apply. */
  isCounter = false;
  readonly #meter: Meter | undefined;
  #isTouched = false;
  #removesOwner = false;
  #addsOwner = false;

  constructor(type: ElementType, id = 0, content?: Content, meter?: Meter) {
    super(type, id, content);
    this.#meter = meter;
  }

  /** Whether Redis would consider the key modified, which WATCH notices. */
  get isChanged(): boolean {
    return this.#isTouched || this.edits.length > 0;
  }

  /**
   * Whether the change may have ended an owner's hold: it removes an element, or changes a value.
   * Numbers that stay above zero don't matter, because they are counts and deadlines.
   */
  get removesOwner(): boolean {
    return this.#removesOwner;
  }

  /** Whether the change adds an element, which may be a new owner. */
  get addsOwner(): boolean {
    return this.#addsOwner;
  }

  /** Counts as a change, although the elements stay the same. */
  touch(): void {
    this.#isTouched = true;
  }

  /** Sets a field of a hash, or adds a member to a set. Returns whether it is new. */
  set(name: ByteString, value: ByteString = ''): boolean {
    this.#record({ kind: 'set', name, value }, name.length + value.length);
    const previous = this.find(name);
    const id = previous?.id ?? this.#takeId();
    if (previous === undefined) this.#addsOwner = true;
    else if (!isSameOwner(previous.value, value)) this.#removesOwner = true;
    this.#put(previous, elementOf(name, value, id, id));
    return previous === undefined;
  }

  /** Sets the score of a member of a sorted set, or of a holder. Returns whether it is new. */
  setScore(name: ByteString, score: number, value: ByteString = ''): boolean {
    this.#record({ kind: 'set-score', name, value, score }, name.length + value.length);
    const previous = this.find(name);
    if (previous === undefined) this.#addsOwner = true;
    this.#put(previous, elementOf(name, value, score, previous?.id ?? this.#takeId()));
    return previous === undefined;
  }

  /** Removes an element, and returns whether it existed. */
  delete(name: ByteString): boolean {
    this.#meter?.step();
    const previous = this.find(name);
    if (previous === undefined) return false;
    this.#record({ kind: 'delete', name }, name.length);
    this.#removesOwner = true;
    this.#remove(previous);
    return true;
  }

  /** Removes elements by name, and returns how many existed. */
  deleteAll(names: readonly ByteString[]): number {
    const { size } = this;
    if (!isMany(names.length, size)) {
      for (const name of names) this.delete(name);
      return size - this.size;
    }
    const find = this.finderFor(names.length, this.#meter);
    const removed = new Set<number>();
    for (const name of names) {
      this.#meter?.step(1 + (name.length >>> 8));
      const element = find(elementOf(name, '', 0, 0));
      if (element === undefined || removed.has(element.id)) continue;
      removed.add(element.id);
      this.#record({ kind: 'delete', name }, 0);
      this.#count(element, -1);
      this.#removesOwner = true;
    }
    if (removed.size > 0) this.#keep(({ id }) => !removed.has(id));
    return removed.size;
  }

  /** Inserts an item into a list, before the one that has this rank. */
  insert(rank: number, value: ByteString): void {
    this.#record({ kind: 'insert', rank, value }, value.length);
    const before = this.at(rank - 1);
    const after = this.at(rank);
    // An owner that pushes its own value again acquires its lock reentrantly.
    if (before?.value !== value && after?.value !== value) this.#addsOwner = true;
    let score = positionBetween(before, after);
    if (score === before?.score || score === after?.score) {
      this.#spreadAround(rank);
      score = positionBetween(this.at(rank - 1), this.at(rank));
    }
    this.#put(undefined, elementOf('', value, score, this.#takeId()));
  }

  /** Replaces an item of a list. */
  replace(rank: number, value: ByteString): void {
    const previous = this.at(rank);
    assert(previous !== undefined, 'the list has an item at this rank');
    this.#record({ kind: 'replace', rank, value }, value.length);
    if (previous.value !== value) this.#removesOwner = true;
    this.#put(previous, elementOf('', value, previous.score, previous.id));
  }

  /** Removes the elements from rank `start` up to, but not including, rank `end`. */
  deleteRange(start: number, end: number): void {
    const removed = this.slice(start, end);
    if (removed.length === 0) return;
    const first = Math.max(0, start);
    this.#record({ kind: 'delete-range', start: first, end: first + removed.length }, 0);
    this.#meter?.step(removed.length);
    if (isMany(removed.length, this.size)) this.#rebuildWithout(removed);
    else for (const element of removed) this.#remove(element);
    const kept = this.type === 'list' ? this.slice(first - 1, first + 1) : [];
    const isRepeated = ({ value }: Element): boolean => kept.some((each) => each.value === value);
    if (!removed.every(isRepeated)) this.#removesOwner = true;
  }

  /** Makes several changes, such as those of another replica's draft. */
  applyAll(edits: readonly Edit[]): void {
    if (this.size === 0 && edits.length > 64 && this.#load(edits)) return;
    if (edits.length > 64 && edits.every((edit) => edit.kind === 'delete')) {
      return void this.deleteAll(edits.map(({ name }) => name));
    }
    for (const edit of edits) this.#apply(edit);
  }

  /** Adds an element as it was stored, without recording a change. */
  restore(element: Element): void {
    this.content.nextId = Math.max(this.content.nextId, element.id + 1);
    this.#put(undefined, element);
  }

  /** Returns the finished version. The draft must not change afterwards. */
  finish(id: number, nextId: number = this.nextId): Collection {
    this.content.nextId = nextId;
    return new Collection(this.type, id, this.content);
  }

  #apply(edit: Edit): void {
    switch (edit.kind) {
      case 'set':
        return void this.set(edit.name, edit.value);
      case 'set-score':
        return void this.setScore(edit.name, edit.score, edit.value);
      case 'delete':
        return void this.delete(edit.name);
      case 'insert':
        return this.insert(edit.rank, edit.value);
      case 'replace':
        return this.replace(edit.rank, edit.value);
      case 'delete-range':
        return this.deleteRange(edit.start, edit.end);
      default:
        return assertNever(edit);
    }
  }

  /** Fills an empty draft in bulk. Does nothing and returns false unless each edit adds a name. */
  #load(edits: readonly Edit[]): boolean {
    const { content } = this;
    if (this.type === 'list' || this.type === 'holders') return false;
    const elements: Element[] = [];
    for (const edit of edits) {
      this.#meter?.step();
      if (edit.kind !== 'set' && edit.kind !== 'set-score') return false;
      const id = content.nextId + elements.length;
      elements.push(elementOf(edit.name, edit.value, edit.kind === 'set' ? id : edit.score, id));
    }
    const byName = sortByName(elements);
    if (byName.some((each, at) => at > 0 && compareNames(byName[at - 1] ?? each, each) === 0))
      return false;
    for (const element of elements) this.#count(element, 1);
    for (const edit of edits) this.edits.push(edit);
    content.nextId += elements.length;
    content.byName = RankedTree.ofSorted(byName);
    content.byScore = RankedTree.ofSorted(elements.sort(compareScores));
    this.#addsOwner = true;
    return true;
  }

  #record(edit: Edit, textBytes: number): void {
    this.#meter?.step(stepsPerEdit + (textBytes >>> 8));
    this.edits.push(edit);
  }

  #takeId(): number {
    this.content.nextId += 1;
    return this.content.nextId - 1;
  }

  #put(previous: Element | undefined, element: Element): void {
    const { content } = this;
    if (previous !== undefined) {
      if (previous.score !== element.score) {
        content.byScore = content.byScore.without(previous, compareScores);
      }
      content.byValue = content.byValue?.without(previous, compareValues);
      this.#count(previous, -1);
    }
    content.byScore = content.byScore.with(element, compareScores);
    content.byName = content.byName?.with(element, compareNames);
    content.byValue = content.byValue?.with(element, compareValues);
    this.#count(element, 1);
    if (content.byName === undefined && this.type !== 'list') this.#indexIfLarge();
  }

  #indexIfLarge(): void {
    const { content } = this;
    if (content.byScore.findArray() !== undefined) return;
    content.byName = RankedTree.ofSorted(this.slice().sort(compareNames));
    if (this.type !== 'holders') return;
    content.byValue = RankedTree.ofSorted(this.slice().sort(compareValues));
  }

  #remove(element: Element): void {
    const { content } = this;
    content.byScore = content.byScore.without(element, compareScores);
    content.byName = content.byName?.without(element, compareNames);
    content.byValue = content.byValue?.without(element, compareValues);
    this.#count(element, -1);
  }

  /** Removes a long range of elements, much faster than one by one. */
  #rebuildWithout(range: readonly Element[]): void {
    const first = range[0];
    const last = range.at(-1);
    assert(first !== undefined && last !== undefined, 'the range has an element');
    this.#keep((each) => compareScores(each, first) < 0 || compareScores(each, last) > 0);
    for (const element of range) this.#count(element, -1);
  }

  #keep(isKept: (element: Element) => boolean): void {
    const { content } = this;
    content.byScore = content.byScore.filter(isKept);
    content.byName = content.byName?.filter(isKept);
    content.byValue = content.byValue?.filter(isKept);
  }

  #count({ name, value, score, id, nameHash }: Element, sign: 1 | -1): void {
    const { content } = this;
    content.foundName = undefined;
    content.found = undefined;
    content.textBytes += sign * (name.length + value.length);
    if (sign < 0) content.discardedBytes += elementOverheadBytes + name.length + value.length;
    const hash = mix(hashBytes(value, nameHash), score, id) ^ ((score % 1) * 2 ** 31);
    content.digest = (content.digest + sign * hash) | 0;
  }

  /**
   * Gives the items near a rank of a list evenly spaced positions, because no number is left
   * between two of them. Longer ranges need wider gaps, so that they are rarely needed.
   */
  #spreadAround(rank: number): void {
    for (let radius = 2; ; radius *= 2) {
      const start = Math.max(0, rank - radius);
      const end = Math.min(this.size, rank + radius);
      const items = this.slice(start, end);
      this.#meter?.step(items.length);
      const low = this.at(start - 1)?.score ?? (items[0]?.score ?? 0) - items.length;
      const high = this.at(end)?.score ?? (items.at(-1)?.score ?? 0) + items.length;
      const gap = (high - low) / (items.length + 1);
      const gapMin = Math.max(1, -low, high) * Number.EPSILON * 16 * radius;
      if (gap < gapMin && items.length < this.size) continue;
      for (const item of items) this.#remove(item);
      for (const [at, { value, id }] of items.entries()) {
        this.#put(undefined, elementOf('', value, low + gap * (at + 1), id));
      }
      return;
    }
  }
}

/** Memory that a collection and each of its elements take in addition to their text. */
const collectionOverheadBytes = 800;
const elementOverheadBytes = 200;

const stepsPerEdit = 2;

/** Whether one pass over all elements is faster than so many lookups. */
function isMany(count: number, size: number): boolean {
  return count > 64 + size / 16;
}

const NO_ELEMENTS = RankedTree.ofSorted([]);

function emptyContent(): Content {
  return {
    byScore: NO_ELEMENTS,
    byName: undefined,
    byValue: undefined,
    nextId: 0,
    textBytes: 0,
    discardedBytes: 0,
    digest: 0,
    foundName: undefined,
    found: undefined,
  };
}

/** See `Draft.removesOwner`. */
export function isSameOwner(value: ByteString, next: ByteString): boolean {
  return value === next || (positive.test(value) && positive.test(next));
}

const positive = /^[1-9]\d*(?:\.\d+)?$/;

function positionBetween(before: Element | undefined, after: Element | undefined): number {
  if (before === undefined) return (after?.score ?? 1) - 1;
  return after === undefined ? before.score + 1 : (before.score + after.score) / 2;
}
