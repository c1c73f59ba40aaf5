import type { Words } from '../command-keys.ts';
import { ReplyError } from '../errors.ts';
import { runtime, type Timer } from '../runtime.ts';
import { Failures, isTemporary } from './failures.ts';
import type { Lane, LaneName } from './lane.ts';
import type { Link } from './link.ts';
import type { Place } from './order.ts';
import type { Node } from './topology.ts';

/*
 * The life cycle of a request of the client:
 *
 *   held      an earlier request for one of its names is on another connection (`order.ts`)
 *   queued    its lane has no connection that works, or none with room (`lane.ts`)
 *   sent      a link has a copy of it. A wait stays in this state until it has ended (`link.ts`)
 *   paused    it has failed twice, and is queued again after a pause (`nodes.ts`)
 *   settled   a copy was answered, its time is over, or its caller has cancelled it
 *
 * If a link falls silent, its requests are queued again, so a request can have several copies. A
 * copy outlives its request until the link answers it or closes. A settled request is never sent.
 */

export interface RequestOptions {
  /** Any key of the command. Its partition determines the node. */
  readonly key: string;
  /** After this time without a reply, the promise rejects. It counts from `sinceMs`, or now. */
  readonly limitMs: number;
  readonly sinceMs?: number | undefined;
  /**
   * Until this time, the request outlasts `limitMs` while other requests get their replies.
   * Thousands of them may be ahead of it, and a busy server must not look like one that has failed.
   */
  readonly busyEndMs?: number | undefined;
  /**
   * After this time, the request times out instead of being sent. The timer of `limitMs` can't
   * ensure that, because it is late after the process was stopped or the machine was suspended.
   */
  readonly sendByMs?: number | undefined;
  /** The default is `main`. */
  readonly lane?: LaneName | undefined;
  /** The lane to use if `lane` can't connect to a node that works. */
  readonly spareLane?: LaneName | undefined;
  /** The command runs after the earlier ones for these names, and before the later ones. */
  readonly names?: readonly string[] | undefined;
  /** Set for a chosen owner. Its next command for one of the names waits for this one's end. */
  readonly owner?: string | undefined;
  /** After this time, another node gets the command too, even if the first one still replies. */
  readonly patienceMs?: number | undefined;
  /** Makes a single attempt, on this node instead of the leader. */
  readonly pinnedNode?: Node;
  /** Never sends the command again if it may have run. */
  readonly isAtMostOnce?: boolean;
  /** Doesn't keep the process alive. */
  readonly isBackground?: boolean;
  /** Prefers a connection that has a copy in `trace`. `close` waits for it. */
  readonly isRelease?: boolean;
  /** Set for a release with `FINAL`. It replaces the command if a leader refuses that option. */
  readonly fallback?: Words | undefined;
  /**
   * Set if a late copy could harm a later lease. Suppose that a frozen node keeps a release, and
   * the client acquires the lock again through another node. When the first node resumes, only a
   * closed connection shows that the release is old. So when the request settles, the connections
   * that still have a copy of `trace` close. The request also rejects after `LATE`.
   */
  readonly abandonsCopies?: boolean;
  readonly trace?: Trace | undefined;
  readonly wait?: QueueWish | undefined;
}

export type TimeLimit = Pick<RequestOptions, 'limitMs' | 'sinceMs' | 'sendByMs' | 'isBackground'>;

/** Lets `KLOCK` or `KMLOCK` join the server's queue if the lock is taken. */
export interface QueueWish {
  readonly endMs: number;
  /** Whether a link has asked. */
  wasSent: boolean;
  onQueued(request: PendingRequest): void;
  /** Returns whether the caller would ask again if this copy returned a token now. */
  isStale(copy: Pick<Copy, 'sentAtMs' | 'isQueued'>): boolean;
}

export interface Answer {
  readonly reply: unknown;
  /** The time just before the command with this reply was sent. */
  readonly sentAtMs: number;
  /** Whether the command was sent several times, so that an earlier one may have taken effect. */
  readonly isRepeated: boolean;
  /** Whether the reply is the result of a wait in the server's queue. */
  readonly wasQueued: boolean;
  /** Whether the command had `FINAL`, so that every copy gets the same reply. */
  readonly isFinal: boolean;
  readonly link: Link;
}

/** A command that a link has sent, and that has no result yet. */
export interface Copy {
  readonly request: PendingRequest;
  readonly link: Link;
  readonly sentAtMs: number;
  /** The id after `ASYNC`; 0 without that option. */
  readonly waitId: number;
  readonly isFinal: boolean;
  isQueued: boolean;
  /** Set if an acquisition on another link may have run after this copy of a release. */
  mayBeEarly: boolean;
}

export type CopyResult = { readonly reply: unknown } | { readonly failure: unknown };

/** The callbacks of `Nodes`, which all its requests share. */
export interface RequestHost {
  readonly configured: readonly string[];
  countNodes(): number;
  addPrefix(words: Words): Words;
  onTimeout(request: PendingRequest): void;
  onSettled(request: PendingRequest): void;
}

