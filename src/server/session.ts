import type { Duplex } from 'node:stream';
import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import {
  type QueuedCommand,
  type SessionBuffers,
  type SessionContext,
  type SessionPort,
  subscriptionCount,
  type TrackingMode,
  type Transaction,
  type WatchedKey,
} from '../commands/context.ts';
import { discoveryOf } from '../commands/server/discovery.ts';
import type { Handshake } from '../commands/server/presentation.ts';
import type { Account } from '../commands/users/users.ts';
import { Outcome, withListener } from '../partition/outcome.ts';
import { error, NONE, type Reply } from '../resp/reply.ts';
import {
  argumentOverheadBytes,
  type ParserLimits,
  RequestParser,
  type Violation,
} from '../resp/request-parser.ts';
import type { RouterPort } from '../routing/router.ts';
import type { Pace } from '../scheduler/run-times.ts';
import type { SlowRequests, SlowSession } from '../scheduler/slow-requests.ts';
import { busyRunCount, type Turn } from '../scheduler/turn.ts';
import type { CloseReason, SessionObserver } from '../telemetry/process-observer.ts';
import type { Dispatcher, DispatchSession } from './dispatch.ts';
import { isTimeout } from './keep-alive.ts';
import { type OutputLimits, SessionOutput } from './output.ts';
import type { SessionRegistry } from './session-registry.ts';
import type { Subscriptions } from './subscriptions.ts';
import {
  type FailedLogins,
  loginDelayMs,
  type UnauthenticatedSession,
  type UnauthenticatedSessions,
} from './unauthenticated.ts';

/**
 * The server's side of one client connection.
 *
 * A request takes these steps:
 *
 * 1. `read` passes bytes from the socket to the parser.
 * 2. `work` takes complete requests from the parser and hands each to the `Dispatcher`. It runs
 *    immediately if the turn has time left, and otherwise when this session reaches the front of
 *    the queue.
 * 3. The dispatcher runs the command and calls `reply`, or `replyLater` if the reply has to wait
 *    for the log.
 * 4. `flush`, at the end of the turn, writes all replies that are ready, in request order.
 *
 * `work` stops while the client doesn't read its replies, while too many replies wait for the log,
 * and while a slow request runs. If too many request bytes accumulate in the meantime, the session
 * stops reading from its socket.
 */
export class Session implements DispatchSession, SlowSession, UnauthenticatedSession {
  readonly id: number;
  readonly peerAddress: string;
  readonly peerHost: string;
  readonly localAddress: string;
  readonly usesTls: boolean;
  readonly isInternal: boolean;
  readonly connectedAtMs: number;
  /** Passed to commands that run in the session. */
  readonly context: SessionContext;
  lastActiveAtMs: number;
  lastCommandName = '';
  db = 0;
  account: Account;
  passwordHash: ByteString = '';
  name: ByteString = '';
  handshake: Handshake = 'started';
  usedKeysAtMicros = 0;
  stagedRole: SessionPort['stagedRole'];
  noEvict = false;
  noTouch = false;
  tracking: TrackingMode | undefined;
  author: ByteString = '';
  replyMode: SessionPort['replyMode'] = 'on';
  transaction: Transaction | undefined;
  readonly watchedKeys: WatchedKey[] = [];
  readonly channels = new Set<ByteString>();
  readonly shardChannels = new Set<ByteString>();
  readonly patterns = new Set<ByteString>();
  /** Whether the session is queued for its turn to run requests. */
  isQueued = false;
  longRunCount = busyRunCount;
  /** Wall-clock time in ms at which `closeAfterReply` was called; 0 before. */
  closingSinceMs = 0;
  hasTimedOut = false;

