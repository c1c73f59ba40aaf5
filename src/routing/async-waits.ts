import type { ByteString } from '../base/byte-string.ts';
import { ChurnMap, ChurnSet } from '../base/churn-map.ts';
import type { Deadlines } from '../base/deadlines.ts';
import { findErrorKind } from '../base/error-kind.ts';
import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import { NEW_TICKET, type Ticket } from '../commands/connection/work.ts';
import type { OwnedLocks } from '../commands/locks/async-waits.ts';
import { Request } from '../execution/request.ts';
import type { WaitClock } from '../partition/log-clock.ts';
import { array, error, integer, ownError, QUEUED, type Reply } from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Worker } from '../scheduler/work-queue.ts';
import {
  type AsyncWait,
  bytesOf,
  isCounted,
  isTimeout,
  needsRoom,
  nilOf,
  placeOf,
  type WaitOrder,
  type WaitState,
} from './async-wait.ts';
import { type ClientWaits, mayHaveLocks } from './client-waits.ts';
import type { ForwardQueue } from './forward-queue.ts';
import type { Share } from './share.ts';

export interface AsyncWaitsOptions {
  readonly waits: ClientWaits;
  readonly turn: Turn;
  readonly clock: WaitClock;
  /** When the connections of the node have something to do. The router calls their `ring`. */
  readonly alarms: Deadlines<AsyncWaits>;
  readonly nextRequestId: () => ByteString;
  readonly submit: (queue: ForwardQueue, request: Request, share: Share | undefined) => void;
}

const TOO_MANY_WAITS = ownError(
  'count',
  `ERR too many waits with ASYNC: the maximum is ${limits.asyncWaitCountMax} per connection, ` +
    `with commands of ${limits.waitingBytesMax} bytes, until KPOLL has returned their results`,
);

const ALREADY_WAITING = error('ERR this connection already waits for the lock with this owner');