export class PendingRequest {
  /** The command without and with the prefix of its keys. */
  readonly words: Words;
  args: Words;
  /** Whether the next copy has `FINAL`. */
  isFinal: boolean;
  readonly options: RequestOptions;
  readonly promise: Promise<Answer>;
  readonly copies: Copy[] = [];
  isSettled = false;
  laneName: LaneName;
  /** The lane in which it is queued. */
  lane: Lane | undefined = undefined;
  /** Its places in the `Order`, and how many of them hold it back. */
  places: readonly Place[] | undefined = undefined;
  heldCount = 0;
  /** The copies that have failed, and the end of its pause. */
  failureCount = 0;
  resumeMs = 0;
  /** The nodes that have used up its `patienceMs`, and the timer for that. */
  triedNodes: Set<Node> | undefined = undefined;
  patienceTimer: Timer | undefined = undefined;
  readonly #host: RequestHost;
  #resolve: (answer: Answer) => void = ignore;
  #reject: (failure: unknown) => void = ignore;
  #failures: Failures | undefined = undefined;
  #sentCount = 0;
  /** When it first ignored an old copy's error, since a node last queued its wait. */
  #ignoredErrorMs = Number.POSITIVE_INFINITY;
  /** Only the first reply to a release says whether the caller's own lease was still held. */
  #earlyAnswer: Pick<Answer, 'reply' | 'isRepeated'> | undefined = undefined;
  #limitTimer: Timer | undefined = undefined;

  constructor(words: Words, options: RequestOptions, host: RequestHost) {
    this.words = words;
    this.args = host.addPrefix(words);
    this.isFinal = options.fallback !== undefined;
    this.options = options;
    this.laneName = options.lane ?? 'main';
    this.#host = host;
    this.promise = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    const { limitMs, sinceMs, trace } = options;
    this.limitTo(sinceMs === undefined ? limitMs : sinceMs + limitMs - runtime.nowMs());
    trace?.requests.push(this);
  }

  get failures(): Failures {
    this.#failures ??= new Failures(this.#host.configured, this.#host.countNodes());
    return this.#failures;
  }

  /** Whether another copy is of no use: one is on a connection that will deliver its result. */
  get isServed(): boolean {
    return this.copies.some(({ link, isQueued }) => {
      return (isQueued ? link.isWorking : link.isReplying) || this.options.isAtMostOnce;
    });
  }

  /** Replaces the time limit. It counts from now. */
  limitTo(ms: number): void {
    this.#limitTimer?.cancel();
    // Timers can be a millisecond early.
    this.#limitTimer = runtime.afterMockable(Math.max(0, Math.ceil(ms)) + 1, () => this.#timeOut());
    if (this.options.isBackground) this.#limitTimer.unref();
  }

  /** Sends a copy, unless `sendByMs` has passed. */
  sendOn(link: Link): void {
    const { sendByMs } = this.options;
    if (sendByMs !== undefined && runtime.nowMs() > sendByMs) this.#timeOut();
    else link.send(this);
  }

  addCopy(copy: Copy): void {
    if (this.options.isAtMostOnce) this.failures.isInFlight = true;
    this.#sentCount += 1;
    this.copies.push(copy);
    this.options.trace?.addCopy(copy);
  }

  removeCopy(copy: Copy, outcome: Outcome): void {
    remove(this.copies, copy);
    this.options.trace?.removeCopy(copy, outcome);
  }

  noteQueued(copy: Copy): void {
    copy.isQueued = true;
    this.#ignoredErrorMs = Number.POSITIVE_INFINITY;
  }

