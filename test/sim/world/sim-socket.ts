import type { ByteString } from '../../../src/base/byte-string.ts';
import type { CloseReason } from '../../../src/commands/connection/session.ts';
import type { Connection } from '../../../src/connection/connection.ts';
import type { Socket } from '../../../src/connection/replies.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import type { Prng } from '../../harness/prng.ts';
import { requestOf } from '../../harness/request.ts';
import { type Circumstances, checkCertainty, type OnRead } from '../checkers/certainty.ts';
import type { Span } from '../checkers/reply-checker.ts';
import { check, couldFail } from '../checkers/violation.ts';
import { ReplyParser } from '../clients/reply-parser.ts';
import type { Scheduler } from './scheduler.ts';
import type { Pause, SimProcess } from './sim-process.ts';
import { app } from './sim-users.ts';

export type OnReply = (reply: Reply, span: Span) => void;

/** What the client of a socket learns, apart from replies. */
export interface SocketEvents {
  /** Without this function, a message counts as the reply to the next request. */
  pushed?(reply: Reply): void;
  /** The node closes the connection. `ended` follows after the replies that are in transit. */
  closing?(reason: CloseReason): void;
  /** @param isOrderly false if the connection was refused or reset */
  ended?(isOrderly: boolean): void;
}

/** Why a node runs no more requests: a wrong or revoked password, or the lack of a leader. */
type Dismissal = 'login' | 'outage';

export interface SimSocketOptions {
  readonly scheduler: Scheduler;
  readonly prng: Prng;
  /** The longest time that bytes take in either direction. */
  readonly delayMicrosMax: number;
  /** Returns the process that listens on the port, if it serves clients. */
  readonly findProcess: () => SimProcess | undefined;
  /** The client's end. By default, the server draws one. */
  readonly address?: string | undefined;
  readonly usesRedlockPort?: boolean | undefined;
  readonly onSent?: (request: SentRequest) => void;
  /** Called when the node writes a reply. */
  readonly onWritten?: (request: SentRequest, reply: Reply) => void;
  readonly events: SocketEvents;
}

export interface SentRequest {
  readonly args: readonly string[];
  readonly onReply: OnReply;
  readonly onRead: OnRead | undefined;
  readonly sentAtMicros: number;
  /** When its last byte reaches the node's machine. */
  arrivesAtMicros: number;
  /** When the node took the request from its parser. A paused one does that when it resumes. */
  readAtMicros: number;
  /** When its node could first see that the client has hung up; infinite until then. */
  hungUpAtMicros: number;
  /** All pauses of the process that has read it. */
  pauses: readonly Pause[];
  /** The periods in which the node didn't read its socket. An ongoing one ends at infinity. */
  socketPauses?: readonly Pause[] | undefined;
  findCircumstances: (() => Circumstances) | undefined;
  /** Whether the node has written the reply. */
  isAnswered: boolean;
  /** When the node wrote a reply after which the request can't run; infinite until then. */
  settledAtMicros: number;
}

/** A reply in flight to the client. */
interface Written {
  bytes: number;
  readonly deliver: () => void;
}

/** The sizes of the kernel's buffers for replies, scaled down like the replies. */
const windowsBytes = [256, 4_096, 65_536];
const splitOneIn = 8;
const hello = ['HELLO', '3', 'AUTH', app.name, app.password];

/** Marks a request that may wait, and so cancels the later ones when its socket is lost. */
const waitWord = /^(WAIT|B(L|R|Z)[A-Z]+)$/;

/**
 * A TCP connection between a client and the production `Connection`. Requests travel as bytes,
 * which are split and joined at random. Replies fill a bounded buffer until the client reads them.
 */
