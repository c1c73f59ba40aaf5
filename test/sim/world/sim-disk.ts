import path from 'node:path';
import type { Disk } from '../../../src/store/platform.ts';
import type { Prng } from '../../harness/prng.ts';
import type { DiskProfile } from '../profile.ts';
import { ProcessDisk, systemError } from './process-disk.ts';

/** A write that may not be on the disk yet. */
export interface Unsynced {
  readonly position: number;
  /** The length of the whole write. `before` omits unchanged bytes. */
  readonly length: number;
  readonly before: Buffer;
  readonly sizeBefore: number;
  /**
   * Whether a sync of this write has failed. The kernel then marks its pages as clean, and no later
   * sync writes them (fsyncgate).
   */
  dropped: boolean;
}

/** The content of a file, which may have several names or none. */
export interface Content {
  bytes: Buffer;
  size: number;
  unsynced: Unsynced[];
}

interface NameChange {
  readonly folder: string;
  readonly undo: () => void;
}

/** The process that uses the disk. */
export interface DiskUser {
  /** Whether the process is running. After it has ended, its operations have no effect. */
  readonly alive: boolean;
  /** Runs `then` on the process's event loop after a delay, if the process is still running. */
  later(delayMicros: number, then: () => void): void;
  /** Called before an event that can resolve promises. */
  mayResume(): void;
}

const sectorBytes = 512;
const freeBytes = 4 * 1024 * 1024 * 1024;

/**
 * The files of one machine, in memory. They outlive its processes. If a process is killed, all data
 * that it has written remains. A power loss drops random unsynced writes or sectors of them, and
 * undoes the latest unsynced changes to file names.
 */
export class SimDisk {
  readonly #prng: Prng;
  readonly #names = new Map<string, Content>();
  readonly #folders = new Set<string>(['/']);
  #nameChanges: NameChange[] = [];
  profile: DiskProfile;
  /** Additional latency of every operation. */
  slowMicros = 0;
  /** Added to every operation. */
  delayMicros = 0;
  /** Whether the disk hangs, so that no operation completes. */
  stuck = false;
  failing: 'EIO' | 'ENOSPC' | undefined;
  #held: (() => void)[] = [];
  tornCount = 0;
  errorCount = 0;

  constructor(prng: Prng, profile: DiskProfile) {
    this.#prng = prng;
    this.profile = profile;
  }

  /** Attaches a new process to the disk. */
  attach(user: DiskUser): Disk {
    return new ProcessDisk(this, user);
  }

  unstick(): void {
    this.stuck = false;
    const held = this.#held;
    this.#held = [];
    for (const release of held) release();
  }

