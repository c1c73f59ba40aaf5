import { limits } from '../../base/limits.ts';
import { timing } from '../../base/timing.ts';

/** The client of a late request. */
export interface LateClient {
  /** Identifies its connection in the cluster. */
  readonly connection: string;
}

export interface Writer extends LateClient {
  /** Whether no holder relies on the write; see `overtakesNoOther`. */
  readonly isHarmless: boolean;
}

/** Something that can be written, and an index that is no lower than that of its last write. */
export interface Stamp {
  readonly id: string;
  readonly index: number;
}

interface Earlier {
  /** The `Stamp.index` from before the late writes. */
  readonly index: number;
  /** The only connection whose late requests see this index; undefined if all do. */
  readonly connection: string | undefined;
}

/**
 * Hides the writes of a late request from the late requests that follow it on its connection, as
 * `PEXPIRE` follows `SETNX`. Harmless writes are hidden from all late requests.
 *
 * Only the leader knows these writes, and it keeps only the latest ones.
 */
export class LateWrites {
  /** By `Stamp.id`. When the recent ones fill up, they replace the old ones. */
  #recent = new Map<string, Earlier>();
  #old = new Map<string, Earlier>();
  #ticksLeft = 0;

  get isEmpty(): boolean {
    return this.#ticksLeft === 0;
  }

  /** Returns the index of the last write that counts against this client's request. */
  indexFor(stamp: Stamp, client: LateClient): number {
    return this.#find(stamp, client)?.index ?? stamp.index;
  }

  /**
   * @param stamp from before the write
   * @param client undefined for an ordinary write, which counts against every late request
   */
  note(stamp: Stamp, client: Writer | undefined): void {
    if (client === undefined) {
      this.#recent.delete(stamp.id);
      this.#old.delete(stamp.id);
      return;
    }
    const earlier = this.#find(stamp, client);
    const connection = client.isHarmless ? earlier?.connection : client.connection;
    if (this.#recent.size >= limits.lateWriteCountMax) {
      this.#old = this.#recent;
      this.#recent = new Map();
    }
    this.#recent.set(stamp.id, { index: earlier?.index ?? stamp.index, connection });
    this.#ticksLeft = limits.lateWriteMs / timing.tickMs;
  }

  clear(): void {
    if (this.isEmpty) return;
    this.#recent.clear();
    this.#old.clear();
    this.#ticksLeft = 0;
  }

  tick(): void {
    if (this.#ticksLeft > 1) this.#ticksLeft -= 1;
    else this.clear();
  }

  #find({ id }: Stamp, { connection }: LateClient): Earlier | undefined {
    const earlier = this.#recent.get(id) ?? this.#old.get(id);
    return (earlier?.connection ?? connection) === connection ? earlier : undefined;
  }
}
