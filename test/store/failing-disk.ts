import { nodeTimers } from '../../src/store/platform.ts';
import type { StoreOptions } from '../../src/store/types.ts';
import type { Prng } from '../harness/prng.ts';
import { systemError } from '../sim/world/process-disk.ts';
import { type Content, type DiskUser, SimDisk, type Unsynced } from '../sim/world/sim-disk.ts';
import { SimState } from '../sim/world/sim-state.ts';

/** The options that put a store on the disk. */
export type Platform = Required<Pick<StoreOptions, 'folder' | 'disk' | 'openState' | 'timers'>>;

/**
 * The simulator's disk and database on the real event loop, on which a test can make any call fail.
 * Asynchronous calls complete some turns later and in any order, as in the thread pool.
 */
export class FailingDisk extends SimDisk {
  readonly state: SimState;
  /** Counts the calls of the current process that modify a file or the database. */
  calls = 0;
  syncCount = 0;
  /** The number of the call that fails, counted from 1. */
  failCall = 0;
  /** Whether all later calls fail as well. */
  failsPermanently = false;
  failCode = 'EIO';
  /** Makes the syncs of files, or of the database, succeed without effect: a negative control. */
  ignoredSyncs: 'files' | 'database' | undefined;
  readonly #prng: Prng;
  #user: DiskUser | undefined;
  #hasPower = true;

  constructor(prng: Prng) {
    super(prng, { onLoop: false, syncMicrosMax: turnsMax });
    this.#prng = prng;
    this.state = new SimState(prng, this);
    const change = this.state.change.bind(this.state);
    this.state.change = (changes, synced) => {
      change(changes, synced && this.ignoredSyncs !== 'database');
      // The database can also fail after it has made the change.
      this.#count();
    };
  }

  /** Ends the previous process, and starts one whose calls succeed. */
  start({ canWriteThrough = true } = {}): Platform {
    const isAlive = (): boolean => this.#user === user;
    const user: DiskUser = {
      get alive() {
        return isAlive();
      },
      later: (micros, then) => afterTurns(micros % turnsMax, () => isAlive() && then()),
      mayResume: () => undefined,
    };
    this.#user = user;
    this.#hasPower = true;
    this.calls = 0;
    this.failCall = 0;
    this.failsPermanently = false;
    const disk = this.attach(user);
    if (!canWriteThrough) disk.openWriteThroughSync = () => undefined;
    return {
      folder: '/data',
      disk,
      timers: { ...nodeTimers, after: (ms, act) => nodeTimers.after(ms, () => isAlive() && act()) },
      openState: async (folder) => {
        if (!this.hasName(folder)) {
          this.mkdir(folder);
          this.state.forget();
        }
        return this.state.attach(user);
      },
    };
  }

  /** Simulates a power loss. All later calls of the current process fail. */
  crash(): void {
    this.losePower();
    this.state.losePower();
    this.#hasPower = false;
  }

  override write(content: Content, bytes: Buffer, position: number): void {
    try {
      this.#count();
    } catch (error) {
      // A failed write may still have written part of its data.
      const part = bytes.subarray(0, this.#prng.below(bytes.length + 1));
      if (this.#hasPower) super.write(content, part, position);
      throw error;
    }
    super.write(content, bytes, position);
  }

  override sync(content: Content, covered: readonly Unsynced[], failed: boolean): void {
    if (!failed) this.syncCount += 1;
    if (this.ignoredSyncs !== 'files') super.sync(content, covered, failed);
  }

  override checkSync(): void {
    this.#count();
  }

  override checkCreate(): void {
    this.#count();
  }

  override mkdir(name: string): void {
    this.#count();
    super.mkdir(name);
  }

  override move(from: string, to: string): void {
    this.#count();
    super.move(from, to);
  }

  override unlink(name: string): void {
    this.#count();
    super.unlink(name);
  }

  /** @throws Error if this call is to fail */
  #count(): void {
    if (!this.#hasPower) throw systemError('EIO', 'the power is gone');
    this.calls += 1;
    const { calls, failCall } = this;
    if (this.failsPermanently ? calls >= failCall : calls === failCall) {
      throw systemError(this.failCode, 'injected failure');
    }
  }
}

const turnsMax = 3;

function afterTurns(count: number, act: () => void): void {
  setImmediate(count === 0 ? act : () => afterTurns(count - 1, act));
}