  /** Simulates a power loss, which destroys random unsynced data. */
  losePower(): void {
    for (const content of new Set(this.#names.values())) this.#lose(content);
    const lost = this.#prng.below(this.#nameChanges.length + 1);
    for (const change of this.#nameChanges.reverse().slice(0, lost)) change.undo();
    this.#nameChanges = [];
    this.#held = [];
  }

  /** Deletes all files, as if the disk had been replaced. */
  erase(): void {
    this.#names.clear();
    this.#folders.clear();
    this.#folders.add('/');
    this.#nameChanges = [];
    this.#held = [];
  }

  /** Flips one bit of a file without reporting an error. */
  flipBit(file: string, offset: number, bit: number): void {
    const { bytes } = this.content(file);
    bytes[offset] = (bytes[offset] ?? 0) ^ (1 << bit);
  }

  sizeOf(file: string): number {
    return this.content(file).size;
  }

  filesIn(folder: string): readonly string[] {
    return [...this.#names.keys()].filter((name) => path.dirname(name) === folder).sort();
  }

  /** Completes an operation now, or when the disk no longer hangs. */
  whenFree(answer: () => void): void {
    if (this.stuck) this.#held.push(answer);
    else answer();
  }

  latencyMicros(): number {
    const { syncMicrosMax } = this.profile;
    const randomMicros = this.#prng.below(syncMicrosMax) + this.#prng.below(this.slowMicros + 1);
    return 20 + this.delayMicros + randomMicros;
  }

  hasName(name: string): boolean {
    return this.#names.has(name) || this.#folders.has(name);
  }

  isFolder(name: string): boolean {
    return this.#folders.has(name);
  }

  content(name: string): Content {
    const found = this.#names.get(name);
    if (found === undefined) throw systemError('ENOENT', name);
    return found;
  }

  create(name: string): Content {
    const content: Content = { bytes: Buffer.alloc(0), size: 0, unsynced: [] };
    this.#rename(name, content);
    return content;
  }

  mkdir(name: string): void {
    if (!this.#folders.has(path.dirname(name))) throw systemError('ENOENT', name);
    if (this.hasName(name)) throw systemError('EEXIST', name);
    this.#folders.add(name);
  }

  list(folder: string): string[] {
    if (!this.#folders.has(folder)) throw systemError('ENOENT', folder);
    const names = [...this.#names.keys(), ...this.#folders];
    return names
      .filter((name) => name !== '/' && path.dirname(name) === folder)
      .map((name) => path.basename(name));
  }

  move(from: string, to: string): void {
    if (this.#folders.has(from)) return this.#moveFolder(from, to);
    const content = this.content(from);
    const replaced = this.#names.get(to);
    this.#names.delete(from);
    this.#names.set(to, content);
    this.#changed(to, () => {
      if (this.#names.get(to) !== content) return;
      this.#names.set(from, content);
      if (replaced === undefined) this.#names.delete(to);
      else this.#names.set(to, replaced);
    });
  }

  unlink(name: string): void {
    const content = this.content(name);
    this.#names.delete(name);
    this.#changed(name, () => {
      if (!this.#names.has(name)) this.#names.set(name, content);
    });
  }

  write(content: Content, bytes: Buffer, position: number): void {
    const end = position + bytes.length;
    if (end > content.bytes.length) {
      const grown = Buffer.alloc(Math.max(end, 2 * content.bytes.length));
      content.bytes.copy(grown, 0, 0, content.size);
      content.bytes = grown;
    }
    const count = changedBytes(content.bytes, bytes, position);
    const before = Buffer.from(content.bytes.subarray(position, position + count));
    const { length } = bytes;
    const sizeBefore = content.size;
    content.unsynced.push({ position, length, before, sizeBefore, dropped: false });
    bytes.copy(content.bytes, position, 0, count);
    content.size = Math.max(content.size, end);
  }

  /** Makes the writes in `covered` durable, or marks them as dropped if the sync has failed. */
  sync(content: Content, covered: readonly Unsynced[], failed: boolean): void {
    if (failed) {
      for (const write of covered) write.dropped = true;
      return;
    }
    const done = new Set(covered.filter(({ dropped }) => !dropped));
    content.unsynced = content.unsynced.filter((write) => {
      if (done.has(write)) return false;
      if (!write.dropped) return true;
      // These bytes were overwritten by data that is durable now.
      return !covered.some((other) => !other.dropped && overlaps(other, write));
    });
  }

  syncFolder(folder: string): void {
    this.#nameChanges = this.#nameChanges.filter((change) => change.folder !== folder);
  }

  /** Throws the injected disk error, if any. ENOSPC applies only if the file grows. */
  checkWrite(content: Content, end: number): void {
    if (this.failing === 'EIO' || (this.failing === 'ENOSPC' && end > content.size)) this.#fail();
  }

  checkSync(): void {
    if (this.failing === 'EIO') this.#fail();
  }

  checkCreate(): void {
    if (this.failing !== undefined) this.#fail();
  }

  /** Returns how many bytes a call writes. As on a real system, it may be fewer than requested. */
  takenBytes(count: number): number {
    return count > 1 && this.#prng.oneIn(40) ? this.#prng.between(1, count) : count;
  }

  /** Randomly chooses whether an operation takes effect when it starts or when it completes. */
  actsEarly(): boolean {
    return this.#prng.oneIn(2);
  }

  get freeBytes(): number {
    return this.failing === 'ENOSPC' ? 0 : freeBytes;
  }

  #fail(): never {
    this.errorCount += 1;
    throw systemError(this.failing ?? 'EIO', 'injected failure');
  }

  #rename(name: string, content: Content): void {
    this.#names.set(name, content);
    this.#changed(name, () => {
      if (this.#names.get(name) === content) this.#names.delete(name);
    });
  }

  #moveFolder(from: string, to: string): void {
    for (const [name, content] of [...this.#names]) {
      if (!name.startsWith(`${from}/`)) continue;
      this.#names.delete(name);
      this.#names.set(to + name.slice(from.length), content);
    }
    for (const name of [...this.#folders]) {
      if (name !== from && !name.startsWith(`${from}/`)) continue;
      this.#folders.delete(name);
      this.#folders.add(to + name.slice(from.length));
    }
  }

  #changed(name: string, undo: () => void): void {
    this.#nameChanges.push({ folder: path.dirname(name), undo });
  }

  #lose(content: Content): void {
    for (const write of content.unsynced.reverse()) {
      const fate = write.dropped ? 0 : this.#prng.below(3);
      if (fate === 2) continue;
      this.tornCount += 1;
      for (let at = 0; at < write.before.length; at += sectorBytes) {
        if (fate === 1 && this.#prng.oneIn(2)) continue;
        write.before.copy(content.bytes, write.position + at, at, at + sectorBytes);
      }
      if (fate === 0) content.size = write.sizeBefore;
    }
    content.unsynced = [];
  }
}

/**
 * Returns the length of a write without unchanged bytes at its end. This saves memory, because the
 * long slots of the identity file are mostly zeros.
 */
function changedBytes(known: Buffer, bytes: Buffer, position: number): number {
  let count = bytes.length;
  while (count > sectorBytes) {
    const half = count >> 1;
    if (bytes.compare(known, position + half, position + count, half, count) !== 0) break;
    count = half;
  }
  return count;
}

function overlaps(left: Unsynced, right: Unsynced): boolean {
  return (
    left.position < right.position + right.length && right.position < left.position + left.length
  );
}
