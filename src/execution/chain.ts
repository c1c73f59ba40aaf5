import { assert } from '../base/errors.ts';
import type { Loss } from '../partition/waiter.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Worker } from '../scheduler/work-queue.ts';
import type { Request, RequestState } from './request.ts';

/** What the next request of a chain waits for. */
export type Obstacle =
  /** Its turn in one of the scheduler's queues. */
  | 'turn'
  /** An earlier request of its connection, or a client that doesn't read its replies. */
  | 'client'
  /** On the leader: the run or the answer of a request that must come first. */
  | 'order'
  /** Room for a large request or reply. */
  | 'room'
  /** Its turn among the waits that return to a queue. Such a chain is in no backlog. */
  | 'return'
  /** A leader that can run it. Only this time counts towards its deadline. */
  | 'leader';

/** Whether a request runs on this node now, has just been sent or answered, or has to wait. */
export type Admission = 'runs' | 'left' | Obstacle;

/**
 * The unanswered requests of one connection for one partition. They start in this order, on the
 * node of the client and on the leader, also when they have to run again. Nothing else keeps
 * requests in order: those of different chains pass each other.
 *
 * A chain that can't finish within the turn takes its place in the scheduler like a connection. So
 * the clients of all nodes get the same time on a leader.
 */
export abstract class Chain implements Worker {
  isQueued = false;
  longRunCount = 0;
  readonly chainSet: ChainSet;
  /**
   * The committed index at which a request of this chain last ran while its client was still
   * waiting. No node has delayed a later request before that.
   */
  awaitedIndex = 0;
  #first: Request | undefined = undefined;
  #last: Request | undefined = undefined;
  #next: Request | undefined = undefined;
  #obstacle: Obstacle | undefined = undefined;

  constructor(chainSet: ChainSet) {
    this.chainSet = chainSet;
  }

  get first(): Request | undefined {
    return this.#first;
  }

  get last(): Request | undefined {
    return this.#last;
  }

  /** The first request that is queued. */
  get next(): Request | undefined {
    return this.#next;
  }

  /** Undefined if no request is queued. */
  get obstacle(): Obstacle | undefined {
    return this.#obstacle;
  }

  /** Whether this node knows that the client's connection has closed. */
  get isClosed(): boolean {
    return false;
  }

