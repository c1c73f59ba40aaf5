import type { ByteString } from '../base/byte-string.ts';
import { ChurnMap } from '../base/churn-map.ts';
import { limits } from '../base/limits.ts';
import type { PartitionCommand } from '../commands/command.ts';
import { bytesOfWork, type CommandWork } from '../commands/connection/work.ts';
import type { AsyncCall, OwnedLocks } from '../commands/locks/async-waits.ts';
import { Request } from '../execution/request.ts';
import type { WaitClock } from '../partition/log-clock.ts';
import {
  array,
  error,
  integer,
  NULL,
  NULL_ARRAY,
  ownError,
  QUEUED,
  type Reply,
} from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Worker } from '../scheduler/work-queue.ts';
import type { ClientWaits } from './client-waits.ts';
import type { ForwardQueue } from './forward-queue.ts';
import type { Share } from './share.ts';

/*
 * The life cycle of `KLOCK … WAIT ms ASYNC id`:
 *
 *   trying    → over       it has got the lock or an error, which is the command's reply
 *             → joining    the lock is taken
 *   joining   → over       the same, before a leader has parked it
 *             → queued     a leader has parked it, and the command's reply is `QUEUED`
 *   queued    → finished   it has its result
 *   finished  → over       the reply to `KPOLL` contains that result
 *
 * From `joining` on, it is an ordinary wait in a chain of its own, so the connection's later
 * commands pass it. Its first run must keep the connection's order, though. So unless it can run at
 * once, it is first `trying`: it runs in the connection's chain, without being allowed to wait.
 *
 * Of two plain waits for one key, the second can't have the lock before the first. So while the
 * first is `trying`, the second only passes through the chain, joins after it, and replies
 * `QUEUED`. Other waits keep their first run, because both may get the lock at once.
 */
type WaitState = 'trying' | 'joining' | 'queued' | 'finished' | 'over';

export interface AsyncWaitsOptions {
  readonly waits: ClientWaits;
  readonly turn: Turn;
  readonly clock: WaitClock;
  /** The connections of the node that hold a reply back. The router calls their `tick`. */
  readonly holding: Set<AsyncWaits>;
  readonly submit: (queue: ForwardQueue, request: Request, share: Share | undefined) => void;
}

export interface WaitOrder {
  readonly call: AsyncCall;
  readonly command: PartitionCommand;
  readonly work: CommandWork;
  readonly queue: ForwardQueue;
}

interface AsyncWait extends WaitOrder {
  state: WaitState;
  /** When it arrived, by the clock of `Turn`. */
  readonly sinceMs: number;
  /** Whether it has no first run, because an earlier wait for its key is `trying`. */
  isBehind: boolean;
  /** Has the command's own reply. */
  readonly answer: Request;
  /** The run in the connection's chain, or the wait that has followed it. */
  request: Request;
  /** Set if it must not join the queue. This is its reply if the lock is taken. */
  refusal: Reply | undefined;
  result: Reply;
}

const TOO_MANY_WAITS = ownError(
  'count',
  `ERR too many waits with ASYNC: the maximum is ${limits.asyncWaitCountMax} per connection, ` +
    `with commands of ${limits.waitingBytesMax} bytes, until KPOLL has returned their results`,
);

const ALREADY_WAITING = error('ERR this connection already waits for the lock with this owner');

/** The memory that a wait takes on this node, in addition to its arguments. */
const waitBytes = 1_000;

/** A client's timer starts before its wait arrives, so the wait can seem this much too short. */
const earlyTimeout = { msMax: 250, fractionMax: 0.2 };

/** The waits of one connection that don't block it (design/forwarding.md). */
export class AsyncWaits {
  readonly #share: Share;
  readonly #options: AsyncWaitsOptions;
  /** The waits that a release cancels, by owner and then by `placeOf`. */
  readonly #byOwner = new ChurnMap<ByteString, Map<string, AsyncWait>>();
  /** The last plain wait for each place that is `trying`. */
  readonly #trying = new ChurnMap<string, AsyncWait>();
  /** The waits that are `joining`, and since when. */
  readonly #joining = new ChurnMap<AsyncWait, number>();
  #finished: AsyncWait[] = [];
  #poll: { readonly request: Request; readonly sinceMs: number } | undefined;
  /** The number and size of the waits from `joining` to `finished`. */
  #count = 0;
  #bytes = 0;
  /** Cancelled requests whose leaders don't know that yet. */
  readonly #withdrawn: Request[] = [];
  readonly #withdrawal: Worker = { isQueued: false, work: () => this.#withdrawSome() };

  constructor(share: Share, options: AsyncWaitsOptions) {
    this.#share = share;
    this.#options = options;
  }

