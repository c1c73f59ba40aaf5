import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { Session } from '../commands/connection/session.ts';
import { Request } from '../execution/request.ts';
import { encodeReply, type Reply, replyBytes } from '../resp/reply.ts';

/** The transport below a connection: TCP, TLS, memory, or the simulator's network. */
export interface Socket {
  /** Written bytes that the kernel hasn't taken yet. */
  readonly unsentBytes: number;
  /** Returns false if the socket's buffer is full. `Connection.drained` is then called later. */
  write(text: ByteString): boolean;
  /** Stops and continues the calls of `Connection.read`. */
  pause(): void;
  resume(): void;
  /** Ends the output, and calls `onSent` once the kernel has taken all of it. */
  end(onSent: () => void): void;
  destroy(): void;
}

export interface ReplyLimits {
  readonly outputBytesMax: number;
  readonly outputPauseBytes: number;
  /** Number of queued replies at which the connection stops running requests. */
  readonly heldReplyCountMax: number;
}

interface RepliesOptions {
  readonly socket: Pick<Socket, 'write' | 'unsentBytes'>;
  readonly session: Pick<Session, 'protocol'>;
  readonly limits: ReplyLimits;
  /**
   * Called when there is something to write. `flush` must then be called at the end of the turn.
   */
  readonly onWritable: () => void;
  readonly onWritten: (bytes: number) => void;
  /** Called for a request that may wait, if its reply is discarded. */
  readonly cancel: (request: Request) => void;
}

/** An encoded reply, a request that isn't encoded yet, or a protocol version to switch to. */
type Item = ByteString | Request | 2 | 3 | Message;

/** A push message, or an action to run in its place, with the memory that it takes. */
interface Message {
  readonly text: ByteString;
  readonly run: (() => void) | undefined;
  readonly bytes: number;
}

/**
 * Writes the replies of one connection, in the order of its requests.
 *
 * A reply is encoded immediately if it is ready and nothing is queued. Otherwise it joins the queue
 * behind the first request that isn't done; only that request has a listener. Replies are encoded
 * no faster than the client reads. Until then, they count towards the connection's `Share`.
 *
 * Messages pass the requests that wait for their keys. If the connection closes while such a
 * request is in the queue, it is cancelled, which releases the lock that it has acquired. Once the
 * reply has been passed to the socket, the client may have read it and rely on the lock.
 */
export class Replies {
  readonly #socket: RepliesOptions['socket'];
  readonly #session: RepliesOptions['session'];
  readonly #limits: ReplyLimits;
  readonly #onWritable: () => void;
  readonly #onWritten: (bytes: number) => void;
  readonly #cancel: (request: Request) => void;
  /** The protocol version of the last queued request. */
  #protocol: 2 | 3 = 2;
  /** The protocol version of the first queued item. */
  #headProtocol: 2 | 3 = 2;
  /** Encoded replies, to be written before the queue. */
  #text: ByteString = '';
  /** Holds items from `#head` up to `#tail`. Slots before `#head` are reused. */
  #queue: (Item | undefined)[] = [];
  #head = 0;
  #tail = 0;
  #queuedTextBytes = 0;
  #blocked = false;
  #overflowed = false;
  /** Set once the socket is gone: the requests that `clear` has to cancel for lack of a reply. */
  #discarded: Request[] | undefined;
  /** Maximum size of the replies and messages. If they exceed it, the connection must be closed. */
  bytesMax: number;

  constructor({ socket, session, limits, onWritable, onWritten, cancel }: RepliesOptions) {
    this.#socket = socket;
    this.#session = session;
    this.#limits = limits;
    this.bytesMax = limits.outputBytesMax;
    this.#cancel = cancel;
    this.#onWritable = onWritable;
    this.#onWritten = onWritten;
  }

  /** Bytes of replies and messages not yet passed to the kernel. */
  get bytes(): number {
    return this.#socket.unsentBytes + this.#text.length + this.#queuedTextBytes;
  }

