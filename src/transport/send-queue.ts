import { ByteWriter } from '../base/byte-codec.ts';
import { limits } from '../base/limits.ts';
import {
  type Lane,
  laneOf,
  lanes,
  type OpaqueKind,
  type Packet,
  type RaftPacket,
  writePacket,
  writePiece,
} from './packet.ts';
import { emptyFrameHead, frameHeaderBytes } from './peer-connection.ts';

/** Sends frames. `PeerConnection` implements it. */
interface FrameSink {
  /** Bytes buffered in this process and not yet passed to the kernel. */
  readonly waitingBytes: number;
  sendFrame(frame: Buffer): void;
}

/** A frame is sent when it reaches this size. The last packet or piece may exceed it. */
const frameBytes = limits.peerFrameBytesMax / 4;

const waitingBytesMax: Readonly<Record<OpaqueKind, number>> = {
  request: limits.peerRequestQueueBytesMax,
  reply: limits.peerReplyQueueBytesMax,
  control: limits.peerReplyQueueBytesMax,
  snapshot: limits.peerSnapshotQueueBytesMax,
};

/**
 * The packets that wait to be sent on one link.
 *
 * Small Raft messages are written to the next frame immediately, ahead of everything else. All
 * other packets wait in one of two lanes, which take turns and each have their own window.
 * Heartbeats and votes can overtake a large AppendEntries of their group, which Raft allows. A
 * later AppendEntries can't, because the follower would reject it and the leader would start to
 * probe (thesis 10.2.1).
 */