export class SimSocket implements Socket {
  readonly #options: SimSocketOptions;
  readonly #windowBytes: number;
  #process: SimProcess | undefined;
  #connection: Connection | undefined;
  /** The requests without a written reply. The node has read the first `#readCount` of them. */
  readonly #unanswered: SentRequest[] = [];
  #readCount = 0;
  #lastRead: readonly string[] | undefined;
  /** The latest bytes in flight to the node. Later ones join them until they arrive. */
  #segment: { text: ByteString } | undefined;
  #segmentAtMicros = 0;
  #sendFromMicros = 0;
  /** The bytes that have arrived, but that the node hasn't read, and whether their end has. */
  #input: ByteString = '';
  #inputState: 'open' | 'ending' | 'ended' = 'open';
  #isPaused = false;
  readonly #pauses: Pause[] = [];
  #output: Written[] = [];
  #outputBytes = 0;
  #isReceiveScheduled = false;
  #readFromMicros = 0;
  #needsDrain = false;
  #onSent: (() => void) | undefined;
  #isClosedByNode = false;
  #isClosedByClient = false;
  /** The bytes that the node has read, and the ends of the requests that it hasn't dispatched. */
  #takenBytes = 0;
  #sentBytes = 0;
  readonly #undispatchedEnds: number[] = [];
  /** Set by a reset, unless the node was closing the connection, or a request may have waited. */
  #mustDispatch = false;
  /** Set by a reset on a single node, if unread replies have delayed the next request. */
  #mustDrop = false;
  /** Whether unread replies have ever stopped the connection, and since when they do now. */
  #wasBlocked = false;
  #blockedAtMicros = Number.POSITIVE_INFINITY;
  #dismissal: Dismissal | undefined;

  constructor(options: SimSocketOptions) {
    this.#options = options;
    this.#windowBytes = options.prng.pick(windowsBytes);
  }

  /*
   * The client's end.
   */

  /** The process that has accepted the connection. */
  get process(): SimProcess | undefined {
    return this.#process;
  }

  /** The number and size of the waits with `ASYNC`, as the node counts them. */
  get waitCounts(): readonly number[] {
    const { count = 0, bytes = 0 } = this.#connection?.share.asyncWaits ?? {};
    return [count, bytes];
  }

  /** A client without a handshake of its own first logs in as `app`, and selects RESP3. */
  send(args: readonly string[], onReply: OnReply, onRead?: OnRead): SentRequest {
    const hasOwnHandshake = args[0] === 'HELLO' || args[0] === 'AUTH';
    if (this.#sentBytes === 0 && !hasOwnHandshake) this.#send(hello, checkHello);
    return this.#send(args, onReply, onRead);
  }

  #send(args: readonly string[], onReply: OnReply, onRead?: OnRead): SentRequest {
    const { prng, scheduler, onSent } = this.#options;
    const times = {
      sentAtMicros: scheduler.nowMicros,
      arrivesAtMicros: 0,
      settledAtMicros: Number.POSITIVE_INFINITY,
      hungUpAtMicros: Number.POSITIVE_INFINITY,
    };
    const unread = { readAtMicros: 0, pauses: [], findCircumstances: undefined, isAnswered: false };
    const request = { args, onReply, onRead, ...times, ...unread };
    if (args !== hello) onSent?.(request);
    this.#unanswered.push(request);
    const text = requestOf(args);
    this.#sentBytes += text.length;
    this.#undispatchedEnds.push(this.#sentBytes);
    const cut = prng.oneIn(splitOneIn) ? prng.below(text.length) : 0;
    if (cut > 0) {
      this.#transmit(text.slice(0, cut));
      this.#segment = undefined;
    }
    this.#transmit(text.slice(cut));
    request.arrivesAtMicros = this.#segmentAtMicros;
    return request;
  }

  /** Whether the client has closed the connection, or has learnt of its end. */
  get hasEnded(): boolean {
    return this.#isClosedByClient;
  }

  /** Returns the oldest request that a running node still owes a reply. */
  findOpenRequest(): readonly string[] | undefined {
    const isOpen = !this.#isClosedByClient && !this.#isClosedByNode && this.#process?.alive;
    return isOpen ? this.#unanswered[0]?.args : undefined;
  }