  /** Bytes that the next `flush` will write immediately. */
  get readyBytes(): number {
    return this.#text.length;
  }

  /** Number of queued replies. */
  get waitingCount(): number {
    return this.#tail - this.#head;
  }

  /** Memory used by encoded replies that are queued, or not yet passed to the kernel. */
  get waitingBytes(): number {
    return this.#socket.unsentBytes + this.#queuedTextBytes;
  }

  /** Whether all replies have been passed to the socket. */
  get empty(): boolean {
    return this.settled && this.#text === '';
  }

  /** Whether the replies to all commands so far are known. */
  get settled(): boolean {
    return this.#head === this.#tail;
  }

  /** Whether the client isn't reading its replies. */
  get isBlocked(): boolean {
    return this.#blocked;
  }

  /** Whether requests have to wait until the client reads its replies or the log catches up. */
  get congested(): boolean {
    return (
      this.#blocked ||
      this.#tail - this.#head >= this.#limits.heldReplyCountMax ||
      this.#text.length + this.#queuedTextBytes > this.#limits.outputPauseBytes
    );
  }

  /** Whether the output has exceeded `bytesMax`. The connection must then be closed. */
  get overflowed(): boolean {
    return this.#overflowed;
  }

  /** Whether the next `flush` writes large replies. */
  get isLarge(): boolean {
    const next = this.#queue[this.#head];
    const bytes = next instanceof Request && next.isDone ? next.replyBytes : 0;
    return this.#text.length + bytes > limits.largeReplyBytes;
  }

