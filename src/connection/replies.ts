import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { Session } from '../commands/connection/session.ts';
import type { Outcome } from '../partition/outcome.ts';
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
  /** Number of outcomes in flight at which the connection stops running requests. */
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
}

/**
 * Encoded text, an outcome that isn't encoded yet, a protocol version to switch to, or an action.
 */
type Item = ByteString | Outcome | 2 | 3 | Action;

/** Something to do once all earlier replies are written. */
interface Action {
  readonly run: () => void;
  readonly bytes: number;
  /** Distinguishes an action from an outcome. */
  readonly ready?: undefined;
  readonly wait?: undefined;
}

/**
 * Writes the replies of one connection, in the order of its requests.
 *
 * A reply is encoded immediately if it is ready and nothing is queued. Otherwise it joins the queue
 * behind the first outcome that isn't ready; only that outcome has a listener. Ready outcomes are
 * encoded no faster than the client reads, so that a connection's memory stays near
 * `outputPauseBytes`, no matter what it requests.
 *
 * While a command waits for its keys, no further request runs, so only messages can follow its
 * outcome in the queue. They are written before it. If the connection closes while the outcome is
 * in the queue, the wait is cancelled, which releases the lock that it has acquired. Once the reply
 * has been passed to the socket, the client may have read it and rely on the lock.
 */
export class Replies {
  readonly #socket: RepliesOptions['socket'];
  readonly #session: RepliesOptions['session'];
  readonly #limits: ReplyLimits;
  readonly #onWritable: () => void;
  readonly #onWritten: (bytes: number) => void;
  /** The protocol version of the last queued outcome. */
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
  #heldBytes = 0;
  /** Estimated size of a reply that another node still has to send, based on recent replies. */
  #expectedBytes: number;
  #blocked = false;
  #overflowed = false;
  /** Maximum size of the replies and messages. If they exceed it, the connection must be closed. */
  bytesMax: number;

  constructor({ socket, session, limits, onWritable, onWritten }: RepliesOptions) {
    this.#socket = socket;
    this.#session = session;
    this.#limits = limits;
    this.bytesMax = limits.outputBytesMax;
    this.#expectedBytes = Math.ceil(limits.outputPauseBytes / firstReplyCount);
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

  /** Memory used by queued replies and by those not yet passed to the kernel. */
  get waitingBytes(): number {
    return this.#socket.unsentBytes + this.#queuedTextBytes + this.#heldBytes;
  }

  /** Whether all replies have been passed to the socket. */
  get empty(): boolean {
    return this.settled && this.#text === '';
  }

  /** Whether the outcomes of all commands so far are known. */
  get settled(): boolean {
    return this.#head === this.#tail;
  }

  /** Whether requests have to wait until the client reads its replies or the log catches up. */
  get congested(): boolean {
    return (
      this.#blocked ||
      this.#tail - this.#head >= this.#limits.heldReplyCountMax ||
      this.#text.length + this.#queuedTextBytes + this.#heldBytes > this.#limits.outputPauseBytes
    );
  }

  /** Whether the output has exceeded `bytesMax`. The connection must then be closed. */
  get overflowed(): boolean {
    return this.#overflowed;
  }

  /** Whether the next `flush` writes large replies. */
  get isLarge(): boolean {
    const next = this.#queue[this.#head];
    const bytes = typeof next === 'object' && next.ready === true ? bytesOf(next) : 0;
    return this.#text.length + bytes > limits.largeReplyBytes;
  }

  /** Adds a reply or message that is ready. */
  add(reply: Reply): void {
    const text = this.#encode(reply, this.#session.protocol);
    if (text === '' || this.#overflowed) return;
    if (this.settled && !this.#blocked) {
      this.#text += text;
      this.#onWritable();
    } else {
      this.#push(text);
      this.#queuedTextBytes += text.length;
    }
    if (this.bytes > this.bytesMax) this.#overflow();
  }

  /** Adds a reply that is written once it is ready. */
  addOutcome(outcome: Outcome): void {
    if (this.settled && !this.#blocked) {
      if (outcome.ready) return this.add(outcome.reply);
      outcome.onReady(this.#onWritable);
    }
    const { protocol } = this.#session;
    if (protocol !== this.#protocol) {
      this.#protocol = protocol;
      if (this.settled) this.#headProtocol = protocol;
      else this.#push(protocol);
    }
    this.#push(outcome);
    const isPending = !outcome.ready && outcome.reply.kind === 'none';
    outcome.heldBytes = isPending ? this.#expectedBytes : heldBytesOf(outcome.reply);
    this.#heldBytes += outcome.heldBytes;
  }

  /** Runs `action` once all earlier replies are written. It counts as a reply of `bytes` bytes. */
  addAction(run: () => void, bytes: number): void {
    if (this.settled && !this.#blocked) return run();
    if (this.#overflowed) return;
    this.#push({ run, bytes });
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
      } else if (item.ready) {
        const encoded = this.#encode(item.reply, this.#headProtocol);
        this.#expectedBytes = Math.max(encoded.length, Math.floor(this.#expectedBytes * decay));
        this.#heldBytes = Math.max(0, this.#heldBytes - item.heldBytes);
        text += encoded;
      } else if (item.ready === undefined) {
        this.#queuedTextBytes -= item.bytes;
        item.run();
      } else if (item.wait !== undefined && this.#tail - this.#head > 1) {
        this.#push(item);
      } else {
        item.onReady(this.#onWritable);
        break;
      }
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

  /** Discards all output when the connection closes. */
  clear(): void {
    for (const item of this.#queue) if (typeof item === 'object') item.wait?.cancel();
    this.#queue = [];
    this.#head = 0;
    this.#tail = 0;
    this.#text = '';
    this.#queuedTextBytes = 0;
    this.#heldBytes = 0;
  }

  #encode(reply: Reply, protocol: 2 | 3): ByteString {
    if (heldBytesOf(reply) <= this.bytesMax) return encodeReply(reply, protocol);
    this.#overflow();
    return '';
  }

  #write(text: ByteString): void {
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
      this.#heldBytes = 0;
    } else if (this.#head > keptItemCount && this.#head * 2 > this.#tail) {
      this.#queue.splice(0, this.#head);
      this.#tail -= this.#head;
      this.#head = 0;
    }
  }
}

/**
 * The number of replies from other nodes that a new connection may have in flight. The size of such
 * a reply is unknown until it arrives, and several large ones would block the leader and the link
 * for other clients. The connection may have more in flight while replies are small, and only a few
 * again after a large one.
 */
const firstReplyCount = 4;

const decay = 7 / 8;

/** An empty queue keeps its array up to this length. */
const keptItemCount = 64;

/**
 * Returns the memory that a queued reply uses in addition to what it shares with the keyspace. That
 * is 0 except for nested replies, because a bulk string is the stored value itself.
 */
function heldBytesOf(reply: Reply): number {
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

function bytesOf({ reply, heldBytes }: Outcome): number {
  return reply.kind === 'bulk' ? reply.value.length : heldBytes;
}
