import { type CloseReason, NO_CONNECTION, Session } from '../../src/commands/connection/session.ts';
import type { QueuedCommand, SessionContext } from '../../src/commands/context.ts';
import type { Subscriptions } from '../../src/connection/subscriptions.ts';
import { Outcome } from '../../src/partition/outcome.ts';
import { NONE, type Reply } from '../../src/resp/reply.ts';
import type { RouterPort } from '../../src/routing/router.ts';

/** The parts of a process that a session uses. */
export interface SessionHome {
  readonly context: Pick<SessionContext, 'server' | 'commands'>;
  readonly router: RouterPort;
  readonly subscriptions: Subscriptions;
  /** Queues a slow request, which runs after all other waiting requests. */
  serveLast(session: SimSession, args: readonly string[], reply: (reply: Reply) => void): void;
  /** Queues the requests that had to wait for a slow one. */
  resume(work: () => void): void;
  /** Called when the connection ends, to notify the process. */
  left(session: SimSession): void;
}

type OnReply = (reply: Reply) => void;
type OnDestroy = (reason: CloseReason | undefined) => void;

/**
 * The node's end of a simulated client connection. It replaces `server/session.ts`, without sockets
 * or encoding. Replies are sent in the order of the requests. As in the real session, a slow
 * request waits for the earlier replies, and later requests wait for its reply.
 */
export class SimSession {
  readonly id: number;
  readonly session: Session;
  readonly #onPush: OnReply;
  readonly #waiting: { readonly outcome: Outcome; readonly onReply: OnReply }[] = [];
  /** Dispatches the requests that wait for a slow one. */
  readonly #unread: (() => void)[] = [];
  #isBlocked = false;
  /** Queues the slow request, once the earlier ones have their replies. */
  #queueSlow: (() => void) | undefined;
  #home: SessionHome | undefined;
  #outcome: Outcome | undefined;
  #onReply: OnReply = () => undefined;
  #closed = false;
  #hasSignOfLife = false;

  /**
   * @param onPush receives push messages
   * @param onDestroy called when the node closes the connection
   */
  constructor(
    id: number,
    onPush: OnReply = () => undefined,
    onDestroy: OnDestroy = () => undefined,
  ) {
    this.id = id;
    const connection = Object.create(NO_CONNECTION, { isWaiting: { get: () => this.isWaiting } });
    this.session = new Session(
      Object.assign(connection, {
        executeTransaction: this.executeTransaction.bind(this),
        watch: this.watch.bind(this),
        unwatch: this.unwatch.bind(this),
        deferReply: this.deferReply.bind(this),
        endWait: this.endWait.bind(this),
        takeSignOfLife: this.takeSignOfLife.bind(this),
        push: this.push.bind(this),
        close: onDestroy,
      }),
      { id, peerAddress: '198.51.100.1:40000' },
    );
    this.session.protocol = 3;
    this.#onPush = onPush;
  }

  /** Connects the session to its process, which never changes. */
  connect(home: SessionHome): void {
    this.#home ??= home;
  }

  get context(): SessionContext {
    const { context } = this.#reached;
    return {
      session: this.session,
      caller: this.session,
      ...context,
      meter: context.server.timeLimit,
    };
  }

  get waitingCount(): number {
    return this.#waiting.length;
  }

  /** Dispatches a request now, or after the slow request before it. */
  read(dispatch: () => void): void {
    this.#hasSignOfLife = true;
    if (this.#isBlocked || this.#unread.length > 0) this.#unread.push(dispatch);
    else dispatch();
  }

  /** Receives the reply to the next dispatched request. */
  expect(onReply: OnReply): void {
    this.#onReply = onReply;
  }

  reply(reply: Reply): void {
    this.replyLater(new Outcome(reply));
  }

  /** Sends the outcome once it is ready and all earlier replies are sent. */
  replyLater(outcome: Outcome): void {
    this.#waiting.push({ outcome, onReply: this.#onReply });
    if (!outcome.ready) outcome.onReady(() => this.#flush());
    else this.#flush();
  }

  postpone(args: readonly string[]): void {
    const onReply = this.#onReply;
    this.#isBlocked = true;
    this.#queueSlow = () =>
      this.#reached.serveLast(this, args, (reply) => {
        onReply(reply);
        this.#isBlocked = false;
        if (this.#unread.length > 0) this.#reached.resume(() => this.#readOn());
      });
    this.#flush();
  }

  takeOutcome(): Outcome | undefined {
    const outcome = this.#outcome;
    this.#outcome = undefined;
    return outcome;
  }

  /** Closes the connection and drops all replies. */
  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#home?.left(this);
  }

  /** Called when the process notices that the connection has ended. */
  cleanUp(): void {
    this.session.transaction = undefined;
    for (const { outcome } of this.#waiting) outcome.wait?.cancel();
    this.#home?.router.releaseLocks(this.session);
    this.unwatch();
    this.#home?.subscriptions.removeAll(this.session);
  }

  get closed(): boolean {
    return this.#closed;
  }

  deferReply(): OnReply {
    const outcome = new Outcome(NONE, 1);
    this.#outcome = outcome;
    return (reply) => outcome.replace(reply);
  }

  executeTransaction(queue: readonly QueuedCommand[]): Reply {
    this.#outcome = this.#reached.router.executeTransaction(this.session, queue);
    return NONE;
  }

  watch(keys: readonly string[]): Reply {
    this.#outcome = this.#reached.router.watch(this.session, keys);
    return NONE;
  }

  get isWaiting(): boolean {
    return this.#waiting.some(({ outcome }) => outcome.wait !== undefined && !outcome.ready);
  }

  takeSignOfLife(): boolean {
    const isExcused = this.#isBlocked || this.#unread.length + this.#waiting.length > 0;
    const hasSignOfLife = this.#hasSignOfLife || isExcused;
    this.#hasSignOfLife = isExcused;
    return hasSignOfLife;
  }

  endWait(reply?: Reply): boolean {
    return this.#waiting.some(({ outcome }) => outcome.wait?.end(reply) === true);
  }

  unwatch(): void {
    if (this.session.watchedKeys.length > 0) this.#reached.router.unwatch(this.session);
  }

  push(reply: Reply): void {
    if (!this.#closed) this.#onPush(reply);
  }

  get #reached(): SessionHome {
    if (this.#home === undefined) throw new RangeError(`session ${this.id} is not connected`);
    return this.#home;
  }

  #readOn(): void {
    while (!this.#isBlocked && !this.#closed && this.#unread.length > 0) this.#unread.shift()?.();
  }

  #flush(): void {
    this.#sendReplies();
    const queueSlow = this.#queueSlow;
    if (queueSlow === undefined || this.#waiting.length > 0) return;
    this.#queueSlow = undefined;
    queueSlow();
  }

  #sendReplies(): void {
    for (;;) {
      const first = this.#waiting[0];
      if (first === undefined || !first.outcome.ready) return;
      this.#waiting.shift();
      // As with a socket, the reply can't be written once the connection is closed.
      if (this.#closed) first.outcome.wait?.cancel();
      else first.onReply(first.outcome.reply);
    }
  }
}