  /** Adds a reply or message that is ready. */
  add(reply: Reply, isMessage = false): void {
    const text = this.#encode(reply, this.#session.protocol);
    if (text === '' || this.#overflowed) return;
    if (this.settled && !this.#blocked) {
      this.#text += text;
      this.#onWritable();
    } else {
      this.#push(isMessage ? { text, run: undefined, bytes: text.length } : text);
      this.#queuedTextBytes += text.length;
    }
    if (this.bytes > this.bytesMax) this.#overflow();
  }

  /** Adds a request whose reply is written once it is done. */
  addRequest(request: Request): void {
    if (!request.isDone) {
      if (this.settled) request.onDone(this.#onWritable);
    } else if (request.onDiscard === undefined) return this.add(request.reply);
    else this.#onWritable();
    const { protocol } = this.#session;
    if (protocol !== this.#protocol) {
      this.#protocol = protocol;
      if (this.settled) this.#headProtocol = protocol;
      else this.#push(protocol);
    }
    request.isUnwritten = !request.isDone;
    this.#push(request);
  }

  /** Runs `action` once all earlier replies are written. It counts as a reply of `bytes` bytes. */
  addAction(run: () => void, bytes: number): void {
    if (this.settled && !this.#blocked) return run();
    if (this.#overflowed) return;
    this.#push({ text: '', run, bytes });
    this.#queuedTextBytes += bytes;
    if (this.bytes > this.bytesMax) this.#overflow();
  }

  /**
   * Writes the replies that are ready, with a single write. If they are large, the next `flush`
   * writes the rest.
   */
  flush(): void {
    if (this.#blocked) return;
    let text = this.#text;
    this.#text = '';
    while (this.#head < this.#tail) {
      if (text.length > this.#limits.outputPauseBytes) {
        this.#write(text);
        if (!this.#blocked) this.#onWritable();
        return;
      }
      const item = this.#queue[this.#head];
      if (item === undefined) break;
      if (typeof item === 'string') {
        text += item;
        this.#queuedTextBytes -= item.length;
      } else if (typeof item === 'number') {
        this.#headProtocol = item;
      } else if (!(item instanceof Request)) {
        text += this.#take(item);
      } else if (item.isDone) {
        text += this.#encode(item.reply, this.#headProtocol);
        item.noteWritten();
        if (item.mayWait || item.onDiscard !== undefined) this.#discarded?.push(item);
      } else {
        item.onDone(this.#onWritable);
        if (item.isOpenWait) text += this.#takeMessagesBehindWaits();
        break;
      }
      // An action or an overflow may have cleared the queue.
      if (this.settled) break;
      this.#queue[this.#head] = undefined;
      this.#head += 1;
    }
    this.#forgetWritten();
    if (text !== '') this.#write(text);
  }

  /** Continues once the socket has room again. */
  unblock(): void {
    if (!this.#blocked) return;
    this.#blocked = false;
    this.#onWritable();
  }

  /**
   * Writes nothing from now on. The locks of discarded replies stay until `clear`, so that the
   * connection's later requests don't run without them.
   */
  discardAll(): void {
    this.#discarded = [];
    this.unblock();
  }

  /** Discards all output when the connection closes. */
  clear(): void {
    const queued = this.#queue.filter((item) => item instanceof Request);
    const requests = [...(this.#discarded?.splice(0) ?? []), ...queued];
    this.#queue = [];
    this.#head = 0;
    this.#tail = 0;
    this.#text = '';
    this.#queuedTextBytes = 0;
    for (const request of requests.reverse()) {
      request.noteWritten();
      if (request.mayWait) this.#cancel(request);
      request.onDiscard?.();
    }
  }

  /** Removes the messages that follow only requests that wait, and returns their text. */
  #takeMessagesBehindWaits(): ByteString {
    const messages: Message[] = [];
    let kept = this.#head;
    let isPassing = true;
    for (let at = this.#head; at < this.#tail; at += 1) {
      const item = this.#queue[at];
      this.#queue[at] = undefined;
      if (isPassing && typeof item === 'object' && !(item instanceof Request)) {
        messages.push(item);
        continue;
      }
      isPassing &&= item instanceof Request && item.isOpenWait;
      this.#queue[kept] = item;
      kept += 1;
    }
    this.#tail = kept;
    return messages.map((message) => this.#take(message)).join('');
  }

  #take({ text, run, bytes }: Message): ByteString {
    this.#queuedTextBytes -= bytes;
    run?.();
    return text;
  }

  #encode(reply: Reply, protocol: 2 | 3): ByteString {
    if (nestedBytesOf(reply) <= this.bytesMax) return encodeReply(reply, protocol);
    this.#overflow();
    return '';
  }

  #write(text: ByteString): void {
    if (this.#discarded !== undefined) return;
    const hasRoom = this.#socket.write(text);
    this.#onWritten(text.length);
    this.#blocked = !hasRoom && this.#socket.unsentBytes > this.#limits.outputPauseBytes;
  }

  #overflow(): void {
    this.#overflowed = true;
    this.clear();
    this.#onWritable();
  }

  #push(item: Item): void {
    this.#queue[this.#tail] = item;
    this.#tail += 1;
  }

  /**
   * Frees the slots of written items, in large steps so that items are rarely moved. A short queue
   * keeps its array: usually one request waits at a time, and allocating an array for each would be
   * costly.
   */
  #forgetWritten(): void {
    if (this.settled) {
      if (this.#queue.length > keptItemCount) this.#queue = [];
      this.#head = 0;
      this.#tail = 0;
    } else if (this.#head > keptItemCount && this.#head * 2 > this.#tail) {
      this.#queue.splice(0, this.#head);
      this.#tail -= this.#head;
      this.#head = 0;
    }
  }
}

/** An empty queue keeps its array up to this length. */
const keptItemCount = 64;

/** Returns the size of a reply that may be far larger than any stored value, and otherwise 0. */
function nestedBytesOf(reply: Reply): number {
  switch (reply.kind) {
    case 'array':
    case 'map':
    case 'set':
    case 'push':
    case 'several':
      return replyBytes(reply);
    default:
      return 0;
  }
}
