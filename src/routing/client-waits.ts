import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { CommandWork } from '../execution/work.ts';
import type { WaitClock } from '../partition/log-clock.ts';
import type { WaitControl } from '../partition/outcome.ts';
import { error, type Reply } from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Worker } from '../scheduler/work-queue.ts';
import type { Pending } from './pending.ts';
import { bytesOfWork, IDEMPOTENT_WRITE, type Request } from './request.ts';

export interface ClientWaitsOptions {
  readonly clock: WaitClock;
  readonly turn: Turn;
  /** Has the leader run the work. Returns undefined if the work was refused. */
  readonly enqueue: (request: Request) => Pending | undefined;
}

interface Wait {
  readonly request: Request<CommandWork>;
  readonly keys: readonly ByteString[];
  readonly msMax: number;
  /** Undefined if the command was refused. */
  pending: Pending | undefined;
  /** When the time is over. */
  endMs: number | undefined;
  /** Replaces the reply nil. */
  lateReply: Reply | undefined;
  isCancelled: boolean;
}

const TOO_MANY_WAITING = error(
  `ERR too many clients of this node are waiting: the maximum is ${limits.waitingCountMax} ` +
    `clients with commands of ${limits.waitingBytesMax} bytes`,
);

const TOO_MANY_KEYS = error(`ERR a client can wait for at most ${limits.waitedKeyCountMax} keys`);

/** The memory that the queue of a key takes at the leader. */
const queueBytes = 700;

/**
 * The commands of this node's clients that may wait for their keys to change: `KLOCK … WAIT` and
 * `BLPOP`. The leaders of their partitions queue them (`WaitQueue`).
 *
 * A wait ends in one of two ways:
 *
 * - The client gets the leader's reply. If the time is over first, this node only asks the leader
 *   to answer now, so that nil is as reliable as any other reply.
 * - The client disconnects before its reply is written. The leader then removes the request, or
 *   releases the lock that it has acquired. This node asks until a leader has confirmed that.
 */
export class ClientWaits {
  readonly #options: ClientWaitsOptions;
  readonly #waits = new Set<Wait>();
  /** The total size of the waiting commands. */
  #bytes = 0;
  readonly #late: Worker = { isQueued: false, work: () => this.endLate() };

  constructor(options: ClientWaitsOptions) {
    this.#options = options;
  }

  /**
   * @param keys the keys that the command waits for
   * @param msMax how long it may wait
   */
  add(
    request: Request<CommandWork>,
    keys: readonly ByteString[],
    msMax: number,
  ): WaitControl | undefined {
    const bytes = bytesOfWait({ request, keys });
    if (keys.length > limits.waitedKeyCountMax) {
      request.complete(TOO_MANY_KEYS);
      return undefined;
    }
    if (
      this.#waits.size >= limits.waitingCountMax ||
      this.#bytes + bytes > limits.waitingBytesMax
    ) {
      request.complete(TOO_MANY_WAITING);
      return undefined;
    }
    const wait: Wait = {
      request,
      keys,
      msMax,
      pending: undefined,
      endMs: undefined,
      lateReply: undefined,
      isCancelled: false,
    };
    this.#waits.add(wait);
    this.#bytes += bytes;
    wait.pending = this.#options.enqueue({
      ...request,
      complete: (reply) => {
        this.#remove(wait);
        // `KLOCK … GET` returns a map with the holder instead of nil.
        const isLate = ['null', 'null-array', 'map'].includes(reply.kind);
        request.complete(isLate ? (wait.lateReply ?? reply) : reply);
      },
    });
    return { end: (reply) => this.#endNow(wait, reply), cancel: () => this.#cancel(wait) };
  }

  /** Ends the waits whose time is over. If there are many, continues in the next turn. */
  endLate(): void {
    const { clock, turn } = this.#options;
    for (const wait of this.#waits) {
      // Count from the first tick, so that no wait ends early.
      wait.endMs ??= clock.nowMs + wait.msMax;
      const isOverdue = wait.endMs + limits.leaderWaitMs <= clock.nowMs;
      // Most late waits are already ending: their leader has been asked to answer.
      const isEnding = wait.pending?.isParked !== true && !isOverdue;
      if (wait.endMs > clock.nowMs || isEnding) continue;
      if (turn.isOver) return turn.enqueue(this.#late);
      this.#end(wait, isOverdue);
      turn.readClock();
    }
  }

  /** Returns false if the wait has ended or is already ending. */
  #endNow(wait: Wait, reply: Reply | undefined): boolean {
    const { nowMs } = this.#options.clock;
    if (!this.#waits.has(wait) || (wait.endMs !== undefined && wait.endMs <= nowMs)) return false;
    wait.endMs = nowMs;
    wait.lateReply = reply;
    this.#end(wait);
    return true;
  }

  /** @param isOverdue the leader hasn't answered in time, so the client gets an error */
  #end(wait: Wait, isOverdue = false): void {
    const { pending } = wait;
    if (pending?.isParked === true) {
      // If leadership moves first, the next leader queues the request again, and `endLate` repeats
      // this.
      pending.isParked = false;
      this.#tellLeader(wait, []);
    } else if (isOverdue) {
      pending?.timeOut(pending.wasTried);
      // The client knows that it may have got the lock, so it must not lose it later.
      this.#cancel(wait, []);
    }
  }

  /** @param keys the locks to release if the request has already acquired them */
  #cancel(wait: Wait, keys = wait.keys): void {
    if (wait.isCancelled) return;
    wait.isCancelled = true;
    this.#remove(wait);
    wait.pending?.abandon();
    if (wait.pending?.wasTried === true) this.#tellLeader(wait, keys);
  }

  #tellLeader({ request, pending }: Wait, keys: readonly ByteString[]): void {
    const { context, work } = request;
    const { requestId, db } = work;
    this.#options.enqueue({
      context,
      work: { kind: 'end-wait', requestId, db, keys },
      policy: IDEMPOTENT_WRITE,
      // With the same priority, it can't overtake the request.
      isSlow: pending?.isSlow === true,
      complete: () => undefined,
    });
  }

  #remove(wait: Wait): void {
    if (this.#waits.delete(wait)) this.#bytes -= bytesOfWait(wait);
  }
}

function bytesOfWait({ request, keys }: Pick<Wait, 'request' | 'keys'>): number {
  return bytesOfWork(request.work) + queueBytes * keys.length;
}