/** Why a node ends all waits of a connection. Only a timeout or a release gives the result nil. */
const endings = {
  closing: error('TRYAGAIN the connection is closing, so the wait has ended; wait on a new one'),
  login: error('TRYAGAIN the connection has logged in again, so the wait has ended; wait again'),
  revoked: error(
    'NOAUTH the connection has lost its login, so the wait has ended; ' +
      "don't wait again without a new login",
  ),
} as const;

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
  /** The waits that are in a queue or may have their locks, the oldest first. */
  readonly #active = new ChurnSet<AsyncWait>();
  /** The waits that were passed over, the oldest last. A release may have cancelled some. */
  readonly #passed: AsyncWait[] = [];
  /** When the client last sent something, or the node last owed it a reply. */
  #heardMs: number;
  #isSilent = false;
  /** Cancelled requests whose leaders don't know that yet, and how many aren't confirmed. */
  readonly #withdrawn: Request[] = [];
  #unconfirmedCount = 0;
  readonly #worker: Worker = { isQueued: false, work: () => this.#work() };

  constructor(share: Share, options: AsyncWaitsOptions) {
    this.#share = share;
    this.#options = options;
    this.#heardMs = options.clock.nowMs;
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
      keyCount: call.keys.length,
      holder: this,
      state: 'trying',
      sinceMs: this.#options.turn.nowMs,
      isBehind: false,
      answer,
      request: new Request(work, command),
      refusal: undefined,
      result: nilOf(command),
    };
    // V8 would create the function in the old generation if it were assigned directly. The whole
    // wait would then survive each minor garbage collection.
    const discard = (): void => this.#discard(wait);
    answer.onDiscard = discard;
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
    if (this.#finished.length > 0) this.answerPoll();
    else this.#ringAfter(limits.heldReplyMs);
    return request;
  }

  /** Called whenever the client has sent something. */
  noteInput(): void {
    this.#heardMs = this.#options.clock.nowMs;
    if (!this.#isSilent) return;
    this.#isSilent = false;
    this.#options.turn.enqueue(this.#worker);
    this.#ringAfter(limits.silentConnectionMs);
  }

  /** Called at the end of a turn, so that all results of a commit share one reply. */
  beforeFlush(): void {
    if (this.#finished.length > 0) this.answerPoll();
    if (this.#share.isExcused()) this.#heardMs = this.#options.clock.nowMs;
  }

  answerPoll(): void {
    const request = this.#poll?.request;
    if (request === undefined) return;
    this.#poll = undefined;
    const waits = this.#finished.splice(0, limits.polledWaitCountMax);
    for (const wait of waits) this.#enter(wait, 'over');
    const withdraw = (): void => {
      for (const wait of waits) this.#withdrawLater(wait);
    };
    request.onDiscard = withdraw;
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
      this.#cancel(wait, nilOf(wait.command));
      if (hasJoined) this.#options.waits.withdraw(wait.request, this.#share);
    }
  }

  /** Ends all waits whose results aren't part of a reply yet. */
  endAll(reason: keyof typeof endings): void {
    const byPlace = [...this.#byOwner].flatMap(([, places]) => [...places.values()]);
    for (const wait of new Set(byPlace)) {
      const { state } = wait;
      if (state === 'finished' && !this.#active.has(wait)) continue;
      if (state !== 'trying' && state !== 'passed') this.#withdrawLater(wait);
      this.#cancel(wait, endings[reason]);
    }
    this.answerPoll();
  }

  /** Gives the replies that have been held back for too long, and notices a silent client. */
  ring(): void {
    const { nowMs } = this.#options.clock;
    for (const [wait, sinceMs] of [...this.#joining]) {
      if (sinceMs + limits.heldReplyMs <= nowMs) this.#confirm(wait);
      else this.#ringAfter(limits.heldReplyMs, sinceMs);
    }
    const polledMs = this.#poll?.sinceMs ?? Number.POSITIVE_INFINITY;
    if (polledMs + limits.heldReplyMs <= nowMs) this.answerPoll();
    else this.#ringAfter(limits.heldReplyMs, polledMs);
    if (this.#isSilent || this.#active.size + this.#passed.length === 0) return;
    if (this.#share.isExcused()) this.#heardMs = nowMs;
    // The clock shows the time of the last tick, so the client was heard up to a tick later.
    const silentMs = limits.silentConnectionMs + timing.tickMs;
    if (this.#heardMs + silentMs <= nowMs) this.#passOver();
    else this.#ringAfter(silentMs, this.#heardMs);
  }

  #ringAfter(ms: number, sinceMs = this.#options.clock.nowMs): void {
    this.#options.alarms.add(this, sinceMs + ms);
  }

  #try(wait: AsyncWait): void {
    const place = placeOf(wait.work.db, wait.call.keys[0] ?? '');
    if (wait.call.isPlain && wait.refusal === undefined) this.#trying.set(place, wait);
    const run = wait.isBehind ? new Request({ kind: 'read-index' }) : wait.request;
    run.onDone((reply) => {
      this.#endTry(wait);
      const isTaken = reply.kind === (wait.isBehind ? 'integer' : nilOf(wait.command).kind);
      const isEarly = reply.kind === 'error' && findErrorKind(reply.text) === 'recovering';
      const mustWait = isTaken || (isEarly && wait.call.waitMs > 0);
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

  #findRefusal(wait: AsyncWait): Reply | undefined {
    const isFull = this.#count >= limits.asyncWaitCountMax || this.#bytes > limits.waitingBytesMax;
    return wait.refusal ?? (isFull ? TOO_MANY_WAITS : this.#options.waits.room.findRefusal(wait));
  }

  #join(wait: AsyncWait): void {
    this.#enter(wait, 'joining');
    this.#ringAfter(limits.heldReplyMs);
    this.#submit(wait, NEW_TICKET, undefined);
  }

  #submit(wait: AsyncWait, ticket: Ticket, endMs: number | undefined): void {
    const { waits, turn, submit } = this.#options;
    const { request, call } = wait;
    request.delay.earliestMs = turn.nowMs;
    request.onDone((reply) => {
      // A wait that was passed over gets its result only from its next request.
      if (wait.request === request && wait.state !== 'passed') this.#finish(wait, reply);
    });
    waits.watch(request, { ms: call.waitMs, endMs, ticket, onParked: () => this.#confirm(wait) });
    submit(wait.queue, request, undefined);
  }

  #confirm(wait: AsyncWait): void {
    if (wait.state !== 'joining') return;
    this.#enter(wait, 'queued');
    wait.answer.finish(QUEUED);
  }

  #finish(wait: AsyncWait, result: Reply): void {
    if (wait.state === 'finished' || wait.state === 'over') return;
    wait.result = result;
    // Later commands may have passed it, which only `QUEUED` allows.
    if (wait.isBehind) this.#confirm(wait);
    if (wait.state === 'queued' || wait.state === 'passed') {
      this.#enter(wait, 'finished');
      if (!mayHaveLocks(wait.request)) this.#active.delete(wait);
      this.#finished.push(wait);
      this.#share.noteResult();
    } else {
      this.#enter(wait, 'over');
      wait.answer.finish(result);
    }
  }

  /** Replaces the wait's result. A run in the connection's chain keeps its token, though. */
  #cancel(wait: AsyncWait, result: Reply): void {
    this.#unindex(wait);
    this.#endTry(wait);
    wait.refusal = result;
    wait.result = result;
    if (wait.state !== 'trying') this.#finish(wait, result);
    this.#active.delete(wait);
  }

  /** Changes the state, and with it all counts. */
  #enter(wait: AsyncWait, state: WaitState): void {
    const from = wait.state;
    wait.state = state;
    const change = Number(isCounted(state)) - Number(isCounted(from));
    this.#count += change;
    this.#bytes += change * bytesOf(wait);
    assert(
      this.#count > 0 || this.#bytes === 0,
      'a connection without waits has no bytes for them',
    );
    const { waits, clock } = this.#options;
    if (needsRoom(state) !== needsRoom(from)) waits.room.change(wait, needsRoom(state) ? 1 : -1);
    if (from === 'joining') this.#joining.delete(wait);
    if (state === 'joining') this.#joining.set(wait, clock.nowMs);
    else if (state === 'queued') this.#active.add(wait);
    if (state === 'passed' || state === 'over') this.#active.delete(wait);
    if (state === 'over') this.#unindex(wait);
  }

  #passOver(): void {
    this.#isSilent = true;
    const waits = [...this.#active];
    for (const wait of waits) {
      this.#enter(wait, 'passed');
      this.#withdrawLater(wait);
    }
    for (const wait of waits.reverse()) this.#passed.push(wait);
    this.#finished = this.#finished.filter(({ state }) => state === 'finished');
  }

  #discard(wait: AsyncWait): void {
    if (wait.state === 'trying') this.#options.waits.withdrawAfterRun(wait.request);
    else this.#withdrawLater(wait);
  }

  #withdrawLater({ request }: AsyncWait): void {
    this.#withdrawn.push(request);
    this.#unconfirmedCount += 1;
    this.#options.turn.enqueue(this.#worker);
  }

  /** Withdraws requests or lets waits return, for one turn. */
  #work(): void {
    const { turn } = this.#options;
    for (let left = turn.quota; left > 0 && !turn.isOver; left -= 1) {
      if (!this.#withdrawOne() && !this.#returnOne()) return;
      turn.readClock();
    }
    turn.enqueue(this.#worker);
  }

  /** Begins with the last wait, so that a released lock doesn't pass through all the others. */
  #withdrawOne(): boolean {
    const { waits, turn } = this.#options;
    const request = this.#withdrawn.pop();
    if (request === undefined) return false;
    waits.withdraw(request, undefined, () => {
      this.#unconfirmedCount -= 1;
      if (this.#unconfirmedCount === 0 && this.#passed.length > 0) turn.enqueue(this.#worker);
    });
    return true;
  }

  /**
   * A wait returns only after its old request has ended. Otherwise, it could meet the old grant and
   * take it for a lease that its owner already had, which no later withdrawal would release.
   */
  #returnOne(): boolean {
    const mayReturn = !this.#isSilent && this.#unconfirmedCount === 0;
    const wait = mayReturn ? this.#passed.pop() : undefined;
    if (wait?.state !== 'passed') return wait !== undefined;
    const { ticket = NEW_TICKET, wait: terms } = wait.request;
    wait.request = new Request(
      { ...wait.work, requestId: this.#options.nextRequestId() },
      wait.command,
    );
    this.#enter(wait, 'queued');
    this.#submit(wait, ticket, terms.endMs);
    return true;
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
