import { ByteQueue } from '../base/byte-queue.ts';
import { assert } from '../base/errors.ts';
import {
  bytesOfEntry,
  type Entry,
  entryOverheadBytes,
  type HardState,
  type Index,
  indexOf,
  type LogBase,
  NO_REPLICA,
  noEntries,
  type ReplicaId,
  type Term,
  termOf,
} from './types.ts';

/** An entry whose payload is in the log's `ByteQueue`. */
interface PackedEntry extends Omit<Entry, 'payload'> {
  readonly position: number;
  readonly length: number;
}

/**
 * The log in memory (thesis 3.5): the term and time of a base position, and all entries after it.
 * Terms and log times never decrease along the log.
 */
export class RaftLog {
  #base: LogBase;
  /** `#entries[k]` is the entry at `#base.index + 1 + k`. */
  #entries: (Entry | PackedEntry)[] = [];
  #payloads = new ByteQueue();
  #packedIndex = 0;
  #last: LogBase;
  #byteCount = 0;

  constructor(base: LogBase, entries: readonly Entry[]) {
    assert(
      Number.isSafeInteger(base.index) && base.index >= 0,
      'the base index of a log is a non-negative integer',
    );
    this.#base = base;
    this.#last = base;
    for (const entry of entries) this.append(entry);
  }

  /** Estimated memory use of the entries. */
  get byteCount(): number {
    return this.#byteCount;
  }

  /** The last compacted index. Its term is still known. */
  get baseIndex(): Index {
    return this.#base.index;
  }

  get lastIndex(): Index {
    return this.#last.index;
  }

  get lastTerm(): Term {
    return this.#last.term;
  }

  get lastTimeMs(): number {
    return this.#last.timeMs;
  }