export class SendQueue {
  readonly #sink: FrameSink;
  readonly #writer = newFrame();
  readonly #lanes: Readonly<Record<Lane, SendLane>> = {
    ordered: new SendLane('ordered'),
    bulk: new SendLane('bulk'),
  };
  /** Lanes that rejected a packet, and the queue length at which they accept packets again. */
  readonly #askAgainBelow = new Map<Lane, number>();

  constructor(sink: FrameSink) {
    this.#sink = sink;
  }

  /** @returns false if the queue for packets of this kind is full */
  offer(packet: Packet): boolean {
    if (packet.kind === 'raft') return this.#offerRaft(packet);
    const lane = laneOf(packet) ?? 'ordered';
    const isLargeReply = packet.kind === 'reply' && packet.body.length > limits.smallReplyBytes;
    const bytesMax = isLargeReply
      ? limits.peerLargeReplyQueueBytesMax + packet.body.length
      : waitingBytesMax[packet.kind];
    if (this.#lanes[lane].offer(packet, packet.body.length, bytesMax)) return true;
    this.#askAgainBelow.set(
      lane,
      Math.min(bytesMax / 2, this.#askAgainBelow.get(lane) ?? bytesMax),
    );
    return false;
  }

  /** Sends all packets that the windows allow, usually in one frame. */
  flush(): void {
    this.#fill();
    while (this.#writer.length > frameHeaderBytes) {
      this.#close();
      this.#fill();
    }
  }

  /** The number of bytes sent in all lanes. */
  get sentBytes(): number {
    return lanes.reduce((sum, lane) => sum + this.#lanes[lane].sentBytes, 0);
  }

  /** The part of `sentBytes` that the peer hasn't acknowledged. */
  get unconfirmedBytes(): number {
    return lanes.reduce((sum, lane) => sum + this.#lanes[lane].unconfirmedBytes, 0);
  }

  /**
   * Processes an acknowledgement.
   *
   * @param byteCounts bytes that the receiver has received in each lane
   * @returns false if the counts are impossible
   */
  acknowledge(byteCounts: Readonly<Record<Lane, number>>): boolean {
    return lanes.every((lane) => this.#lanes[lane].confirm(byteCounts[lane]));
  }

  /** Returns whether a lane that rejected a packet has room again. Reports each lane once. */
  takeWritable(): boolean {
    let writable = false;
    for (const [lane, below] of this.#askAgainBelow) {
      if (this.#lanes[lane].waitingBytes > below) continue;
      this.#askAgainBelow.delete(lane);
      writable = true;
    }
    return writable;
  }

  #offerRaft(packet: RaftPacket): boolean {
    const { bulk } = this.#lanes;
    const byteCount = sizeOf(packet);
    const isAppend = packet.message.kind === 'append-entries';
    if (byteCount > limits.peerPieceBytesMax || (isAppend && bulk.holdsRaftOf(packet.partition))) {
      return bulk.offer(packet, byteCount, limits.peerBulkQueueBytesMax);
    }
    const waiting = this.#sink.waitingBytes + this.#writer.length;
    if (waiting + byteCount > limits.peerRaftQueueBytesMax) return false;
    writePacket(this.#writer, packet);
    if (this.#writer.length >= frameBytes) this.#close();
    return true;
  }

  /** Writes packets or pieces of both lanes in turn, until the frame or both windows are full. */
  #fill(): void {
    const { ordered, bulk } = this.#lanes;
    while (this.#writer.length < frameBytes && (ordered.ready || bulk.ready)) {
      if (ordered.ready) ordered.writeNext(this.#writer);
      if (bulk.ready) bulk.writeNext(this.#writer);
    }
  }

  #close(): void {
    this.#sink.sendFrame(this.#writer.take());
    this.#writer.bytes(emptyFrameHead);
  }
}

function newFrame(): ByteWriter {
  const writer = new ByteWriter();
  writer.bytes(emptyFrameHead);
  return writer;
}

/** Estimates the size of a Raft message. Only entries can make it large. */
function sizeOf({ message }: RaftPacket): number {
  let byteCount = headBytes;
  if (message.kind !== 'append-entries') return byteCount;
  for (const entry of message.entries) byteCount += headBytes + entry.payload.length;
  return byteCount;
}

/**
 * Upper bound for the encoded size of a message without entries, and of an entry without its
 * payload.
 */
const headBytes = 48;

interface Waiting {
  readonly packet: Packet;
  /** Approximate size of the packet. */
  readonly byteCount: number;
  /** The encoded packet, once it is being sent in pieces. */
  encoded: Buffer | undefined;
  sentBytes: number;
}

/** Memory overhead per packet, so that the limit also covers many small packets. */
const itemBytes = 64;

/** Sent packets stay in the array until there are this many, and are then removed together. */
const leftCountMax = 4_096;

/**
 * Packets that are sent in order. The window limits the number of unacknowledged bytes, and thereby
 * the data in the kernel's buffers that a later heartbeat has to wait for.
 */
class SendLane {
  readonly #lane: Lane;
  /** Packets before `#first` have been sent, and their slots are empty. */
  #waiting: (Waiting | undefined)[] = [];
  #first = 0;
  #waitingBytes = 0;
  #sentBytes = 0;
  #confirmedBytes = 0;
  /** Number of waiting Raft messages by partition. */
  readonly #raftCounts = new Map<number, number>();

  constructor(lane: Lane) {
    this.#lane = lane;
  }

  get waitingBytes(): number {
    return this.#waitingBytes;
  }

  get sentBytes(): number {
    return this.#sentBytes;
  }

  get unconfirmedBytes(): number {
    return this.#sentBytes - this.#confirmedBytes;
  }

  /** Whether a packet is waiting and the window allows sending it, or a piece of it. */
  get ready(): boolean {
    return !this.#empty && this.unconfirmedBytes < limits.peerWindowBytes;
  }

  /** Whether a Raft message of this partition is waiting. Later ones must not overtake it. */
  holdsRaftOf(partition: number): boolean {
    return this.#raftCounts.has(partition);
  }

  /**
   * Adds a packet to the queue.
   *
   * @param byteCount approximate size of the packet
   * @param waitingBytesMax limit for the queue; an empty queue accepts a larger packet
   * @returns false if the queue is full
   */
  offer(packet: Packet, byteCount: number, waitingBytesMax: number): boolean {
    if (byteCount > limits.peerPacketBytesMax) return false;
    const bytes = byteCount + itemBytes;
    if (!this.#empty && this.#waitingBytes + bytes > waitingBytesMax) return false;
    this.#waiting.push({ packet, byteCount, encoded: undefined, sentBytes: 0 });
    this.#waitingBytes += bytes;
    if (packet.kind === 'raft') this.#countRaft(packet.partition, 1);
    return true;
  }

  /** Processes an acknowledgement of `byteCount` bytes in total. Returns false if it is invalid. */
  confirm(byteCount: number): boolean {
    if (byteCount < this.#confirmedBytes || byteCount > this.#sentBytes) return false;
    this.#confirmedBytes = byteCount;
    return true;
  }

  /** Writes the next packet or piece. Call this only if `ready` is true. */
  writeNext(writer: ByteWriter): void {
    const next = this.#waiting[this.#first];
    if (next === undefined) return;
    const { packet } = next;
    if (packet.kind !== 'raft' && packet.body.length <= limits.peerPieceBytesMax) {
      writePacket(writer, packet);
      this.#sentBytes += packet.body.length;
      return this.#leave(next);
    }
    next.encoded ??= encodedOf(packet, next.byteCount);
    const end = next.sentBytes + limits.peerPieceBytesMax;
    const bytes = next.encoded.subarray(next.sentBytes, end);
    const last = end >= next.encoded.length;
    writePiece(writer, { kind: 'piece', lane: this.#lane, last, bytes });
    next.sentBytes = end;
    this.#sentBytes += bytes.length;
    if (last) this.#leave(next);
  }

  get #empty(): boolean {
    return this.#first === this.#waiting.length;
  }

  #leave({ packet, byteCount }: Waiting): void {
    this.#waiting[this.#first] = undefined;
    this.#first += 1;
    if (this.#first >= leftCountMax || this.#empty) {
      this.#waiting = this.#waiting.slice(this.#first);
      this.#first = 0;
    }
    this.#waitingBytes -= byteCount + itemBytes;
    if (packet.kind === 'raft') this.#countRaft(packet.partition, -1);
  }

  #countRaft(partition: number, change: number): void {
    const count = (this.#raftCounts.get(partition) ?? 0) + change;
    if (count > 0) this.#raftCounts.set(partition, count);
    else this.#raftCounts.delete(partition);
  }
}

function encodedOf(packet: Packet, byteCount: number): Buffer {
  const writer = new ByteWriter(byteCount + itemBytes);
  writePacket(writer, packet);
  return writer.take();
}
