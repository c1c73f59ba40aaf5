import type { Duplex } from 'node:stream';
import { TLSSocket } from 'node:tls';
import { crc32c } from '../base/crc32c.ts';
import { FencepostError } from '../base/errors.ts';
import { Histogram } from '../base/histogram.ts';
import { limits } from '../base/limits.ts';
import { decodePacket, type Lane, type Packet, type Piece } from './packet.ts';

/** Running totals of the traffic with all peers. */
export class PeerCounts {
  sentBytes = 0;
  receivedBytes = 0;
  /** By node id. */
  readonly roundTripMs = new Map<number, Histogram>();

  addRoundTrip(nodeId: number, ms: number): void {
    let histogram = this.roundTripMs.get(nodeId);
    if (histogram === undefined) {
      histogram = new Histogram(roundTripMsBounds);
      this.roundTripMs.set(nodeId, histogram);
    }
    histogram.add(ms);
  }
}

/** The upper bounds of the buckets for round trips: 0.1 ms to 3.3 s. */
const roundTripMsBounds = Array.from({ length: 16 }, (_, power) => 2 ** power / 10);

interface ConnectionEvents {
  readonly counts: PeerCounts;
  readonly monotonicMs: () => number;
  /** Called for each received chunk. */
  onHeard(nowMs: number): void;
  /** Called with the body of each frame. */
  onFrame(body: Buffer): void;
  /**
   * Called once, when the connection has ended for any reason. `isLost` is true if the peer or the
   * network closed it.
   */
  onEnd(reason: string, isLost: boolean): void;
}

/** A connection between two nodes that transfers frames. Both ends of a link use it. */
export class PeerConnection {
  readonly startedAtMs: number;
  readonly #stream: Duplex;
  readonly #events: ConnectionEvents;
  readonly #reader = new FrameReader(limits.peerHandshakeBytesMax);
  #heardAtMs: number;
  #sentAtMs: number;
  #sentCount = 0;
  /** As measured in the handshake. */
  #roundTripMs = 0;
  #ended = false;