  readonly #services: SessionServices;
  readonly #stream: Duplex;
  readonly #parser: RequestParser;
  readonly #output: SessionOutput;
  /**
   * `closing`: runs no more requests, but still writes replies. `ended`: has written all replies
   * and ended its side of the stream.
   */
  #state: 'open' | 'closing' | 'ended' | 'closed' = 'open';
  #authenticated = true;
  #libraryName: ByteString = '';
  #libraryVersion: ByteString = '';
  #isStalled = false;
  /** Whether `flush` will be called at the end of this turn. */
  #isFlushQueued = false;
  /** Whether requests are waiting, see `#mustWait`. */
  #isCongested = false;
  #isReadingPaused = false;
  #inputEnded = false;
  /** Whether bytes have arrived since the last `takeSignOfLife`, or it found the client excused. */
  #hasSignOfLife = false;
  /** How many more bytes to read and discard after a malformed request. */
  #discardableBytes = 0;
  /** The outcome of the running command, if the command created it itself. */
  #outcome: Outcome | undefined;
  /** Outcomes in flight whose replies CLIENT REPLY suppresses. */
  #suppressedCount = 0;
  /** The slow request that is waiting or running. */
  #slow: SlowRequest | undefined;
  /** The outcome of a command that waits for its keys to change. No request runs meanwhile. */
  #waiting: Outcome | undefined;
  /** Called when the slow request that is being dispatched has its outcome. */
  #onSlowOutcome: (() => void) | undefined;
  /** Delays the reply to a wrong password; see `#isSuspended`. */
  #loginDelay: NodeJS.Timeout | undefined;
  /** Memory used by `watchedKeys`. */
  #watchedKeyBytes = 0;

