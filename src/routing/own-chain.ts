import { limits } from '../base/limits.ts';
import { type Admission, Chain, type Obstacle } from '../execution/chain.ts';
import { TOO_MANY_SLOW } from '../execution/execution.ts';
import { isOpen, type Request, type RequestState } from '../execution/request.ts';
import type { Loss } from '../partition/waiter.ts';
import type { ForwardQueue } from './forward-queue.ts';
import type { Share } from './share.ts';

/** The chain of a connection to this node, or of a single request that the node itself makes. */
export class OwnChain extends Chain {
  readonly share: Share | undefined;
  readonly queue: ForwardQueue;
  /** The size of the replies that are known, but not written yet. */
  #replyBytes = 0;
  /** The position of the last request that ran on this node. */
  #ranPosition = 0;
  #sentCount = 0;
  /**
   * How many requests may be at another node. Once the leader has returned one, this is 0 until the
   * others are back, and then grows with each answer.
   */
  #sentCountMax = Number.POSITIVE_INFINITY;

  constructor(queue: ForwardQueue, share: Share | undefined) {
    super(queue.chainSet);
    this.share = share;
    this.queue = queue;
  }

  /** Whether another request may be sent to the leader. */
  get maySend(): boolean {
    return this.#sentCount < this.#sentCountMax;
  }

  /** Queues a request again that the leader hasn't run, because its share there was used up. */
  takeBack(request: Request): void {
    this.#sentCountMax = 0;
    this.queue.noteThrottled(this);
    request.queue();
  }

  override noteChange(request: Request, from: RequestState, addedReplyBytes: number): void {
    super.noteChange(request, from, addedReplyBytes);
    const { share } = this;
    const { state } = request;
    if (state === 'sent') this.#sentCount += 1;
    else if (from === 'sent') this.#noteAnswer();
    if (state === 'answered' && this.obstacle === 'client') this.wake();
    if (share === undefined) return;
    if (from === 'new') share.countRequest(request, 1);
    if (request.mayWait && isOpen(state) !== isOpen(from)) {
      share.countOpenWait(isOpen(state) ? 1 : -1);
      if (this.obstacle === 'client') this.wake();
    }
    if (state === 'done') {
      share.countRequest(request, -1);
      share.wasSlow = request.micros >= limits.trialMicros;
    }
    const isForgotten = state === 'done' && !request.isUnwritten;
    this.#countReplyBytes(addedReplyBytes - (isForgotten ? request.replyBytes : 0));
    share.noteChange(request);
  }

  override noteWritten(request: Request): void {
    this.#countReplyBytes(-request.replyBytes);
    this.share?.maybeResume();
  }

  lose(request: Request, loss: Loss, reason: string): void {
    this.queue.lose(request, loss, { reason, isLast: request.position >= this.#ranPosition });
  }

  protected admit(request: Request): Admission {
    const { previous } = request;
    if (previous?.isOpenWait === true && !this.queue.mayFollow(previous, request)) return 'client';
    // A later request that has its reply may be waiting for this one to be written.
    if (this.#replyBytes < limits.shareBytesMax || request.mayHaveRun) {
      return this.queue.admit(this, request);
    }
    this.queue.noteThrottled(this);
    return 'client';
  }

  protected run(request: Request): void {
    this.#ranPosition = request.position;
    this.queue.run(request);
  }

  protected refuse(request: Request): void {
    this.queue.refuse(request, TOO_MANY_SLOW);
  }

  protected override setObstacle(obstacle: Obstacle | undefined): void {
    const wasDelayed = this.obstacle === 'turn';
    super.setObstacle(obstacle);
    if (wasDelayed === (obstacle === 'turn')) return;
    this.share?.countDelayedChain(wasDelayed ? -1 : 1);
    this.share?.maybeResume();
  }

  #noteAnswer(): void {
    this.#sentCount -= 1;
    if (this.#sentCountMax === Number.POSITIVE_INFINITY) return;
    if (this.#sentCountMax > 0 || this.#sentCount === 0) this.#sentCountMax += 1;
    if (this.maySend && this.obstacle === 'client') this.wake();
  }

  #countReplyBytes(change: number): void {
    if (change === 0) return;
    this.#replyBytes += change;
    this.share?.countReplyBytes(change);
    if (change < 0 && this.obstacle === 'client') this.wake();
  }
}
