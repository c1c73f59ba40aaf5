import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { busyRunCount, type Turn } from '../scheduler/turn.ts';
import type { Worker } from '../scheduler/work-queue.ts';
import type { PeerRequest } from './forwarding-protocol.ts';
import { commandsOf, type Work } from './work.ts';

export interface LaneOptions {
  readonly turn: Turn;
  /** Whether a request can neither run nor be refused yet. */
  readonly isBlocked: (request: PeerRequest) => boolean;
  /** Runs or refuses a request that isn't blocked. */
  readonly run: (request: PeerRequest) => void;
}

interface Delayed {
  readonly request: PeerRequest;
  readonly sinceMs: number;
  chain?: Chain;
}

/** Requests that have to run in order, because they come from the same connection. */
type Chain = Delayed[];

/**
 * The requests from one node for one partition that haven't run yet.
 *
 * They normally run in the order of their ids. But then a client with many long requests would
 * delay all other clients of its node. So the requests that don't fit into a turn are split into a
 * chain for each connection, and the chains take turns. Those whose next request may take long do
 * so separately. However many there are, they take only two places in the scheduler's queues.
 *
 * A request leaves the shared queue only from its front, so all earlier requests of its connection
 * have run or are in its chain. If a request is blocked or has to run again, the chains dissolve.
 */
export class Lane implements Worker {
  isQueued = false;
  readonly #options: LaneOptions;
  /** In the order of their ids. */
  #shared: Delayed[] = [];
  readonly #chains = new Set<Chain>();
  /** The requests in chains, by id. The last one with each `requestId` is also stored by that. */
  readonly #chained = new Map<number | ByteString, Delayed>();
  /** The chains in the order of their turns. Those that have become empty are skipped. */
  readonly #quick: Chain[] = [];
  readonly #long: Chain[] = [];
  readonly #longWorker: Worker = { isQueued: false, work: () => this.#runLong() };
  /** Whether the next long request counts as slow: it is the first, or the last took a turn. */
  #isSlow = false;
  #size = 0;
  /** Whether a chain may contain requests that aren't marked as slow. */
  #isSplit = false;

  constructor(options: LaneOptions) {
    this.#options = options;
  }

  get size(): number {
    return this.#size;
  }