  /**
   * Decides whether the result of a copy counts, once that copy is removed. Suppose that a wait has
   * moved to another link, and the old link then delivers a refusal. If that ended the request, the
   * caller would ask again although its other copy is still in the queue.
   */
  heeds(copy: Copy, result: CopyResult): boolean {
    if (copy.isFinal && 'failure' in result && this.#fallsBack(result.failure)) return false;
    if (copy.mayBeEarly && 'reply' in result) {
      this.#earlyAnswer ??= { reply: result.reply, isRepeated: this.#sentCount > 1 };
      return false;
    }
    // A newer copy counts even on a silent link, which may recover.
    const waitsElsewhere = this.copies.some(
      (other) => other.waitId > 0 && (other.link.isWorking || other.sentAtMs > copy.sentAtMs),
    );
    if (!waitsElsewhere) return true;
    // If the lease of a stale token still lasts, the other copy gets it too.
    if ('reply' in result) return result.reply !== null && !this.options.wait?.isStale(copy);
    // A temporary error only makes the client avoid the node.
    if (isTemporary(result.failure)) return true;
    // A slow node always has a newer copy. So an error counts if it repeats for a copy that was
    // sent after the first one had arrived.
    if (copy.sentAtMs >= this.#ignoredErrorMs) return true;
    this.#ignoredErrorMs = Math.min(this.#ignoredErrorMs, runtime.nowMs());
    return false;
  }

  answer({ link, sentAtMs, isQueued, isFinal }: Copy, reply: unknown): void {
    if (this.isSettled) return;
    const isRepeated = this.#sentCount > 1;
    const answer = { reply, sentAtMs, isRepeated, wasQueued: isQueued, isFinal, link };
    this.#resolve(Object.assign(answer, this.#earlyAnswer));
    this.#settle(link);
  }

  /** @param link set if the failure is its reply */
  fail(failure: unknown, link?: Link): void {
    if (this.isSettled) return;
    this.#reject(failure);
    this.#settle(link);
  }

  /** Returns whether a leader has refused `FINAL`, as one of 0.11.0 does with a syntax error. */
  #fallsBack(failure: unknown): boolean {
    const { fallback } = this.options;
    const isRefusal = failure instanceof ReplyError && failure.code === 'ERR';
    if (fallback === undefined || !isRefusal || isTemporary(failure)) return false;
    this.args = this.#host.addPrefix(fallback);
    this.isFinal = false;
    this.#sentCount -= 1;
    return true;
  }

  /** If the process was suspended, the reply may already be in the socket: reads it first. */
  #timeOut(): void {
    runtime.afterPoll(() => this.isSettled || this.#host.onTimeout(this));
  }

  #settle(link: Link | undefined): void {
    const { trace, abandonsCopies } = this.options;
    this.isSettled = true;
    this.#limitTimer?.cancel();
    this.patienceTimer?.cancel();
    this.lane?.remove(this);
    if (trace !== undefined) remove(trace.requests, this);
    if (abandonsCopies) {
      // A reply shows that its connection has run the earlier commands, and cancelled their waits.
      for (const other of trace?.links ?? []) if (other !== link) other.abandon(this);
    }
    this.#host.onSettled(this);
  }
}

/** `refused`: the copy has certainly changed nothing. `lost`: it may have run, or may still run. */
export type Outcome = 'answered' | 'refused' | 'lost';

/** The operating system keeps sending the bytes of a closed connection for up to this long. */
const deliveryMsMax = 120_000;

/** What the commands of one lease or one call have left on the connections. */
export class Trace {
  /** The requests that aren't settled. */
  readonly requests: PendingRequest[] = [];
  /** The number of copies that were sent, except for those that were refused. */
  runCount = 0;
  /** Called when a copy ends that may have run. */
  onCopyEnd: (() => void) | undefined = undefined;
  /** When an acquisition was last lost. */
  #lostMs: number | undefined = undefined;
  readonly #copies: Copy[] = [];

  /** The links that still have a copy. */
  get links(): readonly Link[] {
    if (this.#copies.length === 0) return NO_LINKS;
    return [...new Set(this.#copies.map(({ link }) => link))];
  }

  /** Whether an acquisition has no result yet, or may still be on a connection that has closed. */
  get mayAcquire(): boolean {
    if (this.#copies.some(isAcquisition)) return true;
    return this.#lostMs !== undefined && runtime.nowMs() - this.#lostMs < deliveryMsMax;
  }

  /** Rejects the requests, so that they aren't sent anymore. */
  cancel(reason: unknown): void {
    while (this.requests.length > 0) this.requests[0]?.fail(reason);
  }

  addCopy(copy: Copy): void {
    this.runCount += 1;
    this.#copies.push(copy);
  }

  removeCopy(copy: Copy, outcome: Outcome): void {
    remove(this.#copies, copy);
    if (outcome === 'refused') {
      this.runCount -= 1;
      return;
    }
    if (this.#copies.length > 0 && isAcquisition(copy)) this.#doubtReleases(copy);
    if (outcome === 'lost' && isAcquisition(copy)) this.#lostMs = runtime.nowMs();
    if (!copy.request.options.isRelease) this.onCopyEnd?.();
  }

  /**
   * Suppose that a silent link has a chosen owner's acquisition, so the release takes another link.
   * If the acquisition ends before the release's reply, it may still have run second. No backlog
   * follows such a release, so it is sent again, before the owner's next command can start.
   */
  #doubtReleases({ link }: Copy): void {
    for (const other of this.#copies) {
      const { isRelease, abandonsCopies } = other.request.options;
      if (isRelease && abandonsCopies && other.link !== link) other.mayBeEarly = true;
    }
  }
}

const NO_LINKS: readonly Link[] = [];

function isAcquisition({ request: { options } }: Copy): boolean {
  return !options.isRelease && options.lane !== 'extensions';
}

function remove<Item>(items: Item[], item: Item): void {
  const at = items.indexOf(item);
  // After `pop`, the empty array of each held lock would keep its capacity.
  if (at === items.length - 1) items.length = Math.max(at, 0);
  else if (at >= 0) items.splice(at, 1);
}

function ignore(): void {}