  constructor({ stream, services, ...options }: SessionOptions) {
    const { limits, observer, server, commands } = services;
    this.id = services.registry.nextId();
    this.peerAddress = options.peerAddress;
    this.peerHost = options.peerAddress.slice(0, options.peerAddress.lastIndexOf(':'));
    this.localAddress = options.localAddress;
    this.usesTls = options.usesTls === true;
    this.isInternal = options.isInternal === true;
    this.connectedAtMs = services.wallMs();
    this.lastActiveAtMs = this.connectedAtMs;
    this.context = { session: this, server, commands, meter: server.timeLimit };
    this.account = options.account ?? server.users.default;
    this.#services = services;
    this.#stream = stream;
    this.#parser = new RequestParser(limits.parser);
    this.#output = new SessionOutput({
      stream,
      limits,
      onWritable: () => this.#queueFlush(),
      onWritten: (bytes) => observer.bytesSent(bytes),
    });
    this.authenticated = options.authenticated;
    services.registry.add(this);
    observer.sessionOpened(this);
    stream.on('data', (chunk: Buffer) => this.read(chunk, chunk.length));
    stream.on('end', () => this.#endInput());
    stream.on('error', (failure) => {
      this.hasTimedOut = isTimeout(failure);
      this.close('connection error');
    });
    stream.on('close', () => this.close('closed by the client'));
  }

  /** Parses the first `length` bytes of `buffer`, which the caller may overwrite afterwards. */
  read(buffer: Buffer, length: number): void {
    const { limits, observer, turn, wallMs } = this.#services;
    observer.bytesReceived(length);
    this.#hasSignOfLife = true;
    if (this.#state !== 'open') return this.#discard(length);
    this.lastActiveAtMs = wallMs();
    this.#parser.feed(buffer, length);
    if (this.#authenticated && !this.#isBlocked()) turn.offer(this);
    else this.#queueWork();
    this.#parser.keepRest();
    const { pendingBytes } = this.#parser;
    // The limit doesn't include the argument that is still incomplete.
    const incompleteBytesMax = this.#authenticated ? limits.parser.argumentBytesMax : 0;
    if (pendingBytes > this.#queryBytesMax() + incompleteBytesMax) {
      this.close('query buffer limit exceeded');
    } else if (this.#isBlocked() && pendingBytes > limits.readAheadBytesMax && !this.isWaiting) {
      this.#pauseReading();
    }
  }

  /** Runs requests until none is left, the turn is over, or this session has used up its share. */
  work(): void {
    const { dispatcher, turn, unauthenticated } = this.#services;
    dispatcher.beginRequests();
    let left = this.#authenticated ? turn.share : unauthenticated.share;
    for (; this.#state === 'open'; left -= 1) {
      this.#isCongested = this.#mustWait();
      if (this.#isCongested || this.#isSuspended()) return;
      if (left === 0 || turn.isOver) {
        if (!this.#authenticated) unauthenticated.countExcess(this);
        return this.#queueWork();
      }
      const args = this.#parser.next();
      if (args !== undefined) {
        dispatcher.dispatch(this, args);
        if (this.#slow !== undefined) return;
        if (this.isWaiting) {
          if (this.replyMode !== 'on') this.#advanceReplyMode();
          return;
        }
      } else {
        const excess = this.#parser.takeExcess();
        if (excess === undefined) return this.#finishRequests();
        dispatcher.rejectOversized(this, excess);
      }
      if (this.replyMode !== 'on') this.#advanceReplyMode();
    }
    this.#releaseIfClosed();
  }

  reply(reply: Reply): void {
    // CLIENT REPLY doesn't suppress subscription confirmations: they count as messages.
    if (this.replyMode === 'on' || reply.kind === 'several') this.#output.add(reply);
  }

  replyLater(outcome: Outcome): void {
    if (outcome.wait !== undefined && !outcome.ready) return this.#waitFor(outcome);
    const onSlowOutcome = this.#onSlowOutcome;
    if (onSlowOutcome === undefined || outcome.ready) return this.#addOutcome(outcome);
    this.#onSlowOutcome = undefined;
    this.#addOutcome(withListener(outcome, onSlowOutcome));
  }

  push(reply: Reply): void {
    if (this.#state !== 'open') return;
    this.#output.add(reply);
    // The message overtakes the reply of a command that waits; see `SessionOutput`.
    if (this.isWaiting) this.#queueFlush();
  }

  afterReplies(action: () => void, bytes: number): void {
    if (this.#state === 'open') this.#output.addAction(action, bytes);
  }

  get hasLargeReplies(): boolean {
    return this.#output.isLarge;
  }

  /** Writes the replies that are ready, and resumes requests that were waiting for this. */
  flush(): void {
    this.#isFlushQueued = false;
    if (this.#state === 'closed' || this.#isSuspended()) return;
    this.#output.flush();
    if (this.#output.overflowed) return this.close('output buffer limit exceeded');
    if (this.#state === 'closing') {
      this.#endStreamIfIdle();
    } else if (this.#isCongested && !this.#mustWait()) {
      this.#isCongested = false;
      this.#queueWork();
    }
    this.#queueSlowIfIdle();
  }

  postpone(args: readonly ByteString[], pace: Exclude<Pace, 'quick'>): void {
    let bytes = argumentOverheadBytes * args.length;
    for (const arg of args) bytes += arg.length;
    this.#slow = { args, bytes, queue: this.#services.turn.slowRequests[pace], isQueued: false };
    this.#queueSlowIfIdle();
  }

  runSlow(onOutcome: () => void): void {
    const { dispatcher } = this.#services;
    const finish = (): void => {
      this.#slow = undefined;
      onOutcome();
      this.#queueWork();
    };
    if (this.#slow === undefined || this.#state !== 'open') return finish();
    this.#onSlowOutcome = finish;
    dispatcher.beginRequests();
    dispatcher.dispatch(this, this.#slow.args);
    this.#releaseIfClosed();
    if (this.replyMode !== 'on') this.#advanceReplyMode();
    if (this.#onSlowOutcome === undefined) return;
    // The reply was ready immediately, so `replyLater` didn't register `finish`.
    this.#onSlowOutcome = undefined;
    finish();
  }

  executeTransaction(queue: readonly QueuedCommand[]): Reply {
    this.#outcome = this.#services.router.executeTransaction(this, queue);
    return NONE;
  }

  watch(keys: readonly ByteString[]): Reply {
    const { watchedKeys } = this;
    const knownCount = watchedKeys.length;
    this.#outcome = this.#services.router.watch(this, keys);
    // The router may have emptied `watchedKeys` without notifying the session.
    if (knownCount === 0) this.#watchedKeyBytes = 0;
    for (let at = knownCount; at < watchedKeys.length; at += 1) {
      this.#watchedKeyBytes += watchOverheadBytes + (watchedKeys[at]?.key.length ?? 0);
    }
    return NONE;
  }

  unwatch(): void {
    if (this.watchedKeys.length > 0) this.#services.router.unwatch(this);
  }

  get isWaiting(): boolean {
    return this.#waiting !== undefined;
  }

  takeSignOfLife(): boolean {
    const isRunning = this.isQueued || this.#slow !== undefined || this.#isSuspended();
    const isExcused = isRunning || this.isWaiting || !this.#output.settled || this.#isReadingPaused;
    const hasSignOfLife = this.#hasSignOfLife || isExcused;
    // The excuse ends at some time before the next call.
    this.#hasSignOfLife = isExcused;
    return hasSignOfLife;
  }

  endWait(reply?: Reply): boolean {
    return this.#waiting?.wait?.end(reply) === true;
  }

  deferReply(): (reply: Reply) => void {
    const outcome = new Outcome(NONE, 1);
    this.#outcome = outcome;
    return (reply) => outcome.replace(reply);
  }

  takeOutcome(): Outcome | undefined {
    const outcome = this.#outcome;
    this.#outcome = undefined;
    return outcome;
  }

  get authenticated(): boolean {
    return this.#authenticated;
  }

  set authenticated(authenticated: boolean) {
    const { limits, unauthenticated } = this.#services;
    this.#authenticated = authenticated;
    this.#parser.limits = authenticated ? limits.parser : limits.unauthenticatedParser;
    this.#output.bytesMax = authenticated
      ? limits.outputBytesMax
      : limits.unauthenticatedOutputBytesMax;
    if (authenticated) unauthenticated.remove(this);
    else unauthenticated.add(this);
  }

  failLogin(): void {
    const { failedLogins, observer, wallMs } = this.#services;
    const count = failedLogins.add(this.peerHost, wallMs());
    observer.loginFailed(this, count);
    clearTimeout(this.#loginDelay);
    this.#loginDelay = setTimeout(() => {
      this.#loginDelay = undefined;
      this.#queueFlush();
      this.#queueWork();
    }, loginDelayMs(count));
  }

  get clientLibraryName(): ByteString {
    return this.#libraryName;
  }

  set clientLibraryName(name: ByteString) {
    this.#libraryName = name;
    this.#isStalled ||= discoveryOf(this.context.server).stalls(this);
  }

  get clientLibraryVersion(): ByteString {
    return this.#libraryVersion;
  }

  set clientLibraryVersion(version: ByteString) {
    this.#libraryVersion = version;
    this.#isStalled ||= discoveryOf(this.context.server).stalls(this);
  }

  /** Whether the handshake gets no reply, so that the client looks for another node. */
  get isStalled(): boolean {
    return this.#isStalled;
  }

  endStall(): void {
    if (!this.#isStalled) return;
    this.#isStalled = false;
    this.#queueFlush();
    this.#queueWork();
  }

  get protocol(): 2 | 3 {
    return this.#output.protocol;
  }

  set protocol(protocol: 2 | 3) {
    this.#output.protocol = protocol;
  }

  /**
   * Whether the session has no idle timeout. As in Redis, this applies to clients that wait for
   * messages or a reply. It also applies to clients whose locks end with the connection. Sessions
   * of HTTP requests end with the request.
   */
  get mayBeIdle(): boolean {
    const isListening = subscriptionCount(this) > 0 || this.#services.observer.monitors.has(this);
    return this.isInternal || this.isWaiting || isListening || this.holdsLocks;
  }

  get holdsLocks(): boolean {
    return this.#services.router.holdsLocks(this);
  }

  get queryBytes(): number {
    return this.#parser.pendingBytes;
  }

  get outputBytes(): number {
    return this.#output.bytes;
  }

  get buffers(): SessionBuffers {
    const { bufferedBytes, freeBytes, argumentBytes } = this.#parser;
    const { readyBytes, waitingCount, waitingBytes } = this.#output;
    return {
      queryBytes: bufferedBytes,
      queryFreeBytes: freeBytes,
      argumentBytes: argumentBytes + (this.#slow?.bytes ?? 0),
      watchedKeyBytes: this.watchedKeys.length === 0 ? 0 : this.#watchedKeyBytes,
      replyBytes: readyBytes,
      waitingReplyCount: waitingCount,
      waitingReplyBytes: waitingBytes,
    };
  }

  get closing(): boolean {
    return this.#state !== 'open';
  }

  closeAfterReply(): void {
    if (this.#state !== 'open') return;
    this.#state = 'closing';
    this.closingSinceMs = this.#services.wallMs();
    this.endWait(NONE);
    this.#queueFlush();
  }

  destroy(reason: CloseReason = 'closed by a command'): void {
    this.close(reason);
  }

  /** Closes the connection now, without waiting for replies. Later calls have no effect. */
  close(reason: CloseReason): void {
    if (this.#state === 'closed') return;
    this.#state = 'closed';
    const { registry, observer, unauthenticated } = this.#services;
    this.#release();
    clearTimeout(this.#loginDelay);
    unauthenticated.remove(this);
    registry.remove(this);
    this.#stream.destroy();
    observer.sessionClosed(this, reason);
  }

  /** Runs no further requests until a command that waits for its keys has its reply. */
  #waitFor(outcome: Outcome): void {
    this.#waiting = outcome;
    // The end of input must end the wait, even if it came earlier or is still unread.
    if (this.#inputEnded) return this.close('closed by the client');
    this.#resumeReading();
    // Other slow requests don't wait for this one: `runSlow` finishes it at once.
    const resumed = withListener(outcome, () => {
      this.#waiting = undefined;
      this.lastActiveAtMs = this.#services.wallMs();
      this.#queueWork();
    });
    this.#addOutcome(resumed);
  }

  #addOutcome(outcome: Outcome): void {
    if (this.replyMode === 'on') return this.#output.addOutcome(outcome);
    if (outcome.ready) return;
    this.#suppressedCount += 1;
    outcome.onReady(() => {
      this.#suppressedCount -= 1;
      this.#queueFlush();
    });
  }

  /** Whether requests have to wait until the client reads its replies or the log catches up. */
  #mustWait(): boolean {
    const { heldReplyCountMax } = this.#services.limits;
    return this.#output.congested || this.#suppressedCount >= heldReplyCountMax;
  }

  /** Whether requests have to wait, or the session is already queued to run them. */
  #isBlocked(): boolean {
    return (
      this.isQueued ||
      this.#isCongested ||
      this.isWaiting ||
      this.#slow !== undefined ||
      this.#isSuspended()
    );
  }

  /** Whether the session runs no requests and writes nothing. */
  #isSuspended(): boolean {
    return this.#loginDelay !== undefined || this.#isStalled;
  }

  /** Queues this session, so that `work` is called when its turn comes. */
  #queueWork(): void {
    if (this.#state !== 'open' || this.#isBlocked()) return;
    if (this.#authenticated) this.#services.turn.enqueue(this);
    else this.#services.turn.unauthenticated.add(this);
  }

  /** Schedules `flush` for the end of this turn. */
  #queueFlush(): void {
    if (this.#isFlushQueued || this.#state === 'closed') return;
    this.#isFlushQueued = true;
    this.#services.turn.flushLater(this);
  }

  /**
   * Queues the slow request once no earlier request of this session is in flight. Otherwise, it
   * could overtake them on the way to the leader.
   */
  #queueSlowIfIdle(): void {
    const slow = this.#slow;
    if (slow === undefined || slow.isQueued) return;
    if (!this.#output.settled || this.#suppressedCount > 0) return;
    slow.isQueued = true;
    slow.queue.add(this);
  }

  /** Called when the parser has no complete request left. */
  #finishRequests(): void {
    const { violation } = this.#parser;
    if (violation !== undefined) this.#rejectViolation(violation);
    else if (this.#inputEnded) this.closeAfterReply();
    else this.#resumeReading();
  }

  #rejectViolation(violation: Violation): void {
    if (violation.kind === 'foreign') {
      return this.close(`the client sent ${violation.protocol}, not the Redis protocol`);
    }
    this.reply(error(violation.text));
    this.#discardableBytes = this.#queryBytesMax();
    this.#resumeReading();
    this.closeAfterReply();
  }

  /**
   * Discards bytes that arrive after a malformed request. If the socket were closed with unread
   * bytes, the client would get a connection reset instead of the error reply.
   */
  #discard(length: number): void {
    if (this.#discardableBytes === 0) return;
    this.#discardableBytes -= length;
    if (this.#discardableBytes <= 0) this.close('query buffer limit exceeded');
  }

  /** CLIENT REPLY SKIP suppresses only the reply to the next command. */
  #advanceReplyMode(): void {
    if (this.replyMode === 'skip') this.replyMode = 'on';
    else if (this.replyMode === 'skip-next') this.replyMode = 'skip';
  }

  /** The client has ended its side of the connection. It still gets all its replies. */
  #endInput(): void {
    this.#inputEnded = true;
    // As in Redis, a client that ends its side of the connection no longer waits.
    if (this.isWaiting) return this.close('closed by the client');
    if (this.#state === 'open' && !this.#isBlocked()) this.closeAfterReply();
    else if (this.#state === 'ended') this.close('closed by the client');
  }

  #endStreamIfIdle(): void {
    if (!this.#output.empty) return;
    this.#state = 'ended';
    // After a malformed request the client may still be writing. It gets time to read the error;
    // `SessionRegistry.sweep` limits that time.
    const mayStillWrite = this.#discardableBytes > 0 && !this.#inputEnded;
    this.#stream.end(() => {
      if (!mayStillWrite) this.close('closed by the client');
    });
  }

  /**
   * Cleans up again, because a transaction can close its own session and then subscribe or watch
   * keys.
   */
  #releaseIfClosed(): void {
    if (this.#state === 'closed') this.#release();
  }

  #release(): void {
    this.transaction = undefined;
    this.#waiting?.wait?.cancel();
    this.#services.router.releaseLocks(this);
    this.unwatch();
    this.#services.subscriptions.removeAll(this);
    if (this.tracking !== undefined) this.context.server.tracking.setMode(this, undefined);
    this.#services.observer.monitors.remove(this);
    this.#output.clear();
  }

  #pauseReading(): void {
    if (this.#isReadingPaused) return;
    this.#isReadingPaused = true;
    this.#stream.pause();
  }

  #resumeReading(): void {
    if (!this.#isReadingPaused) return;
    this.#isReadingPaused = false;
    this.#stream.resume();
  }

  #queryBytesMax(): number {
    const { limits, unauthenticated } = this.#services;
    return this.#authenticated ? limits.queryBytesMax : unauthenticated.queryBytesMax;
  }
}

interface SlowRequest {
  readonly args: readonly ByteString[];
  readonly bytes: number;
  readonly queue: SlowRequests;
  isQueued: boolean;
}

/** Memory that a watched key takes in addition to its name, here and in `WatchRegistry`. */
const watchOverheadBytes = 200;

export interface SessionOptions {
  readonly stream: Duplex;
  readonly peerAddress: string;
  readonly localAddress: string;
  /** False by default. */
  readonly usesTls?: boolean;
  /** Whether the session runs the commands of an HTTP request. False by default. */
  readonly isInternal?: boolean;
  /** The account of the client's certificate; that of `default` if it has none. */
  readonly account?: Account | undefined;
  /** True if the server has no password, or the client has an account. */
  readonly authenticated: boolean;
  readonly services: SessionServices;
}

/** Objects that all sessions of a process share. */
export interface SessionServices {
  readonly dispatcher: Dispatcher;
  readonly router: RouterPort;
  readonly registry: SessionRegistry;
  readonly subscriptions: Subscriptions;
  readonly turn: Turn;
  readonly unauthenticated: UnauthenticatedSessions;
  readonly failedLogins: FailedLogins;
  readonly observer: SessionObserver;
  readonly limits: SessionLimits;
  readonly server: SessionContext['server'];
  readonly commands: SessionContext['commands'];
  /** Returns the wall-clock time in milliseconds since 1970. */
  readonly wallMs: () => number;
}

/** Limits of one session. Tests use smaller ones. */
export interface SessionLimits extends OutputLimits {
  readonly queryBytesMax: number;
  readonly readAheadBytesMax: number;
  readonly unauthenticatedOutputBytesMax: number;
  readonly parser: ParserLimits;
  readonly unauthenticatedParser: ParserLimits;
}

const { inlineBytesMax } = limits;

export const sessionLimits: SessionLimits = {
  queryBytesMax: limits.queryBytesMax,
  readAheadBytesMax: limits.readAheadBytesMax,
  unauthenticatedOutputBytesMax: limits.unauthenticatedOutputBytesMax,
  outputBytesMax: limits.outputBytesMax,
  outputPauseBytes: limits.outputPauseBytes,
  /** Enough to keep the log busy during an fsync. More would only queue at the leader. */
  heldReplyCountMax: limits.requestsPerTurnMax,
  parser: {
    argumentCountMax: limits.argumentCountMax,
    argumentBytesMax: limits.argumentBytesMax,
    requestBytesMax: limits.queryBytesMax,
    inlineBytesMax,
    authenticated: true,
  },
  unauthenticatedParser: {
    argumentCountMax: limits.unauthenticatedArgumentCountMax,
    argumentBytesMax: limits.unauthenticatedArgumentBytesMax,
    requestBytesMax: limits.unauthenticatedQueryBytesMax,
    inlineBytesMax,
    authenticated: false,
  },
};