  /** Returns the term of the entry at `index`, or undefined if it is compacted or doesn't exist. */
  findTerm(index: Index): Term | undefined {
    if (index === this.#base.index) return this.#base.term;
    return this.#entries[index - this.#base.index - 1]?.term;
  }

  /** Returns the position before `index`, or undefined if it is compacted or doesn't exist. */
  findPrevious(index: Index): LogBase | undefined {
    if (index === this.#base.index + 1) return this.#base;
    return this.#entries[index - this.#base.index - 2];
  }

  append(entry: Entry): void {
    assert(entry.index === this.#last.index + 1, 'entries are appended without gaps');
    assert(entry.term >= this.#last.term, 'terms never decrease along the log');
    assert(entry.timeMs >= this.#last.timeMs, 'log time never decreases along the log');
    this.#entries.push(entry);
    this.#byteCount += bytesOfEntry(entry);
    this.#last = entry;
  }

  /**
   * Copies the payloads of the committed entries up to `index` into the log's own memory. A payload
   * arrives as a view of a larger buffer, such as Node's pool of 64 KiB, and would keep all of it
   * alive until the log is compacted.
   */
  pack(index: Index): void {
    const first = this.#base.index + 1;
    for (let at = Math.max(this.#packedIndex + 1, first); at <= index; at += 1) {
      const entry = this.#entries[at - first];
      assert(entry !== undefined && 'payload' in entry, 'an entry is packed once');
      const { term, timeMs, kind, payload } = entry;
      const position = this.#payloads.append(payload);
      const packed = { index: entry.index, term, timeMs, kind, position, length: payload.length };
      this.#entries[at - first] = packed;
      if (this.#last === entry) this.#last = packed;
      this.#packedIndex = at;
    }
  }

  /** Removes the entry at `index` and all after it. */
  truncateFrom(index: Index): void {
    assert(index > this.#base.index, 'compacted entries cannot be truncated');
    assert(index <= this.#last.index, 'a truncation removes at least one entry');
    this.#subtractBytes(this.#entries.splice(index - this.#base.index - 1));
    this.#last = this.#entries[this.#entries.length - 1] ?? this.#base;
  }

  /** Returns the entries from `first` to `last`, inclusive. */
  slice(first: Index, last: Index): readonly Entry[] {
    if (first > last) return noEntries;
    assert(first > this.#base.index && last <= this.#last.index, 'the log contains the slice');
    return this.#read(first - this.#base.index - 1, last - this.#base.index);
  }

  /**
   * Returns as many entries from `first` on as fit into `bytesMax`, but always at least one if
   * there are any. Otherwise an entry larger than the limit would never reach the followers.
   */
  sliceBytes(first: Index, bytesMax: number): readonly Entry[] {
    let bytes = 0;
    let end = first - this.#base.index - 1;
    assert(end >= 0, 'the log contains the first entry of the slice');
    const start = end;
    for (; end < this.#entries.length; end += 1) {
      const entry = this.#entries[end];
      if (entry !== undefined) bytes += payloadBytesOf(entry);
      if (bytes > bytesMax && end > start) break;
    }
    return start === end ? noEntries : this.#read(start, end);
  }

  /** Drops the entries up to `index`, but keeps the term and time of the last one. */
  compact(index: Index): void {
    if (index <= this.#base.index) return;
    const entry = this.#entries[index - this.#base.index - 1];
    assert(entry !== undefined, 'the log contains the last entry to compact');
    this.#subtractBytes(this.#entries.slice(0, index - this.#base.index));
    this.#entries = this.#entries.slice(index - this.#base.index);
    if ('position' in entry) this.#payloads.dropBefore(entry.position + entry.length);
    else this.#payloads = new ByteQueue();
    this.#base = { index, term: entry.term, timeMs: entry.timeMs };
    if (this.#entries.length === 0) this.#last = this.#base;
  }

  /** Drops all entries and restarts the log after an installed snapshot. */
  restart(base: LogBase): void {
    assert(
      base.index > this.#base.index,
      'an installed snapshot is newer than the base of the log',
    );
    this.#base = { index: base.index, term: base.term, timeMs: base.timeMs };
    this.#entries = [];
    this.#payloads = new ByteQueue();
    this.#packedIndex = 0;
    this.#byteCount = 0;
    this.#last = this.#base;
  }

  /**
   * Returns the last position at or before `index` whose term is at most `term`. Terms never
   * decrease, so a log with `term` at `index` can't match this log after that position. If that
   * part of the log is compacted, returns `index` itself.
   */
  findConflictByTerm(index: Index, term: Term): { index: Index; term: Term } {
    if (index <= this.#base.index) return { index, term: this.findTerm(index) ?? termOf(0) };
    let low: number = this.#base.index;
    let high: number = Math.min(index, this.#last.index);
    while (low < high) {
      const middle = Math.ceil((low + high) / 2);
      const found = this.#entries[middle - this.#base.index - 1];
      assert(found !== undefined, 'a binary search stays within the log');
      if (found.term <= term) low = middle;
      else high = middle - 1;
    }
    return { index: indexOf(low), term: this.findTerm(indexOf(low)) ?? termOf(0) };
  }

  /**
   * Returns whether a log that ends at (lastIndex, lastTerm) is at least as up-to-date as this one:
   * the later last term wins, and for equal terms the longer log (thesis 3.6.1).
   */
  isUpToDate(lastIndex: Index, lastTerm: Term): boolean {
    if (lastTerm !== this.#last.term) return lastTerm > this.#last.term;
    return lastIndex >= this.#last.index;
  }

  #read(start: number, end: number): readonly Entry[] {
    return this.#entries.slice(start, end).map((entry) => {
      if ('payload' in entry) return entry;
      const { index, term, timeMs, kind, position, length } = entry;
      return { index, term, timeMs, kind, payload: this.#payloads.read(position, length) };
    });
  }

  #subtractBytes(removed: readonly (Entry | PackedEntry)[]): void {
    for (const entry of removed) this.#byteCount -= payloadBytesOf(entry) + entryOverheadBytes;
  }
}

function payloadBytesOf(entry: Entry | PackedEntry): number {
  return 'payload' in entry ? entry.payload.length : entry.length;
}

/** The entries from one output, while they are being written to disk. */
interface PendingWrite {
  readonly lastIndex: Index;
  readonly lastTerm: Term;
  /** The last index at which the log in memory still matches this write. */
  validThrough: Index;
}

/**
 * Tracks how much of the log in memory is on this replica's disk. Memory runs ahead of the disk,
 * because a leader replicates entries while it writes them (thesis 10.2.1).
 *
 * An acknowledgement identifies a write by its last entry. That alone isn't enough: a new leader
 * can truncate a written entry, and the same entry can be written again later. The first
 * acknowledgement must not vouch for the second write. So writes are remembered in order, and a
 * truncation limits the entries that each of them can confirm.
 */
export class Durability {
  #durableIndex: Index;
  #writtenIndex: Index;
  #firstUnwritten: Index;
  readonly #pending: PendingWrite[] = [];

  /** @param lastIndex the end of the recovered log, which is synced and verified */
  constructor(lastIndex: Index) {
    this.#durableIndex = lastIndex;
    this.#writtenIndex = lastIndex;
    this.#firstUnwritten = indexOf(lastIndex + 1);
  }

  /** The index up to which the log in memory is on disk. */
  get durableIndex(): Index {
    return this.#durableIndex;
  }

  /**
   * The index up to which the log in memory survives a crash of the process: it is on disk or in
   * the page cache. Never use it to commit.
   */
  get writtenIndex(): Index {
    return this.#writtenIndex > this.#durableIndex ? this.#writtenIndex : this.#durableIndex;
  }

  /** The first index that has not been handed out for writing. */
  get firstUnwritten(): Index {
    return this.#firstUnwritten;
  }

  /** Records that the entries up to (lastIndex, lastTerm) were handed out for writing. */
  startWrite(lastIndex: Index, lastTerm: Term): void {
    assert(lastIndex >= this.#firstUnwritten, 'a write contains at least one new entry');
    this.#firstUnwritten = indexOf(lastIndex + 1);
    this.#pending.push({ lastIndex, lastTerm, validThrough: lastIndex });
  }

  /** Records that the log in memory was truncated from `index` on. */
  truncateFrom(index: Index): void {
    const kept = indexOf(index - 1);
    if (this.#durableIndex > kept) this.#durableIndex = kept;
    if (this.#writtenIndex > kept) this.#writtenIndex = kept;
    if (this.#firstUnwritten > index) this.#firstUnwritten = index;
    for (const write of this.#pending) {
      if (write.validThrough > kept) write.validThrough = kept;
    }
  }

  /**
   * Records that a snapshot up to `index` replaced the log. Ignores later acknowledgements of
   * earlier writes.
   */
  restart(index: Index): void {
    this.#durableIndex = index;
    this.#writtenIndex = index;
    this.#firstUnwritten = indexOf(index + 1);
    this.#pending.length = 0;
  }

  /** Records that every write up to the one that ends with (index, term) is in the page cache. */
  noteWritten(index: Index, term: Term): void {
    const position = this.#findWrite(index, term);
    for (const { validThrough } of this.#pending.slice(0, position + 1)) {
      if (validThrough > this.#writtenIndex) this.#writtenIndex = validThrough;
    }
  }

  /**
   * Records that every write up to the one that ends with (index, term) is on disk.
   *
   * @returns whether more of the log in memory is durable than before
   */
  acknowledge(index: Index, term: Term): boolean {
    const position = this.#findWrite(index, term);
    if (position === -1) return false;
    let durable = this.#durableIndex;
    for (let count = 0; count <= position; count += 1) {
      const write = this.#pending.shift();
      if (write !== undefined && write.validThrough > durable) durable = write.validThrough;
    }
    assert(durable < this.#firstUnwritten, 'only entries that were handed out can be on disk');
    if (durable === this.#durableIndex) return false;
    this.#durableIndex = durable;
    return true;
  }

  #findWrite(index: Index, term: Term): number {
    return this.#pending.findIndex((write) => write.lastIndex === index && write.lastTerm === term);
  }
}

/**
 * The current term and vote, and whether they are on disk (thesis 3.8: "updated on stable storage
 * before responding to RPCs"). They only move forward: to a higher term without a vote, or from no
 * vote to a vote within a term. No value ever recurs, so an acknowledgement can't be mistaken for
 * that of another write.
 */
export class HardStateRecord {
  #current: HardState;
  #isDurable = true;
  #isTaken = true;

  /** @param recovered the hard state on disk at startup */
  constructor(recovered: HardState) {
    assert(recovered.term >= 0, 'terms are not negative');
    this.#current = { term: recovered.term, votedFor: recovered.votedFor };
  }

  get term(): Term {
    return this.#current.term;
  }

  get votedFor(): ReplicaId {
    return this.#current.votedFor;
  }

  /** Whether the current term and vote are on disk. Messages may be sent only then. */
  get isDurable(): boolean {
    return this.#isDurable;
  }

  get hasUnwritten(): boolean {
    return !this.#isTaken;
  }

  enterTerm(term: Term): void {
    assert(term > this.#current.term, 'a replica only moves to a higher term');
    this.#change({ term, votedFor: NO_REPLICA });
  }

  voteFor(candidate: ReplicaId): void {
    assert(candidate !== NO_REPLICA, 'a vote names a candidate');
    if (this.#current.votedFor === candidate) return;
    assert(this.#current.votedFor === NO_REPLICA, 'a replica votes at most once per term');
    this.#change({ term: this.#current.term, votedFor: candidate });
  }

  /** Returns the hard state to write, or undefined if it has not changed since the last call. */
  take(): HardState | undefined {
    if (this.#isTaken) return undefined;
    this.#isTaken = true;
    return this.#current;
  }

  /** Records that `saved` is on disk. Returns whether that made the current value durable. */
  acknowledge(saved: HardState): boolean {
    assert(saved.term <= this.#current.term, 'the disk never has a later term than memory');
    if (this.#isDurable || !this.#isTaken) return false;
    if (saved.term !== this.#current.term || saved.votedFor !== this.#current.votedFor) {
      return false;
    }
    this.#isDurable = true;
    return true;
  }

  #change(next: HardState): void {
    this.#current = next;
    this.#isDurable = false;
    this.#isTaken = false;
  }
}