  /** Delays the next bytes. */
  delaySending(micros: number): void {
    if (micros === 0) return;
    const { nowMicros } = this.#options.scheduler;
    this.#sendFromMicros =
      Math.max(this.#segmentAtMicros, this.#sendFromMicros, nowMicros) + micros;
    this.#segment = undefined;
  }

  /** Reads no replies for some time. */
  delayReading(micros: number): void {
    this.#readFromMicros = this.#options.scheduler.nowMicros + micros;
  }

  /** Ends the requests and keeps reading, as `nc -N` does. */
  halfClose(): void {
    this.#afterSending(() => this.#endInput());
  }

  /** Like `close`, but the bytes in flight still arrive. */
  closeAfterSending(): void {
    this.#afterSending(() => this.close());
  }

  /**
   * Abandons the connection, with a reset or a FIN. After a FIN, the node learns that the client is
   * gone only when it writes.
   */
  close(): void {
    if (this.#isClosedByClient) return;
    this.#isClosedByClient = true;
    const isClean = this.#output.length === 0 && this.#options.prng.oneIn(2);
    if (isClean) this.#endInput();
    else this.#reset();
  }

  /*
   * The node's end.
   */

  get usesRedlockPort(): boolean {
    return this.#options.usesRedlockPort === true;
  }

  get address(): string | undefined {
    return this.#options.address;
  }

  get unsentBytes(): number {
    return Math.max(0, this.#outputBytes - this.#windowBytes);
  }

  write(text: ByteString): boolean {
    const parser = new ReplyParser(text, this.#connection?.session.protocol);
    for (let start = 0; start < text.length; start = parser.at) {
      const deliver = this.#match(parser.next());
      this.#output.push({ bytes: parser.at - start, deliver });
    }
    this.#outputBytes += text.length;
    this.#receiveLater();
    this.#needsDrain = this.unsentBytes > 0;
    if (this.unsentBytes > (this.#process?.outputPauseBytes ?? 0)) {
      this.#wasBlocked = true;
      this.#blockedAtMicros = this.#options.scheduler.nowMicros;
    }
    return !this.#needsDrain;
  }

  pause(): void {
    this.#isPaused = true;
    const fromMicros = this.#options.scheduler.nowMicros;
    this.#pauses.push({ fromMicros, untilMicros: Number.POSITIVE_INFINITY });
  }

  resume(): void {
    const untilMicros = this.#options.scheduler.nowMicros;
    const open = this.#isPaused ? this.#pauses.pop() : undefined;
    if (open !== undefined) this.#pauses.push({ ...open, untilMicros });
    this.#isPaused = false;
    this.#process?.later(1, () => this.#read());
  }

  end(onSent: () => void): void {
    if (this.unsentBytes > 0) this.#onSent = onSent;
    else this.#process?.later(1, onSent);
  }

  /** The kernel still sends the bytes that it has taken. */
  destroy(): void {
    this.#isClosedByNode = true;
    while (this.unsentBytes > 0) this.#outputBytes -= this.#output.pop()?.bytes ?? 0;
    this.#receiveLater();
  }

  /** Called with the reason after `destroy`. */
  closed(reason: CloseReason): void {
    if (!this.#isClosedByClient) this.#options.events.closing?.(reason);
    if (this.#mustDispatch && this.#dismissal === undefined && reason === 'connection error')
      this.#checkDispatched();
  }

  get dismissal(): Dismissal | undefined {
    return this.#dismissal;
  }

  dismissed(reason: Dismissal): void {
    this.#dismissal ??= reason;
  }

  /** Called before the node dispatches a request, which it may do more than once. */
  dispatching(args: readonly string[], watch: () => () => Circumstances): void {
    if (args === this.#lastRead) return;
    this.#lastRead = args;
    const request = this.#unanswered[this.#readCount];
    const isSame = request?.args.every((arg, at) => arg === args[at]) === true;
    check(isSame, 'a node reads the requests that were sent', () => args.join(' '));
    if (this.#mustDrop) check(false, dropsUnread, () => args.join(' '));
    this.#readCount += 1;
    this.#undispatchedEnds.shift();
    request.readAtMicros = this.#options.scheduler.nowMicros;
    request.pauses = this.#process?.pauses ?? [];
    request.socketPauses = this.#pauses;
    request.findCircumstances = watch();
    request.onRead?.(() => circumstancesOf(request));
  }

  #afterSending(action: () => void): void {
    const { prng, scheduler } = this.#options;
    const lastMicros = Math.max(this.#segmentAtMicros, this.#sendFromMicros) - scheduler.nowMicros;
    scheduler.after(Math.max(0, lastMicros) + 1 + (prng.oneIn(2) ? 0 : this.#drawDelay()), action);
  }

  #transmit(text: ByteString): void {
    const { scheduler } = this.#options;
    if (this.#segment !== undefined) {
      this.#segment.text += text;
      return;
    }
    const segment = { text };
    const atMicros = scheduler.nowMicros + this.#drawDelay();
    this.#segment = segment;
    this.#segmentAtMicros = Math.max(atMicros, this.#segmentAtMicros + 1, this.#sendFromMicros);
    scheduler.after(this.#segmentAtMicros - scheduler.nowMicros, () => {
      if (this.#segment === segment) this.#segment = undefined;
      if (!this.#isClosedByClient) this.#arrive(segment.text);
    });
  }

  #arrive(text: ByteString): void {
    const process = this.#options.findProcess();
    this.#process ??= process;
    if (process?.isListening !== true || process !== this.#process) {
      this.#isClosedByClient = true;
      this.#reset();
      return this.#options.events.ended?.(false);
    }
    this.#input += text;
    process.deliver(() => {
      this.#connection ??= process.accept(this);
      this.#read();
    });
  }

  #endInput(): void {
    if (this.#inputState === 'open') this.#inputState = 'ending';
    // A node that has stopped reading a socket sees its end only once it reads again.
    if (!this.#isPaused) this.#noteHangUp();
    this.#process?.deliver(() => this.#read());
  }

  #read(): void {
    if (this.#isPaused || this.#isClosedByNode) return;
    if (this.#input !== '') {
      const bytes = Buffer.from(this.#input, 'latin1');
      this.#input = '';
      this.#takenBytes += bytes.length;
      this.#connection?.read(bytes, bytes.length);
    }
    if (this.#inputState !== 'ending' || this.#isPaused) return;
    this.#inputState = 'ended';
    this.#noteHangUp();
    this.#connection?.endInput();
  }

  #noteHangUp(): void {
    const { nowMicros } = this.#options.scheduler;
    for (const each of this.#unanswered) {
      each.hungUpAtMicros = Math.min(each.hungUpAtMicros, nowMicros);
    }
  }

  #reset(): void {
    this.#input = '';
    this.#noteHangUp();
    this.#process?.deliver(() => {
      const mayWait = this.#unanswered.some(({ args }) => args.some((arg) => waitWord.test(arg)));
      const mayDrop = this.#process?.cluster === undefined && this.#wasBlocked;
      this.#mustDispatch ||= this.#connection?.closing === false && !mayWait && !mayDrop;
      this.#mustDrop ||= mayDrop && this.#isLongBlocked();
      if (this.#mustDrop) couldFail(dropsUnread);
      // The node now discards the replies, so any further delay has another cause.
      this.#blockedAtMicros = Number.POSITIVE_INFINITY;
      this.#connection?.loseSocket('connection error');
    });
  }

  /** Whether a request that the node has read has been waiting for a second of unread replies. */
  #isLongBlocked(): boolean {
    const [end = Number.POSITIVE_INFINITY] = this.#undispatchedEnds;
    const arrivedAtMicros = this.#unanswered[this.#readCount]?.arrivesAtMicros ?? 0;
    const sinceMicros = Math.max(this.#blockedAtMicros, arrivedAtMicros);
    const wasPaused = this.#process?.pauses.some(({ untilMicros }) => untilMicros >= sinceMicros);
    const isLong = this.#options.scheduler.nowMicros - sinceMicros > 1_000_000;
    return end <= this.#takenBytes && isLong && wasPaused === false;
  }

  #checkDispatched(): void {
    const [end = Number.POSITIVE_INFINITY] = this.#undispatchedEnds;
    check(end > this.#takenBytes, 'a request that a node has read runs after a reset', () => {
      return this.#unanswered[this.#readCount]?.args.join(' ') ?? '';
    });
  }

  /** Finds the request of a reply, and returns the function that passes the reply to the client. */
  #match(reply: Reply): () => void {
    const { scheduler, events, onWritten } = this.#options;
    const isResp2 = this.#connection?.session.protocol === 2;
    const [word] = reply.kind === 'push' || (isResp2 && reply.kind === 'array') ? reply.items : [];
    if (
      word?.kind === 'bulk' &&
      (isResp2 ? word.value === 'message' : word.value !== 'subscribe') &&
      events.pushed !== undefined
    ) {
      return () => events.pushed?.(reply);
    }
    const request = this.#readCount > 0 ? this.#unanswered.shift() : undefined;
    check(request !== undefined, 'a reply matches its request', () => JSON.stringify(reply));
    this.#readCount -= 1;
    const seen = circumstancesOf(request);
    request.findCircumstances = () => seen;
    request.isAnswered = true;
    const isUncertain = reply.kind === 'error' && reply.text.startsWith('UNCERTAIN ');
    if (!isUncertain) request.settledAtMicros = scheduler.nowMicros;
    checkCertainty(request.args, reply, seen);
    const { arrivesAtMicros, readAtMicros, pauses } = request;
    const pause = pauses.find(({ untilMicros }) => untilMicros >= arrivesAtMicros);
    const datedAtMicros = Math.min(arrivesAtMicros, pause?.fromMicros ?? arrivesAtMicros);
    const span = { datedAtMicros, readAtMicros, answeredAtMicros: scheduler.nowMicros };
    if (request.args !== hello) onWritten?.(request, reply);
    return () => request.onReply(reply, span);
  }

  #receiveLater(): void {
    if (this.#isReceiveScheduled) return;
    this.#isReceiveScheduled = true;
    const { scheduler } = this.#options;
    const pauseMicros = this.#isClosedByClient ? 0 : this.#readFromMicros - scheduler.nowMicros;
    scheduler.after(Math.max(pauseMicros, this.#drawDelay()), () => {
      this.#isReceiveScheduled = false;
      this.#receive();
    });
  }

  /** The client reads what the kernel has taken, which makes room for more. */
  #receive(): void {
    let leftBytes = Math.min(this.#outputBytes, this.#windowBytes);
    if (this.#isClosedByClient) return leftBytes > 0 ? this.#reset() : undefined;
    this.#outputBytes -= leftBytes;
    for (let [next] = this.#output; next !== undefined && leftBytes > 0; [next] = this.#output) {
      const takenBytes = Math.min(leftBytes, next.bytes);
      leftBytes -= takenBytes;
      next.bytes -= takenBytes;
      if (next.bytes > 0 || this.#isClosedByClient) break;
      this.#output.shift();
      next.deliver();
    }
    if (this.#output.length > 0) this.#receiveLater();
    else if (this.#isClosedByNode && !this.#isClosedByClient) {
      this.#isClosedByClient = true;
      this.#options.events.ended?.(true);
    }
    if (this.unsentBytes > 0 || !this.#needsDrain) return;
    this.#needsDrain = false;
    this.#blockedAtMicros = Number.POSITIVE_INFINITY;
    this.#process?.deliver(() => {
      this.#connection?.drained();
      this.#onSent?.();
    });
  }

  #drawDelay(): number {
    const { prng, delayMicrosMax } = this.#options;
    return delayMicrosMax === 0 ? 0 : prng.below(delayMicrosMax);
  }
}

function checkHello(reply: Reply): void {
  check(reply.kind === 'map', 'a reply matches its request', () => `HELLO got ${reply.kind}`);
}

function circumstancesOf({ findCircumstances }: SentRequest): Circumstances {
  if (findCircumstances === undefined) throw new RangeError('the node has not read the request');
  return findCircumstances();
}

const dropsUnread = "a single node drops what a dead client's unread replies have delayed";
