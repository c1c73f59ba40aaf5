import { AssertionError, assert } from '../base/errors.ts';
import type { Command, CommandTable, PartitionCommand } from '../commands/command.ts';
import { bytesOfWork, NEW_TICKET, type Ticket, type Work } from '../commands/connection/work.ts';
import type { FailedCall } from '../commands/context.ts';
import type { ReceiptOrder } from '../partition/receipts.ts';
import type { Loss, Waiter } from '../partition/waiter.ts';
import { Delay } from '../policies/late/delay.ts';
import { type ErrorReply, NONE, type Reply, replyBytes } from '../resp/reply.ts';
import type { Chain } from './chain.ts';

/*
 * The life cycle of a request:
 *
 *   new      → queued     it joins the chain of its connection
 *   queued   → withheld   it has run on this node
 *            → sent       another node leads its partition
 *            → parked     it has run on this node, and waits for its keys to change
 *   sent     → parked     the same, at the leader
 *   parked   → withheld   its keys have changed, or its time is over
 *   withheld → doubted    this node no longer leads, and can't say whether it took effect
 *
 *   sent, parked, withheld, doubted → queued     it has to run again
 *   any of these → answered → done               it has the leader's reply, or an error
 *
 * The dispatcher creates a request, and the connection writes its reply once it is done. From
 * `queued` until it is answered, the request is in the `Chain` of its connection. A request that is
 * sent has a counterpart on the leader, which takes the same steps there.
 */
export type RequestState =
  /** It is in no chain. A command that no single leader answers stays here until it has a reply. */
  | 'new'
  | 'queued'
  | 'sent'
  /** A leader has queued it until its keys change. Only then does a client count as waiting. */
  | 'parked'
  /** Its reply is known, but something that it read or wrote can still be lost. */
  | 'withheld'
  | 'doubted'
  /** It has left its chain, and its steps are running; see `addStep`. */
  | 'answered'
  | 'done';

/** Turns the leader's reply into the client's. Must call `next` once, now or later. */
export type Step = (reply: Reply, next: (reply: Reply) => void) => void;

/** The wait of a client of this node. Only `ClientWaits` uses it. */
export interface ClientWait {
  /** How long it may last, and when that time is over. */
  readonly ms: number;
  endMs: number | undefined;
  /** Whether the leader that has parked it was asked to answer now. */
  isEnding: boolean;
  /** Whether its leader was asked to forget it. */
  isCancelled: boolean;
  /** Whether a disconnect leaves the lock alone, because the client already relies on it. */
  keepsGrant?: boolean;
  /** Called whenever a leader has parked it. */
  readonly onParked: (() => void) | undefined;
}

/** The connection that sent a request. */
interface ErrorReporter {
  reportError(reply: ErrorReply, args: FailedCall['args'], queue: FailedCall['queue']): void;
}

/** Work that a partition's leader runs exactly once, and its reply. */
export class Request implements Waiter {
  /**
   * V8 fixes the size of a class's objects after the seventh. If the first six are gone by then, as
   * on a node that was idle, it leaves no room for fields, and makes each request a hash table.
   * One specimen isn't enough, because the first fraction in a field replaces its shape.
   */
  static readonly specimens: readonly Request[] = Array.from({ length: 7 }, () => new Request());
  /** The links of its chain. Only `Chain` changes them. */
  chain: Chain | undefined = undefined;
  previous: Request | undefined = undefined;
  next: Request | undefined = undefined;
  /** Orders the requests of a `ChainSet`. */
  position = 0;
  /** The time of arrival by the clock of `Turn`, and the time of failure by the `WaitClock`. */
  arrivalMicros = 0;
  deadlineMs = 0;
  /** Whether an attempt may have taken effect, although its reply is unknown. */
  mayHaveRun = false;
  /** Whether it has run out of its trial, so that it runs with the whole time limit. */
  isSlow = false;
  /** Whether it was rolled back because there was no room for its large reply. */
  needsRoom = false;
  /** How long it ran, plus the estimated time to store its changes. */
  micros = 0;
  /** Whether its connection still has to write its reply; see `noteWritten`. */
  isUnwritten = false;
  /** Called if its connection closes before the reply is written. */
  onDiscard: (() => void) | undefined = undefined;
  /** Undefined unless its work is a single command that this node knows. */
  readonly command: PartitionCommand | undefined;
  /** The memory that its arguments take. */
  readonly bytes: number;
  readonly delay = new Delay();
  /** Set if its reply must be recoverable from the log. */
  readonly receipt: ReceiptOrder | undefined;
  readonly #work: Work | undefined;
  #sentId = 0;
  #ticket: Ticket | undefined = undefined;
  #wait: ClientWait | undefined = undefined;
  #wasTried = false;
  #isEarly = false;
  #state: RequestState = 'new';
  #reply: Reply = NONE;
  #replyBytes = 0;
  #steps: Step[] | undefined = undefined;
  #onDone: ((reply: Reply) => void) | undefined = undefined;
  /** The arguments of `reportErrorTo`. A closure would cost every request an allocation. */
  #reporter: ErrorReporter | undefined = undefined;
  #args: FailedCall['args'] | undefined = undefined;
  #queue: FailedCall['queue'] = undefined;

