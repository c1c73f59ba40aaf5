import { limits } from '../base/limits.ts';
import type { SessionPort } from '../commands/context.ts';
import type { Request } from '../execution/request.ts';
import type { AsyncWaits } from './async-waits.ts';
import type { OwnChain } from './forward-queue.ts';

/** A connection, as the router sees it. */
export interface Client {
  readonly session: SessionPort;
  readonly share: Share;
}

/** Counts the connections of a node that have more than one request in flight. */
export interface SharePool {
  pipeliningCount: number;
}

interface ShareOwner {
  /** Called when a request is parked, a pause has ended, or KPOLL has a result. */
  readonly onChange: () => void;
  /** Whether the client itself delays its requests: it waits for keys, or doesn't read. */
  readonly isOwnDelay: () => boolean;
  /** Whether the node owes the client a reply, or isn't reading its requests. */
  readonly isExcused: () => boolean;
  /** Makes the connection run no further requests. */
  readonly closeAfterReply: () => void;
}

/**
 * The requests that one connection has in flight, in all partitions, and its share of the node.
 *
 * The connections that pipeline divide `limits.sharedRequestCount` and `limits.sharedBytes`
 * equally. A connection that has used up its share isn't read, and one without a request in flight
 * is always read. So no queue on the way to a leader has to refuse a request.
 */
export class Share {
  /** By partition. */
  readonly chains: (OwnChain | undefined)[] = [];
  /** Undefined until the connection uses `ASYNC` or KPOLL. */
  asyncWaits: AsyncWaits | undefined = undefined;
  /** Whether the last request took long. A new connection starts so, as it does in `Turn`. */
  wasSlow = true;
  /** Whether the connection sends no further requests, so that it no longer waits for keys. */
  isLeaving = false;
  /** Whether the client has ended its side. It may have closed the connection, or still read. */
  hasInputEnded = false;
  isClosed = false;
  /** The socket of the HTTP client for which this connection runs commands. */
  remoteSocket: { readonly destroyed: boolean } | undefined;
  /** The earliest time at which the command that is being dispatched may have reached the node. */
  earliestMs = 0;
  /**
   * How many bytes the connection had received when it last asked the leader of partition 0 about
   * scripts. It is 0 after a command that may flush them, or wait until another client has.
   */
  scriptsCheckedBytes = 0;
  readonly isOwnDelay: ShareOwner['isOwnDelay'];
  readonly isExcused: ShareOwner['isExcused'];
  readonly closeAfterReply: ShareOwner['closeAfterReply'];
  readonly #pool: SharePool;
  readonly #onChange: () => void;
  #count = 0;
  #bytes = 0;
  #replyBytes = 0;
  #openWaitCount = 0;
  /** The number of chains that wait for their turn on this node. */
  #delayedCount = 0;
  /** The last request that was parked, and the last one that has to run alone. */
  #waiting: Request | undefined = undefined;
  #alone: Request | undefined = undefined;
  #pausedUntil: 'no-open-wait' | 'no-request' | undefined = undefined;
  #isPaused = false;

  constructor(pool: SharePool, { onChange, isOwnDelay, isExcused, closeAfterReply }: ShareOwner) {
    this.#pool = pool;
    this.#onChange = onChange;
    this.isOwnDelay = isOwnDelay;
    this.isExcused = isExcused;
    this.closeAfterReply = closeAfterReply;
  }

  get hasHungUp(): boolean {
    return this.hasInputEnded || this.isClosed || this.remoteSocket?.destroyed === true;
  }

  /** Whether a request waits for an election, so that later ones may have to wait too. */
  get lacksLeader(): boolean {
    return this.chains.some((chain) => chain?.first !== undefined && !chain.queue.hasLeader);
  }

  /** The number of requests that aren't done. */
  get count(): number {
    return this.#count;
  }

  /** The memory that their arguments take. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The size of the replies that are known, but not written yet. */
  get replyBytes(): number {
    return this.#replyBytes;
  }

  /** See `Request.isOpenWait`. */
  get hasOpenWait(): boolean {
    return this.#openWaitCount > 0;
  }

  get hasAsyncWait(): boolean {
    return this.asyncWaits !== undefined && this.asyncWaits.count > 0;
  }

  /** The request with which the client waits for its keys, from its parking to its reply. */
  get waiting(): Request | undefined {
    return this.#waiting;
  }

  /** Returns whether the next request has to wait. If so, `onChange` reports the end of that. */
  pauses(): boolean {
    this.#isPaused = this.#mustPause();
    if (!this.#isPaused) this.#pausedUntil = undefined;
    return this.#isPaused;
  }

  /** Pauses the connection until its next request can keep its order. */
  pauseUntil(condition: 'no-open-wait' | 'no-request'): void {
    this.#pausedUntil = condition;
  }

  /** Pauses the connection until the request is done. */
  pauseBehind(request: Request): void {
    if (!request.isDone && request.chain !== undefined) this.#alone = request;
  }

  /** Counts a request that joins a chain, or one that has become done. */
  countRequest(request: Request, change: 1 | -1): void {
    if (this.#count === (change === 1 ? 1 : 2)) this.#pool.pipeliningCount += change;
    this.#count += change;
    this.#bytes += change * request.bytes;
  }

  countReplyBytes(change: number): void {
    this.#replyBytes += change;
  }

  countOpenWait(change: 1 | -1): void {
    this.#openWaitCount += change;
  }

  countDelayedChain(change: 1 | -1): void {
    this.#delayedCount += change;
  }

  /** Called after each change of a request. */
  noteChange(request: Request): void {
    if (request.state === 'parked') {
      this.#waiting = request;
      return this.#onChange();
    }
    if (request === this.#waiting && request.isDone) this.#waiting = undefined;
    if (request === this.#alone && request.isDone) this.#alone = undefined;
    this.maybeResume();
  }

  /** Called when a wait with `ASYNC` has finished. */
  noteResult(): void {
    this.#onChange();
  }

  maybeResume(): void {
    if (!this.#isPaused || this.#mustPause()) return;
    this.#isPaused = false;
    this.#onChange();
  }

  #mustPause(): boolean {
    if (this.#replyBytes >= limits.shareBytesMax || this.#alone !== undefined) return true;
    if (this.#count === 0) return false;
    // Other partitions and the session itself would run later commands ahead of a delayed one.
    if (this.#waiting !== undefined || this.#delayedCount > 0) return true;
    if (this.#pausedUntil === 'no-request') return true;
    if (this.#pausedUntil === 'no-open-wait' && this.#openWaitCount > 0) return true;
    const { pipeliningCount } = this.#pool;
    return (
      this.#count >= limits.shareCountMax ||
      this.#bytes >= limits.shareBytesMax ||
      this.#count * pipeliningCount >= limits.sharedRequestCount ||
      this.#bytes * pipeliningCount >= limits.sharedBytes
    );
  }
}