  get count(): number {
    return this.#count;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** Submits the command. Returns the request that has its reply. */
  add(order: WaitOrder): Request {
    const { call, command, work, queue } = order;
    const answer = new Request();
    // The reply counts towards the connection's share.
    answer.chain = queue.chainOf(this.#share);
    const wait: AsyncWait = {
      call,
      command,
      work,
      queue,
      state: 'trying',
      sinceMs: this.#options.turn.nowMs,
      isBehind: false,
      answer,
      request: new Request(work, command),
      refusal: undefined,
      result: nilOf(command),
    };
    answer.onDiscard = () => this.#discard(wait);
    // A release then cancels only one wait for each key, so its cost is bounded.
    if (call.keys.some((key) => this.#find(call.owner, work.db, key))) {
      wait.refusal = ALREADY_WAITING;
    } else if (call.waitMs === 0) wait.refusal = wait.result;
    else this.#index(wait);
    const mayJoin = this.#findRefusal(wait) === undefined;
    wait.isBehind =
      mayJoin && call.isPlain && this.#trying.has(placeOf(work.db, call.keys[0] ?? ''));
    if (mayJoin && !wait.isBehind && queue.mayRunAtOnce(this.#share)) this.#join(wait);
    else this.#try(wait);
    return answer;
  }

  /** KPOLL. The reply is held back until `answerPoll` is called. */
  poll(): Request {
    const request = new Request();
    this.#poll = { request, sinceMs: this.#options.clock.nowMs };
    this.#options.holding.add(this);
    if (this.#finished.length > 0) this.answerPoll();
    return request;
  }

  /** Called at the end of a turn, so that all results of a commit share one reply. */
  maybeAnswerPoll(): void {
    if (this.#finished.length > 0) this.answerPoll();
  }

  answerPoll(): void {
    const request = this.#poll?.request;
    if (request === undefined) return;
    this.#poll = undefined;
    const waits = this.#finished.splice(0, limits.polledWaitCountMax);
    for (const wait of waits) this.#remove(wait);
    request.onDiscard = () => {
      for (const wait of waits) this.#withdrawLater(wait);
    };
    request.finish(array(waits.map(({ call, result }) => array([integer(call.id), result]))));
  }

  /**
   * Cancels the waits for the locks of a release that is about to be submitted. Their ends precede
   * it in the connection's chain, so its reply shows that the owner can't get these locks anymore.
   */
  cancelFor({ keys, owner }: OwnedLocks, db: number): void {
    for (const key of keys) {
      const wait = this.#find(owner, db, key);
      if (wait === undefined) continue;
      const hasJoined = wait.state !== 'trying';
      if (isTimeout(wait, this.#options.turn.nowMs)) {
        wait.queue.context.keyspace.history.counts.timeoutCount += 1;
      }
      this.#cancel(wait);
      if (hasJoined) this.#withdraw(wait.request, this.#share);
    }
  }

  /** Cancels all waits whose results aren't part of a reply yet. */
  cancelAll(): void {
    const byPlace = [...this.#byOwner].flatMap(([, places]) => [...places.values()]);
    for (const wait of new Set(byPlace)) {
      if (wait.state !== 'trying') this.#withdrawLater(wait);
      this.#cancel(wait);
    }
    this.answerPoll();
  }

  /** Gives the replies that have been held back for too long, because later ones wait for them. */
  tick(): void {
    const dueMs = this.#options.clock.nowMs - limits.heldReplyMs;
    for (const [wait, sinceMs] of [...this.#joining]) if (sinceMs <= dueMs) this.#confirm(wait);
    if (this.#poll !== undefined && this.#poll.sinceMs <= dueMs) this.answerPoll();
    if (this.#poll === undefined && this.#joining.size === 0) this.#options.holding.delete(this);
  }

  #try(wait: AsyncWait): void {
    const place = placeOf(wait.work.db, wait.call.keys[0] ?? '');
    if (wait.call.isPlain && wait.refusal === undefined) this.#trying.set(place, wait);
    const run = wait.isBehind ? new Request({ kind: 'read-index' }) : wait.request;
    run.onDone((reply) => {
      this.#endTry(wait);
      const mustWait = reply.kind === (wait.isBehind ? 'integer' : nilOf(wait.command).kind);
      if (!mustWait) return this.#finish(wait, reply);
      const refusal = this.#findRefusal(wait);
      if (refusal !== undefined) return this.#finish(wait, refusal);
      wait.request = new Request(wait.work, wait.command);
      this.#join(wait);
    });
    this.#options.submit(wait.queue, run, this.#share);
  }

  /** Lets later waits for the same key have a first run again. */
  #endTry(wait: AsyncWait): void {
    const place = placeOf(wait.work.db, wait.call.keys[0] ?? '');
    if (this.#trying.get(place) === wait) this.#trying.delete(place);
  }

  #findRefusal({ refusal }: AsyncWait): Reply | undefined {
    const isFull = this.#count >= limits.asyncWaitCountMax || this.#bytes > limits.waitingBytesMax;
    return refusal ?? (isFull ? TOO_MANY_WAITS : undefined);
  }

  #join(wait: AsyncWait): void {
    const { waits, clock, turn, holding, submit } = this.#options;
    const { request } = wait;
    wait.state = 'joining';
    this.#count += 1;
    this.#bytes += bytesOf(wait);
    this.#joining.set(wait, clock.nowMs);
    holding.add(this);
    request.delay.earliestMs = turn.nowMs;
    request.onDone((reply) => this.#finish(wait, reply));
    waits.add(request, wait.call.waitMs, () => this.#confirm(wait));
    if (!request.isDone) submit(wait.queue, request, undefined);
  }

  #confirm(wait: AsyncWait): void {
    if (wait.state !== 'joining') return;
    this.#joining.delete(wait);
    wait.state = 'queued';
    wait.answer.finish(QUEUED);
  }

  #finish(wait: AsyncWait, result: Reply): void {
    if (wait.state === 'finished' || wait.state === 'over') return;
    wait.result = result;
    // Later commands may have passed it, which only `QUEUED` allows.
    if (wait.isBehind) this.#confirm(wait);
    if (wait.state === 'queued') {
      wait.state = 'finished';
      this.#finished.push(wait);
      this.#share.noteResult();
    } else {
      this.#remove(wait);
      wait.answer.finish(result);
    }
  }

  /** The wait's result becomes nil. A run in the connection's chain keeps its token, though. */
  #cancel(wait: AsyncWait): void {
    const nil = nilOf(wait.command);
    this.#unindex(wait);
    this.#endTry(wait);
    wait.refusal = nil;
    wait.result = nil;
    if (wait.state !== 'trying') this.#finish(wait, nil);
  }

  #remove(wait: AsyncWait): void {
    this.#unindex(wait);
    this.#joining.delete(wait);
    if (wait.state !== 'trying') {
      this.#count -= 1;
      this.#bytes -= bytesOf(wait);
    }
    wait.state = 'over';
  }

  /** A first run may still fail for lack of a leader. Its end would then stay queued in vain. */
  #discard(wait: AsyncWait): void {
    if (wait.state !== 'trying') return this.#withdrawLater(wait);
    wait.request.addStep((reply, next) => {
      this.#withdrawLater(wait);
      next(reply);
    });
  }

  #withdrawLater({ request }: AsyncWait): void {
    this.#withdrawn.push(request);
    this.#options.turn.enqueue(this.#withdrawal);
  }

  /** Begins with the last wait, so that a released lock doesn't pass through all the others. */
  #withdrawSome(): void {
    const { turn } = this.#options;
    for (let left = turn.quota; left > 0 && !turn.isOver; left -= 1) {
      const request = this.#withdrawn.pop();
      if (request === undefined) return;
      this.#withdraw(request, undefined);
      turn.readClock();
    }
    turn.enqueue(this.#withdrawal);
  }

  #withdraw(request: Request, share: Share | undefined): void {
    const { waits } = this.#options;
    if (request.mayWait && !request.isAnswered) waits.cancel(request, share);
    else if (mayHaveLocks(request)) waits.revoke(request, share);
  }

  #find(owner: ByteString, db: number, key: ByteString): AsyncWait | undefined {
    return this.#byOwner.get(owner)?.get(placeOf(db, key));
  }

  #index(wait: AsyncWait): void {
    const { owner, keys } = wait.call;
    const places = this.#byOwner.get(owner) ?? new Map<string, AsyncWait>();
    for (const key of keys) places.set(placeOf(wait.work.db, key), wait);
    this.#byOwner.set(owner, places);
  }

  #unindex({ call, work, refusal }: AsyncWait): void {
    const places = refusal === undefined ? this.#byOwner.get(call.owner) : undefined;
    for (const key of call.keys) places?.delete(placeOf(work.db, key));
    if (places?.size === 0) this.#byOwner.delete(call.owner);
  }
}

/**
 * Guesses whether a wait is being cancelled because its caller's time is over. A client with a
 * timer of its own cancels just before this node would end the wait, so no leader counts it.
 */
function isTimeout({ state, request, call, sinceMs }: AsyncWait, nowMs: number): boolean {
  if (state !== 'joining' && state !== 'queued') return false;
  // This node has already asked the leader to end the wait, and the leader counts that.
  if (request.wait.isEnding) return false;
  const leftMs = sinceMs + call.waitMs - nowMs;
  return leftMs <= Math.min(earlyTimeout.msMax, earlyTimeout.fractionMax * call.waitMs);
}

function nilOf({ name }: PartitionCommand): Reply {
  return name === 'kmlock' ? NULL_ARRAY : NULL;
}

/** An error such as `UNCERTAIN` may hide a grant. */
function mayHaveLocks({ wasTried, mayHaveRun, reply: { kind } }: Request): boolean {
  return mayHaveRun || (wasTried && (kind === 'integer' || kind === 'array' || kind === 'error'));
}

function bytesOf({ work }: AsyncWait): number {
  return bytesOfWork(work) + waitBytes;
}

function placeOf(db: number, key: ByteString): string {
  return `${db} ${key}`;
}
