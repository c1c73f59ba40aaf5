import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { bytesOfWork, type CommandWork } from '../commands/connection/work.ts';
import { type ErrorReply, ownError } from '../resp/reply.ts';

const TOO_MANY_WAITING = ownError(
  'count',
  `ERR too many clients of this node are waiting: the maximum is ${limits.waitingCountMax} ` +
    `clients, with commands of ${limits.waitingBytesMax} bytes on one connection and on all ` +
    'others; try again later',
);

const TOO_MANY_KEYS = ownError(
  'count',
  `ERR a client can wait for at most ${limits.waitedKeyCountMax} keys`,
);

/** The memory that the queue of a key takes at the leader. */
const queueBytes = 700;

/** What one wait needs. */
export interface Seat {
  readonly work: CommandWork;
  readonly keyCount: number;
  /** The connection, if it can have many waits because it uses `ASYNC`. */
  readonly holder?: object;
}

/**
 * Limits the number and size of the waits of this node's clients. One connection may have as many
 * bytes as all others together. So it can't use up their room, however large its waits are.
 */
export class WaitRoom {
  /**
   * The ends of waits that no leader has confirmed. They have no deadline, so they pile up while a
   * leader takes waits but commits too slowly.
   */
  endCount = 0;
  #count = 0;
  #bytes = 0;
  readonly #bytesByHolder = new Map<object, number>();

  get count(): number {
    return this.#count;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** Returns the error for a command that would have to wait; undefined if there is room. */
  findRefusal(seat: Seat): ErrorReply | undefined {
    if (seat.keyCount > limits.waitedKeyCountMax) return TOO_MANY_KEYS;
    const isFull = Math.max(this.#count, this.endCount) >= limits.waitingCountMax;
    return isFull || !this.#hasBytesFor(seat) ? TOO_MANY_WAITING : undefined;
  }

  /** Counts a wait that begins or ends. */
  change(seat: Seat, change: 1 | -1): void {
    const { holder } = seat;
    const bytes = change * bytesOf(seat);
    this.#count += change;
    this.#bytes += bytes;
    assert(this.#count > 0 || this.#bytes === 0, 'a node without waits has no bytes for them');
    if (holder === undefined) return;
    const ownBytes = (this.#bytesByHolder.get(holder) ?? 0) + bytes;
    if (ownBytes === 0) this.#bytesByHolder.delete(holder);
    else this.#bytesByHolder.set(holder, ownBytes);
  }

  #hasBytesFor(seat: Seat): boolean {
    const totalBytes = this.#bytes + bytesOf(seat);
    if (totalBytes <= limits.waitingBytesMax) return true;
    const { holder } = seat;
    const ownBytes = holder ? (this.#bytesByHolder.get(holder) ?? 0) + bytesOf(seat) : 0;
    let mostBytes = ownBytes;
    for (const bytes of this.#bytesByHolder.values()) mostBytes = Math.max(mostBytes, bytes);
    return Math.max(ownBytes, totalBytes - mostBytes) <= limits.waitingBytesMax;
  }
}

function bytesOf({ work, keyCount }: Seat): number {
  return bytesOfWork(work) + queueBytes * keyCount;
}