  /** Appends a new request. The caller then calls `advance` or `wake`. */
  add(request: Request): void {
    assert(request.state === 'new', 'a request joins a chain once');
    request.chain = this;
    request.position = this.chainSet.nextPosition();
    request.arrivalMicros = this.chainSet.turn.nowMicros;
    request.previous = this.#last;
    if (this.#last === undefined) this.#first = request;
    else this.#last.next = request;
    this.#last = request;
    request.queue();
  }

  /** Starts requests now if no other worker has to go first, and otherwise when its turn comes. */
  offer(): void {
    this.chainSet.turn.offer(this);
    if (this.isQueued && this.#next !== undefined) this.setObstacle('turn');
  }

  work(): void {
    this.advance();
  }

  /**
   * Starts requests until one has to wait.
   *
   * @param admitted a request that the scheduler has already allowed to start
   */
  advance(admitted?: Request): void {
    const { turn } = this.chainSet;
    let left = turn.quota;
    let mayRunSlow = turn.isRunningSlow;
    for (let request = this.#next; request !== undefined; request = this.#next) {
      const admission = this.admit(request);
      if (admission === 'left') continue;
      if (admission !== 'runs') return this.#waitFor(admission);
      if (request.isSlow && !mayRunSlow) {
        if (!turn.enqueueSlow(this, hostOf(request))) this.refuse(request);
        else return this.#waitFor('turn');
      } else if (request.isSlow || request === admitted || (left > 0 && !turn.isOver)) {
        this.run(request);
        left = mayRunSlow ? 0 : left - 1;
        mayRunSlow = false;
      } else return this.#waitFor('turn');
    }
  }

  /** Starts a request that has been queued for long on purpose, so its age holds no expiry back. */
  restart(request: Request): void {
    request.arrivalMicros = this.chainSet.turn.nowMicros;
    this.advance();
  }

  /** Checks again, later in this turn, whether the next request may start. */
  wake(): void {
    if (this.#next !== undefined) this.#waitFor('turn');
  }

  /** Called by a request after each change of its state. */
  noteChange(request: Request, from: RequestState, _addedReplyBytes: number): void {
    if (request.state === 'queued') {
      if (this.#next !== undefined && this.#next.position < request.position) return;
      this.#next = request;
      if (from !== 'new') this.setObstacle('leader');
      return;
    }
    if (request === this.#next) {
      let { next } = request;
      while (next !== undefined && next.state !== 'queued') next = next.next;
      this.#next = next;
      if (next === undefined) this.setObstacle(undefined);
    }
    if (request.state === 'answered' && from !== 'new') this.#remove(request);
  }

  /** See `awaitedIndex`. */
  noteAwaited(index: number): void {
    if (index > this.awaitedIndex) this.awaitedIndex = index;
  }

  /** Called once the connection has written the reply to a request. */
  noteWritten(_request: Request): void {}

  /** Called if a request ran on this node, but its outcome is lost. */
  abstract lose(request: Request, loss: Loss, reason: string): void;

  protected abstract admit(request: Request): Admission;

  /** Runs a request. It stays queued if it turns out to be slow, or to need room. */
  protected abstract run(request: Request): void;

  /** Answers a slow request for which the scheduler has no room. */
  protected abstract refuse(request: Request): void;

  protected setObstacle(obstacle: Obstacle | undefined): void {
    if (obstacle === this.#obstacle) return;
    this.#obstacle = obstacle;
    if (obstacle === undefined || obstacle === 'return') this.chainSet.backlog.delete(this);
    else this.chainSet.backlog.add(this);
  }

  #waitFor(obstacle: Obstacle): void {
    this.setObstacle(obstacle);
    if (obstacle === 'turn') this.chainSet.turn.enqueue(this);
  }

  #remove(request: Request): void {
    const { previous, next } = request;
    if (previous === undefined) this.#first = next;
    else previous.next = next;
    if (next === undefined) this.#last = previous;
    else next.previous = previous;
    request.previous = undefined;
    request.next = undefined;
  }
}

/** The chains of one node's connections for one partition. */
export class ChainSet {
  readonly turn: Turn;
  readonly nodeId: number;
  /** The chains with queued requests. */
  readonly backlog = new Set<Chain>();
  #lastPosition = 0;

  constructor(turn: Turn, nodeId: number) {
    this.turn = turn;
    this.nodeId = nodeId;
  }

  /** When the oldest request arrived whose delay isn't caused by its own client. */
  get oldestQueuedMicros(): number {
    let micros = Number.POSITIVE_INFINITY;
    for (const { next, obstacle } of this.backlog) {
      if (next !== undefined && obstacle !== 'client')
        micros = Math.min(micros, next.arrivalMicros);
    }
    return micros;
  }

  nextPosition(): number {
    this.#lastPosition += 1;
    return this.#lastPosition;
  }

  /** Tries the chains again that nothing else wakes, the oldest first. */
  retry(): void {
    if (this.backlog.size === 0) return;
    const chains = [...this.backlog].filter(
      ({ obstacle }) => obstacle !== 'turn' && obstacle !== 'client',
    );
    chains.sort((one, other) => (one.next?.position ?? 0) - (other.next?.position ?? 0));
    for (const chain of chains) chain.advance();
  }

  /**
   * Returns the queued requests whose deadline has passed. A request that waits for anything but a
   * leader gets the new deadline instead, so that overload delays replies but causes no error.
   */
  findOverdue(nowMs: number, newDeadlineMs: number): readonly Request[] {
    const overdue: Request[] = [];
    for (const { next, obstacle } of this.backlog) {
      for (let request = next; request !== undefined; request = request.next) {
        if (request.state !== 'queued') continue;
        if (obstacle !== 'leader') request.deadlineMs = newDeadlineMs;
        else if (request.deadlineMs <= nowMs) overdue.push(request);
      }
    }
    return overdue;
  }
}

/** Returns the address of the client, without the port. */
function hostOf({ work }: Request): string {
  const address = 'caller' in work ? work.caller.peerAddress : '';
  return address.slice(0, address.lastIndexOf(':'));
}
