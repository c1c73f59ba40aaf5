import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { Turn } from '../scheduler/turn.ts';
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
interface Chain extends Worker {
  readonly requests: Delayed[];
}

/**
 * The requests from one node for one partition that haven't run yet.
 *
 * They normally run in the order of their ids. But then a client with many long requests would
 * delay all other clients of its node. So the requests that don't fit into a turn are split into a
 * chain for each connection. The scheduler treats a chain like a connection of this node.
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

  /** Runs requests until one is blocked, or the turn is over. */
  work(): void {
    const { turn, isBlocked, run } = this.#options;
    for (let first = this.#shared[0]; first !== undefined; first = this.#shared[0]) {
      const { request } = first;
      if (isBlocked(request)) return;
      if (turn.isOver) return this.#split();
      this.#shared.shift();
      if (request.isSlow || this.#findChain(request) !== undefined) {
        this.#addToChain(first);
      } else {
        this.#size -= 1;
        run(request);
      }
    }
  }

  /** Removes and returns the requests that have waited too long. */
  takeLate(nowMs: number): readonly PeerRequest[] {
    const late: PeerRequest[] = [];
    const isLate = (first: Delayed | undefined): first is Delayed =>
      first !== undefined && nowMs - first.sinceMs >= limits.leaderWaitMs;
    for (const chain of this.#chains) {
      for (let first = chain.requests[0]; isLate(first); first = chain.requests[0]) {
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

  #split(): void {
    if (this.#shared.some(({ request }) => request.sequence === undefined)) {
      return this.#options.turn.enqueue(this);
    }
    this.#isSplit = true;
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
    const chain = this.#findChain(request) ?? this.#openChain(request);
    chain.requests.push(delayed);
    delayed.chain = chain;
    this.#chained.set(id, delayed);
    if (requestIdOf(work) !== '') this.#chained.set(requestIdOf(work), delayed);
  }

  #openChain(first: PeerRequest): Chain {
    const chain: Chain = { isQueued: false, requests: [], work: () => this.#runChain(chain) };
    this.#chains.add(chain);
    if (first.isSlow) this.#options.turn.enqueueSlow(chain);
    else this.#options.turn.enqueue(chain);
    return chain;
  }

  /** Runs a share of the chain's requests, or one slow request. */
  #runChain(chain: Chain): void {
    const { turn, isBlocked, run } = this.#options;
    const { isRunningSlow } = turn;
    let left = isRunningSlow ? 1 : turn.share;
    for (let first = chain.requests[0]; first !== undefined; first = chain.requests[0]) {
      const { request } = first;
      if (isBlocked(request)) return this.#dissolve();
      if (left === 0 || !isRunningSlow) {
        const isSlow = request.isSlow || turn.runTimes.paceOf(commandsOf(request.work)) === 'slow';
        if (isSlow) return turn.enqueueSlow(chain);
        if (left === 0 || turn.isOver) return turn.enqueue(chain);
      }
      left -= 1;
      this.#removeFirst(chain, first);
      run(request);
    }
  }

  #removeFirst(chain: Chain, first: Delayed): void {
    const requestId = requestIdOf(first.request.work);
    chain.requests.shift();
    this.#size -= 1;
    this.#chained.delete(first.request.id);
    if (this.#chained.get(requestId) === first) this.#chained.delete(requestId);
    if (chain.requests.length === 0) this.#chains.delete(chain);
  }

  /** Returns the requests of all chains to the shared queue. */
  #dissolve(): void {
    this.#isSplit = false;
    if (this.#chains.size === 0) return;
    const chained = [...this.#chains].flatMap(({ requests }) => requests.splice(0));
    this.#shared = [...chained, ...this.#shared].sort(byId);
    this.#chains.clear();
    this.#chained.clear();
  }
}

function requestIdOf(work: Work): ByteString {
  return 'requestId' in work ? work.requestId : '';
}

function byId(one: Delayed, other: Delayed): number {
  return one.request.id - other.request.id;
}
