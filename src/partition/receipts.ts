import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import type { ByteString } from '../base/byte-string.ts';
import { ChurnMap } from '../base/churn-map.ts';
import { limits } from '../base/limits.ts';
import { type Linked, LinkedList } from '../base/linked-list.ts';
import { NONE, type Reply, replyBytes } from '../resp/reply.ts';
import { readReply, writeReply } from '../resp/reply-codec.ts';

/*
 * A receipt is the reply to a forwarded request, stored in the same log entry as the request's
 * effects. If the leader's answer is lost, the client's node finds the reply in its own replica. If
 * it finds none, the request had no effect and can run again (design/forwarding.md).
 */

export interface Receipt {
  /** The process that sent the request; see `PeerPort.startId`. */
  readonly startId: ByteString;
  readonly id: number;
  /** Undefined if the reply is too large for a receipt. */
  readonly reply: Reply | undefined;
  /** The last change of partition 0 that the request may have seen. */
  readonly scriptsIndex: number;
}

/** Identifies a request that needs a receipt. */
export interface ReceiptOrder {
  readonly sender: UnloggedReplies;
  readonly id: number;
  /** The unanswered request that precedes it on the client's connection; 0 if none. */
  readonly previousId: number;
}

/** A turn's commands, which all take effect or are all dropped. */
interface Batch {
  isDropped: boolean;
}

interface KeptReply extends Receipt, Linked<KeptReply> {
  readonly previousId: number;
  readonly bytes: number;
  readonly ranIn: Batch;
  loggedIn: Batch | undefined;
}

/**
 * The replies to one node's requests that had no effect, until that node has received them.
 *
 * Such a request, a read or a refused SET NX, needs no receipt as long as it can run again. That
 * ends when a later command of its connection takes effect.
 */
export class UnloggedReplies {
  readonly startId: ByteString;
  readonly #byId = new ChurnMap<number, KeptReply>();
  readonly #byAge = new LinkedList<KeptReply>();

  constructor(startId: ByteString) {
    this.startId = startId;
  }

  find(id: number): KeptReply | undefined {
    return this.#byId.get(id);
  }

  /** If there are too many, drops the oldest. A failover then fails its request. */
  add(kept: KeptReply): void {
    this.#remove(this.#byId.get(kept.id));
    this.#byId.set(kept.id, kept);
    this.#byAge.add(kept);
    if (this.#byId.size > limits.unloggedReplyCountMax) this.#remove(this.#byAge.oldest);
  }

  forgetBelow(oldestId: number): void {
    while ((this.#byAge.oldest?.id ?? oldestId) < oldestId) this.#remove(this.#byAge.oldest);
  }

  #remove(kept: KeptReply | undefined): void {
    if (kept === undefined) return;
    this.#byId.delete(kept.id);
    this.#byAge.delete(kept);
  }
}

/** Collects the receipts for a leader's next log entry. */
export class ReceiptWriter {
  #batch: Batch = { isDropped: false };
  #receipts: Receipt[] = [];
  #bytes = 0;

  /** The estimated size of this turn's receipts. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Records the reply to a request that has just run. */
  record(
    { sender, id, previousId }: ReceiptOrder,
    ran: { readonly reply: Reply; readonly hasEffects: boolean; readonly scriptsIndex: number },
  ): void {
    const size = replyBytes(ran.reply);
    const fits = size <= limits.receiptBytesMax;
    const kept: KeptReply = {
      startId: sender.startId,
      id,
      reply: fits ? ran.reply : undefined,
      scriptsIndex: ran.scriptsIndex,
      previousId,
      bytes: receiptOverheadBytes + (fits ? size : 0),
      ranIn: this.#batch,
      loggedIn: undefined,
      older: undefined,
      newer: undefined,
    };
    if (!ran.hasEffects) return sender.add(kept);
    let next: KeptReply | undefined = kept;
    while (next !== undefined && needsReceipt(next)) {
      next.loggedIn = this.#batch;
      this.#receipts.push(next);
      this.#bytes += next.bytes;
      next = sender.find(next.previousId);
    }
  }

  /** Returns this turn's receipts for its log entry; undefined if there are none. */
  encode(): Buffer | undefined {
    return this.#receipts.length === 0 ? undefined : encodeReceipts(this.#receipts);
  }

  /** Starts the next turn. */
  seal(): void {
    this.#batch = { isDropped: false };
    if (this.#receipts.length > 0) this.#receipts = [];
    this.#bytes = 0;
  }

  /** Starts the next turn, because this one can't be proposed. */
  drop(): void {
    this.#batch.isDropped = true;
    this.seal();
  }
}

const receiptOverheadBytes = 4;

function needsReceipt({ ranIn, loggedIn }: KeptReply): boolean {
  return !ranIn.isDropped && (loggedIn === undefined || loggedIn.isDropped);
}

const writer = new ByteWriter();

/**
 * Writes a block for each sender: its `startId`, the highest `scriptsIndex`, the number of its
 * receipts, and for each of them the distance to the previous id and the reply.
 */
export function encodeReceipts(receipts: readonly Receipt[]): Buffer {
  const bySender = new Map<ByteString, Receipt[]>();
  for (const receipt of receipts) {
    const others = bySender.get(receipt.startId);
    if (others === undefined) bySender.set(receipt.startId, [receipt]);
    else others.push(receipt);
  }
  for (const [startId, own] of bySender) {
    writer.string(startId);
    writer.varint(own.reduce((max, { scriptsIndex }) => Math.max(max, scriptsIndex), 0));
    writer.varint(own.length);
    let lastId = 0;
    for (const { id, reply } of own.sort((one, other) => one.id - other.id)) {
      writer.varint(id - lastId);
      // No command that runs in a partition has the reply `none`.
      writeReply(writer, reply ?? NONE);
      lastId = id;
    }
  }
  return writer.take();
}

/** @throws FencepostError `DATA_DAMAGED` if the bytes aren't valid receipts */
export function decodeReceipts(bytes: Buffer): readonly Receipt[] {
  const reader = new ByteReader(bytes);
  const receipts: Receipt[] = [];
  while (!reader.done) {
    const startId = reader.string();
    const scriptsIndex = reader.varint();
    let id = 0;
    for (let count = reader.varint(); count > 0; count -= 1) {
      id += reader.varint();
      const reply = readReply(reader);
      receipts.push({
        startId,
        id,
        reply: reply.kind === 'none' ? undefined : reply,
        scriptsIndex,
      });
    }
  }
  return receipts;
}