  constructor(stream: Duplex, events: ConnectionEvents) {
    this.#stream = stream;
    this.#events = events;
    this.startedAtMs = events.monotonicMs();
    this.#heardAtMs = this.startedAtMs;
    this.#sentAtMs = this.startedAtMs;
    stream.on('data', (chunk: Buffer) => this.#read(chunk));
    stream.on('error', (failure) => this.#end(failure.message, true));
    stream.on('end', () => this.#end('the peer closed the connection', true));
    stream.on('close', () => this.#end('the connection was closed', true));
  }

  get ended(): boolean {
    return this.#ended;
  }

  /** When data was last received. */
  get lastReceivedAtMs(): number {
    return this.#heardAtMs;
  }

  /** Bytes buffered in this process and not yet passed to the kernel. */
  get waitingBytes(): number {
    return this.#stream.writableLength;
  }

  /** Allows large frames. Call it when the last frame of the handshake has just arrived. */
  handshakeDone(): void {
    this.#roundTripMs = this.#heardAtMs - this.#sentAtMs;
    this.#reader.allow(limits.peerFrameBytesMax);
  }

  send(body: Buffer): void {
    this.#write(frameOf(body, this.#sentCount));
  }

  /**
   * @param frame an empty frame header and the body; the connection takes ownership of the buffer
   */
  sendFrame(frame: Buffer): void {
    sealFrame(frame, this.#sentCount);
    this.#write(frame);
  }

  /** Sends an empty frame if nothing was sent for `idleMs`. */
  maybePing(nowMs: number, idleMs: number): void {
    if (this.#ended || nowMs - this.#sentAtMs < idleMs) return;
    this.ping();
  }

  /** Allows for the round trip, which a distant peer needs to answer or to repeat a packet. */
  endIfSilent(nowMs: number, silenceMs: number): void {
    const silentMs = nowMs - this.#heardAtMs - Math.min(this.#roundTripMs, silenceMs);
    if (silentMs > silenceMs) this.end(`no data received for ${silenceMs} ms`);
  }

  ping(): void {
    this.sendFrame(Buffer.alloc(frameHeaderBytes));
  }

  /** Returns the result of `decode`. If the data is invalid, ends the connection instead. */
  decode<Value>(decode: () => Value): Value | undefined {
    try {
      return decode();
    } catch (failure) {
      if (!(failure instanceof FencepostError)) throw failure;
      this.end(failure.message);
      return undefined;
    }
  }

  /** Closes the connection immediately and discards unsent data. */
  end(reason: string): void {
    this.#end(reason, false);
  }

  /** Stops reading, sends the remaining data, and waits for the peer to close the connection. */
  finish(): void {
    if (this.#ended) return;
    this.#stream.removeAllListeners('data');
    this.#stream.resume();
    this.#stream.end();
    const deadline = setTimeout(
      () => this.end('the peer did not close the connection in time'),
      limits.peerHandshakeMs,
    );
    deadline.unref();
  }

  #end(reason: string, isLost: boolean): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#stream.destroy();
    this.#events.onEnd(reason, isLost);
  }

  #write(frame: Buffer): void {
    if (this.#ended || this.#stream.writableEnded) return;
    this.#sentCount += 1;
    this.#sentAtMs = this.#events.monotonicMs();
    this.#events.counts.sentBytes += frame.length;
    this.#stream.write(frame);
  }

  #read(chunk: Buffer): void {
    if (this.#ended) return;
    this.#heardAtMs = this.#events.monotonicMs();
    this.#events.counts.receivedBytes += chunk.length;
    this.#events.onHeard(this.#heardAtMs);
    this.#reader.push(chunk);
    for (;;) {
      const body = this.decode(() => this.#reader.next());
      if (body === undefined) return;
      this.#events.onFrame(body);
      // `onFrame` may have closed the connection. Ignore any further frames.
      if (this.#ended || this.#stream.writableEnded) return;
    }
  }
}

/** Returns the channel binding of a TLS connection (RFC 9266). */
export function keyingMaterialOf(stream: Duplex): (() => Buffer) | undefined {
  if (!(stream instanceof TLSSocket)) return undefined;
  return () => stream.exportKeyingMaterial(32, 'EXPORTER-Channel-Binding', Buffer.alloc(0));
}

/*
 * A frame, little endian:
 *
 *    0  u32  length of the body
 *    4  u8   version of this layout
 *    5  u32  CRC-32C of the first five bytes and the body, seeded with the frame's number
 *    9       body
 *
 * Frames are numbered from 0 in each direction, so the checksum also detects lost and duplicate
 * frames. It protects against accidents, not against attackers.
 */

export const frameHeaderBytes = 9;

const frameVersion = 1;

/** A placeholder for the header, which `sealFrame` fills in. */
export const emptyFrameHead = Buffer.alloc(frameHeaderBytes);

/** Writes the header of a frame that already has its body. */
function sealFrame(frame: Buffer, number: number): void {
  frame.writeUInt32LE(frame.length - frameHeaderBytes, 0);
  frame[4] = frameVersion;
  frame.writeUInt32LE(checksumOf(frame, frame.length, number), 5);
}

/** Builds a frame with a copy of `body`. */
export function frameOf(body: Uint8Array, number: number): Buffer {
  const frame = Buffer.allocUnsafe(frameHeaderBytes + body.length);
  frame.set(body, frameHeaderBytes);
  sealFrame(frame, number);
  return frame;
}

function checksumOf(frame: Buffer, end: number, number: number): number {
  return crc32c(frame, frameHeaderBytes, end, crc32c(frame, 0, 5, number >>> 0));
}

/** Splits the received data of one connection into frames. */
export class FrameReader {
  #bodyBytesMax: number;
  #chunks: Buffer[] = [];
  #byteCount = 0;
  #frameCount = 0;

  /** @param bodyBytesMax maximum length of a frame's body */
  constructor(bodyBytesMax: number) {
    this.#bodyBytesMax = bodyBytesMax;
  }

  /** Changes the maximum length of a frame's body. */
  allow(bodyBytesMax: number): void {
    this.#bodyBytesMax = bodyBytesMax;
  }

  push(chunk: Buffer): void {
    this.#chunks.push(chunk);
    this.#byteCount += chunk.length;
  }

  /**
   * Returns the body of the next frame, or undefined if it is incomplete.
   *
   * @throws FencepostError `PEER_PROTOCOL` if the data is invalid. The reader can't continue after
   * that.
   */
  next(): Buffer | undefined {
    if (this.#byteCount < 5) return undefined;
    // Check these bytes first, so that another protocol is rejected without waiting for more data.
    const head = this.#first(5);
    const bodyBytes = head.readUInt32LE(0);
    if (head[4] !== frameVersion) throw violation('not a frame');
    if (bodyBytes > this.#bodyBytesMax)
      throw violation(`frame of ${bodyBytes} bytes exceeds the limit`);
    const frameBytes = frameHeaderBytes + bodyBytes;
    if (this.#byteCount < frameBytes) return undefined;
    const bytes = this.#first(frameBytes);
    if (bytes.readUInt32LE(5) !== checksumOf(bytes, frameBytes, this.#frameCount)) {
      throw violation('frame checksum mismatch');
    }
    this.#frameCount += 1;
    this.#byteCount -= frameBytes;
    if (bytes.length > frameBytes) this.#chunks[0] = bytes.subarray(frameBytes);
    else this.#chunks.shift();
    return bytes.subarray(frameHeaderBytes, frameBytes);
  }

  /** Joins the chunks if necessary, so that the first one has at least `byteCount` bytes. */
  #first(byteCount: number): Buffer {
    const first = this.#chunks[0];
    if (first !== undefined && first.length >= byteCount) return first;
    const joined = Buffer.concat(this.#chunks, this.#byteCount);
    this.#chunks = [joined];
    return joined;
  }
}

function violation(what: string): FencepostError {
  return new FencepostError('PEER_PROTOCOL', what);
}

/** Reassembles packets from their pieces. Each lane transfers one such packet at a time. */
export class PacketPieces {
  readonly #pieces: Readonly<Record<Lane, Buffer[]>> = { ordered: [], bulk: [] };
  readonly #byteCounts: Record<Lane, number> = { ordered: 0, bulk: 0 };

  /**
   * @returns the packet, if this was its last piece
   * @throws FencepostError `DATA_DAMAGED` or `PEER_PROTOCOL`
   */
  add({ lane, last, bytes }: Piece): Packet | undefined {
    const pieces = this.#pieces[lane];
    this.#byteCounts[lane] += bytes.length;
    if (this.#byteCounts[lane] > limits.peerPacketBytesMax + pieceOverheadMax) {
      throw new FencepostError(
        'PEER_PROTOCOL',
        `packet exceeds ${limits.peerPacketBytesMax} bytes`,
      );
    }
    // Otherwise a peer could send any number of empty pieces without reaching the limit.
    if (bytes.length === 0) throw new FencepostError('PEER_PROTOCOL', 'empty piece');
    pieces.push(bytes);
    if (!last) return undefined;
    const whole = Buffer.concat(pieces);
    pieces.length = 0;
    this.#byteCounts[lane] = 0;
    return decodePacket(whole);
  }
}

/** Encoding overhead, which is not part of the packet size that the sender checks. */
const pieceOverheadMax = 1024;
