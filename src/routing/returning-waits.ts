import { limits } from '../base/limits.ts';
import { SortedList } from '../base/sorted-list.ts';
import type { Request } from '../execution/request.ts';
import { compareTickets, keysOfWait, type WaitingRequest } from '../execution/wait-queue.ts';

/** The waits for one lock or list, the oldest first. */
interface Line {
  readonly name: string;
  readonly requests: SortedList<WaitingRequest>;
}

/**
 * The waits of one partition that have a ticket, and have to reach a leader's queue again: after a
 * failover, or after their connection was silent.
 *
 * Tens of thousands can return at once, and would delay extensions until their leases expire. So
 * only a few are in flight at a time, and the others cost nothing until it is their turn. The locks
 * take turns, and each begins with its oldest wait, which is the one that a newcomer could pass.
 */
export class ReturningWaits {
  /** By the name of their lock, in the order in which they get their next turn. */
  readonly #lines = new Map<string, Line>();
  readonly #held = new Map<Request, Line>();
  /** The waits that have had their turn. Some may be back in the queue by now. */
  readonly #started = new Set<Request>();

  /** Whether it has nothing to start, and no wait to forget. */
  get isIdle(): boolean {
    return this.#held.size + this.#started.size === 0;
  }

  /** Whether the wait has to stay in its chain until it is its turn. */
  holds(request: Request): boolean {
    return this.#held.size > 0 && this.#held.has(request);
  }

  add(request: WaitingRequest): void {
    const name = `${request.work.db} ${keysOfWait(request)[0]}`;
    const line = this.#lines.get(name) ?? { name, requests: new SortedList(compareWaits) };
    line.requests.add(request);
    this.#lines.set(name, line);
    this.#held.set(request, line);
    this.#started.delete(request);
  }

  /** Forgets a wait that has ended, or whose turn has come. */
  delete(request: WaitingRequest): void {
    const line = this.#held.get(request);
    if (line === undefined) return;
    this.#held.delete(request);
    line.requests.delete(request);
    if (line.requests.size === 0) this.#lines.delete(line.name);
  }

  /**
   * Starts as many waits as may be in flight.
   *
   * @param mayStart returns false once a wait has found no leader
   * @returns whether further ones could start right away
   */
  start(mayStart: () => boolean): boolean {
    for (const request of this.#started) {
      // The wait that found no leader is the oldest of its lock.
      if (request.chain?.obstacle === 'leader' && mayStart()) request.chain.advance();
      if (!isInFlight(request)) this.#started.delete(request);
    }
    let left = limits.returningWaitCountMax - this.#started.size;
    for (const line of this.#lines.values()) {
      const request = line.requests.first;
      if (left <= 0 || request === undefined || !mayStart()) break;
      left -= 1;
      this.delete(request);
      // The line moves to the end, where this loop meets it again.
      if (this.#lines.delete(line.name)) this.#lines.set(line.name, line);
      request.chain?.restart(request);
      if (isInFlight(request)) this.#started.add(request);
    }
    return this.#held.size > 0 && this.#started.size < limits.returningWaitCountMax && mayStart();
  }
}

/** A wait that its own client delays must not hold up the others. */
function isInFlight({ state, chain }: Request): boolean {
  return state === 'sent' || (state === 'queued' && chain?.obstacle !== 'client');
}

function compareWaits(one: WaitingRequest, other: WaitingRequest): number {
  return compareTickets(one.ticket, other.ticket) || one.position - other.position;
}