  /** @param work undefined if this node computes the reply, possibly from other requests */
  constructor(work?: Work, command?: PartitionCommand, receipt?: ReceiptOrder) {
    this.receipt = receipt;
    this.command = command;
    this.#work = work;
    this.bytes = work === undefined ? 0 : bytesOfWork(work);
  }

  /** Looks up the command, if the work is one. */
  static of(work: Work, commands: CommandTable): Request {
    return new Request(work, findCommand(work, commands));
  }

  /** Returns a request that is already done. */
  static answered(reply: Reply): Request {
    const request = new Request();
    request.finish(reply);
    return request;
  }

  get work(): Work {
    if (this.#work !== undefined) return this.#work;
    throw new AssertionError('only requests with work join a chain');
  }

  /** The node that the client is connected to. */
  get nodeId(): number {
    return this.chain?.chainSet.nodeId ?? 0;
  }

  get state(): RequestState {
    return this.#state;
  }

  /** The reply. It may still change until the request is done. */
  get reply(): Reply {
    return this.#reply;
  }

  get replyBytes(): number {
    return this.#replyBytes;
  }

  get isDone(): boolean {
    return this.#state === 'done';
  }

  /** Whether it has left its chain. Answers that arrive later are ignored. */
  get isAnswered(): boolean {
    return this.#state === 'answered' || this.#state === 'done';
  }

  get mayWait(): boolean {
    return this.#ticket !== undefined;
  }

  /** Whether it is parked, or may be parked next. No later command of its connection may run. */
  get isOpenWait(): boolean {
    return this.#ticket !== undefined && isOpen(this.#state);
  }

  /**
   * Whether it fails if no leader runs it in time. A wait has its own time limit, and its end must
   * reach the leader, however long that takes.
   */
  get hasDeadline(): boolean {
    return this.#ticket === undefined && this.work.kind !== 'end-wait';
  }

  /** The id with which it was last sent to a leader. */
  get sentId(): number {
    return this.#sentId;
  }

  /** Set if the command may wait for its keys. It is `NEW_TICKET` until a leader has parked it. */
  get ticket(): Ticket | undefined {
    return this.#ticket;
  }

  /** Whether a leader has given it a place in its queue. */
  get hasTicket(): boolean {
    return this.#ticket !== undefined && this.#ticket.term !== NEW_TICKET.term;
  }

  get wait(): ClientWait {
    assert(this.#wait !== undefined, 'a client of this node may wait with the request');
    return this.#wait;
  }

  /** Whether it has run on this node or was sent. */
  get wasTried(): boolean {
    return this.#wasTried;
  }

  get isEarly(): boolean {
    return this.#isEarly;
  }

  allowWait(ticket: Ticket, wait?: ClientWait): void {
    this.#ticket = ticket;
    this.#wait = wait;
  }

  /** Adds a step between the leader's reply and the client's. Steps run in this order. */
  addStep(step: Step): this {
    assert(!this.isAnswered, 'steps are added before the reply');
    this.#steps ??= [];
    this.#steps.push(step);
    return this;
  }

  /** Adds a step that corrects the leader's reply before any other step reads it. */
  addFirstStep(step: Step): void {
    assert(!this.isAnswered, 'steps are added before the reply');
    this.#steps = [step, ...(this.#steps ?? [])];
  }

  /** Sets the only listener, which is called when the request becomes done. */
  onDone(listener: (reply: Reply) => void): this {
    this.#onDone = listener;
    return this;
  }

  /** Reports the final reply, now or later, if it is an error. */
  reportErrorTo(
    reporter: ErrorReporter,
    args: FailedCall['args'],
    queue: FailedCall['queue'],
  ): void {
    this.#reporter = reporter;
    this.#args = args;
    this.#queue = queue;
    if (this.#reply.kind === 'error' && this.isDone) reporter.reportError(this.#reply, args, queue);
  }

  /** Queues the request for its first attempt, or for another one after it took no effect. */
  queue(): void {
    assert(this.#state !== 'queued' && !this.isAnswered, 'an unanswered request is queued once');
    this.#enter('queued', NONE);
  }

  send(id: number): void {
    assert(this.#state === 'queued', 'only a queued request is sent');
    this.#sentId = id;
    this.#wasTried = true;
    this.#enter('sent', NONE);
  }

  /** @param reply the reply if the wait times out; unknown if another node has parked it */
  park(ticket: Ticket, reply: Reply = NONE): void {
    const state = this.#state;
    const isStarting = state === 'queued' || state === 'sent' || state === 'parked';
    assert(isStarting && this.mayWait, 'only a request that may wait is parked');
    this.#ticket = ticket;
    if (this.#wait !== undefined) this.#wait.isEnding = false;
    this.#wasTried = true;
    this.#enter('parked', reply);
    this.#wait?.onParked?.();
  }

  /** Keeps the reply of a run on this node until a partition calls `release` or `lose`. */
  withhold(reply: Reply, isEarly = false): void {
    assert(this.#state === 'queued' || this.#state === 'parked', 'a request runs once at a time');
    this.#wasTried = true;
    this.#isEarly = isEarly;
    this.#enter('withheld', reply);
  }

  doubt(): void {
    assert(this.#state === 'withheld', 'only the outcome of a run on this node is doubted');
    this.#enter('doubted', NONE);
  }

  release(): void {
    if (this.isAnswered) return;
    assert(this.#state === 'withheld', 'only a withheld request is released');
    // An early reply doesn't wait for the commit.
    if (!this.#isEarly) this.noteCommitted(this.delay.ranIndex);
    this.finish(this.#reply);
  }

  /** Called when its run is committed at this index; see `Chain.awaitedIndex`. */
  noteCommitted(index: number): void {
    // Only commands are judged, so a WATCH doesn't show that its client was still waiting.
    const wasAwaited = index > 0 && this.delay.state === 'in-time' && 'caller' in this.work;
    if (wasAwaited) this.chain?.noteAwaited(index);
  }

  lose(loss: Loss, reason: string): void {
    if (this.isAnswered) return;
    assert(
      this.#state === 'withheld' || this.#state === 'parked',
      'only a request that ran is lost',
    );
    this.chain?.lose(this, loss, reason);
  }

  /** Answers the request, and runs its steps. */
  finish(reply: Reply): void {
    assert(!this.isAnswered, 'a request is answered once');
    this.#enter('answered', reply);
    this.#continue(reply);
  }

  /** Until the connection has written or discarded the reply, it counts towards the share. */
  noteWritten(): void {
    if (!this.isUnwritten) return;
    this.isUnwritten = false;
    if (this.isDone) this.chain?.noteWritten(this);
  }

  #continue(reply: Reply): void {
    assert(this.#state === 'answered', 'a step continues once');
    const step = this.#steps?.shift();
    if (step !== undefined) return step(reply, (next) => this.#continue(next));
    this.#enter('done', reply);
    if (reply.kind === 'error') this.#reporter?.reportError(reply, this.#args ?? [], this.#queue);
    this.#onDone?.(reply);
  }

  #enter(state: RequestState, reply: Reply): void {
    const from = this.#state;
    const bytesBefore = this.#replyBytes;
    this.#state = state;
    if (reply !== this.#reply) {
      this.#reply = reply;
      this.#replyBytes = reply === NONE ? 0 : replyBytes(reply);
    }
    this.chain?.noteChange(this, from, this.#replyBytes - bytesBefore);
  }
}

export function isPartitionCommand(command: Command | undefined): command is PartitionCommand {
  return command !== undefined && command.runs !== 'session' && command.runs !== 'container';
}

export function findCommand(work: Work, commands: CommandTable): PartitionCommand | undefined {
  const command = work.kind === 'command' ? commands.find(work.args) : undefined;
  return isPartitionCommand(command) ? command : undefined;
}

/** Whether a request in this state still has to run, as far as this node knows. */
export function isOpen(state: RequestState): boolean {
  return state === 'queued' || state === 'sent' || state === 'parked' || state === 'doubted';
}