  /** Queues a request that has just arrived. */
  add(request: PeerRequest, sinceMs: number): void {
    // Protocol 10 doesn't say to which connection a request belongs.
    if (request.sequence === undefined && this.#isSplit) this.#dissolve();
    this.#shared.push({ request, sinceMs });
    this.#size += 1;
  }

  /** Queues a request whose effects were dropped, so that it runs again before later ones. */
  retry(request: PeerRequest, sinceMs: number): void {
    this.#dissolve();
    let at = this.#shared.length;
    while (at > 0 && (this.#shared[at - 1]?.request.id ?? 0) > request.id) at -= 1;
    this.#shared.splice(at, 0, { request, sinceMs });
    this.#size += 1;
  }

  /** Runs the shared queue now, or when its turn comes. */
  resume(): void {
    if (this.#shared.length > 0 && !this.isQueued) this.#options.turn.offer(this);
  }

  work(): void {
    this.#runShared();
    const { turn } = this.#options;
    while (!turn.isOver) {
      const chain = this.#quick.shift();
      if (chain === undefined) break;
      if (this.#isQuick(chain)) this.#runFirst(chain);
      this.#schedule(chain);
    }
    this.#queueWorkers();
  }

  /** Removes and returns the requests that have waited too long. */
  takeLate(nowMs: number): readonly PeerRequest[] {
    const late: PeerRequest[] = [];
    const isLate = (first: Delayed | undefined): first is Delayed =>
      first !== undefined && nowMs - first.sinceMs >= limits.leaderWaitMs;
    for (const chain of this.#chains) {
      for (let first = chain[0]; isLate(first); first = chain[0]) {
        this.#removeFirst(chain, first);
        late.push(first.request);
      }
    }
    for (let first = this.#shared[0]; isLate(first); first = this.#shared[0]) {
      this.#shared.shift();
      this.#size -= 1;
      late.push(first.request);
    }
    return late;
  }

  /** Runs requests until one is blocked, or has to wait for its turn. */
  #runShared(): void {
    const { turn, isBlocked, run } = this.#options;
    for (let first = this.#shared[0]; first !== undefined; first = this.#shared[0]) {
      const { request } = first;
      if (isBlocked(request)) return;
      if (turn.isOver || this.#quick.length > 0) return this.#split();
      this.#shared.shift();
      if (request.isSlow || this.#findChain(request) !== undefined) {
        this.#addToChain(first);
      } else {
        this.#size -= 1;
        run(request);
      }
    }
  }

  #split(): void {
    if (this.#shared.some(({ request }) => request.sequence === undefined)) {
      return this.#options.turn.enqueue(this);
    }
    this.#isSplit = true;
    this.#isSlow ||= this.#long.length === 0;
    for (const delayed of this.#shared.splice(0)) this.#addToChain(delayed);
  }

  /** The end of a wait has no connection, but names the request that it must follow. */
  #findChain({ sequence, work }: PeerRequest): Chain | undefined {
    if (this.#chains.size === 0) return undefined;
    const previous = sequence && this.#chained.get(sequence.previousId);
    return (previous ?? this.#chained.get(requestIdOf(work)))?.chain;
  }

  #addToChain(delayed: Delayed): void {
    const { request } = delayed;
    const { id, work } = request;
    const chain = this.#findChain(request) ?? [];
    if (chain.push(delayed) === 1) {
      this.#chains.add(chain);
      if (request.isSlow) this.#schedule(chain);
      else this.#quick.push(chain);
    }
    delayed.chain = chain;
    this.#chained.set(id, delayed);
    if (requestIdOf(work) !== '') this.#chained.set(requestIdOf(work), delayed);
  }

  /** Lets the chain wait for its next turn. */
  #schedule(chain: Chain): void {
    const [first] = chain;
    if (first === undefined) return;
    if (!first.request.isSlow) {
      (this.#isQuick(chain) ? this.#quick : this.#long).push(chain);
      return;
    }
    // A node has only a few such requests in flight; see `SlowRequests`.
    const work = (): void => {
      this.#runFirst(chain);
      this.#schedule(chain);
      this.#queueWorkers();
    };
    this.#options.turn.enqueueSlow({ isQueued: false, work });
  }

  #isQuick([first]: Chain): boolean {
    const calls = first === undefined ? [] : commandsOf(first.request.work);
    return this.#options.turn.runTimes.paceOf(calls) === 'quick';
  }

  #queueWorkers(): void {
    const { turn } = this.#options;
    if (this.#quick.length > 0) turn.enqueue(this);
    if (this.#long.length === 0) return;
    // The deadlines of these requests are running, so only the slowest ones get just half the time.
    if (this.#isSlow) return turn.enqueueSlow(this.#longWorker);
    this.#longWorker.longRunCount = busyRunCount;
    turn.enqueue(this.#longWorker);
  }

  #runLong(): void {
    const { turn } = this.#options;
    for (let chain = this.#long.shift(); chain !== undefined; chain = this.#long.shift()) {
      if (chain.length === 0) continue;
      const beganMicros = turn.readClock();
      this.#runFirst(chain);
      this.#isSlow = turn.readClock() - beganMicros >= limits.turnMicrosMax;
      this.#schedule(chain);
      if (turn.isOver || turn.isRunningSlow) break;
    }
    this.#queueWorkers();
  }

  #runFirst(chain: Chain): void {
    const [first] = chain;
    if (first === undefined) return;
    if (this.#options.isBlocked(first.request)) return this.#dissolve();
    this.#removeFirst(chain, first);
    this.#options.run(first.request);
  }

  #removeFirst(chain: Chain, first: Delayed): void {
    const requestId = requestIdOf(first.request.work);
    chain.shift();
    this.#size -= 1;
    this.#chained.delete(first.request.id);
    if (this.#chained.get(requestId) === first) this.#chained.delete(requestId);
    if (chain.length === 0) this.#chains.delete(chain);
  }

  /** Returns the requests of all chains to the shared queue. */
  #dissolve(): void {
    this.#isSplit = false;
    if (this.#chains.size === 0) return;
    const chained = [...this.#chains].flatMap((chain) => chain.splice(0));
    this.#shared = [...chained, ...this.#shared].sort(byId);
    this.#chains.clear();
    this.#quick.length = 0;
    this.#long.length = 0;
    this.#chained.clear();
  }
}

function requestIdOf(work: Work): ByteString {
  return 'requestId' in work ? work.requestId : '';
}

function byId(one: Delayed, other: Delayed): number {
  return one.request.id - other.request.id;
}
