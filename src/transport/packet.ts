import { ByteReader, type ByteWriter } from '../base/byte-codec.ts';
import { assertNever, FencepostError } from '../base/errors.ts';
import type { AppendEntries, Message } from '../raft/message.ts';
import {
  type Entry,
  type EntryKind,
  type Index,
  indexOf,
  type ReplicaId,
  replicaIdOf,
  type Term,
  termOf,
} from '../raft/types.ts';

/**
 * A message between two nodes. The transport encodes Raft messages itself, because they are
 * frequent and must be small. The bodies of all other packets are opaque to it.
 */
export type Packet = RaftPacket | OpaquePacket;

export interface RaftPacket {
  readonly kind: 'raft';
  readonly partition: number;
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  readonly message: Message;
}

/**
 * `request` and `reply` carry commands that are forwarded to a leader, and their results.
 * `snapshot` carries the data of a partition, and `control` all other messages between nodes.
 * `body` must not be modified after `send`.
 */
export interface OpaquePacket {
  readonly kind: OpaqueKind;
  readonly body: Buffer;
}

export type OpaqueKind = 'request' | 'reply' | 'snapshot' | 'control';

/*
 * The body of a frame is a sequence of items. An empty frame is a ping. An item is a packet, a
 * piece of a packet that is too large for one frame, or an acknowledgement.
 */

/**
 * Packets in the same lane arrive in order. `ordered` carries requests, replies and control
 * messages, and `bulk` carries snapshots and large entries. Each lane has its own window (see
 * `send-queue.ts`).
 */
export const lanes = ['ordered', 'bulk'] as const;

export type Lane = (typeof lanes)[number];

export type Item =
  | { readonly kind: 'packet'; readonly packet: Packet }
  | Piece
  | { readonly kind: 'received'; readonly byteCounts: Readonly<Record<Lane, number>> };

/** Part of an encoded packet. Pieces arrive in order, and `last` marks the final one. */
export interface Piece {
  readonly kind: 'piece';
  readonly lane: Lane;
  readonly last: boolean;
  readonly bytes: Buffer;
}

const packetCodes = {
  raft: 1,
  request: 2,
  reply: 3,
  snapshot: 4,
  control: 5,
  piece: 6,
  received: 7,
};

const opaqueKinds = new Map<number, OpaqueKind>([
  [packetCodes.request, 'request'],
  [packetCodes.reply, 'reply'],
  [packetCodes.snapshot, 'snapshot'],
  [packetCodes.control, 'control'],
]);

export function writePacket(writer: ByteWriter, packet: Packet): void {
  if (packet.kind === 'raft') return writeRaft(writer, packet);
  writer.u8(packetCodes[packet.kind]);
  writer.varint(packet.body.length);
  writer.bytes(packet.body);
}

export function writePiece(writer: ByteWriter, piece: Piece): void {
  writer.u8(packetCodes.piece);
  writer.u8(lanes.indexOf(piece.lane) * 2 + (piece.last ? 1 : 0));
  writer.varint(piece.bytes.length);
  writer.bytes(piece.bytes);
}

/** @param byteCounts bytes received in each lane since the link started */
export function writeReceived(writer: ByteWriter, byteCounts: Readonly<Record<Lane, number>>) {
  writer.u8(packetCodes.received);
  for (const lane of lanes) writer.varint(byteCounts[lane]);
}

/**
 * Decodes the items of one frame. Opaque bodies and pieces are views of `body`.
 *
 * @throws FencepostError `DATA_DAMAGED` or `PEER_PROTOCOL` if any item is invalid
 */
export function decodeItems(body: Buffer): Item[] {
  const reader = new ByteReader(body);
  const items: Item[] = [];
  while (!reader.done) items.push(readItem(reader));
  return items;
}

/** Decodes a packet that was sent in pieces. */
export function decodePacket(bytes: Buffer): Packet {
  const [item, ...rest] = decodeItems(bytes);
  if (item?.kind === 'packet' && rest.length === 0) return item.packet;
  throw new FencepostError('PEER_PROTOCOL', 'invalid packet in pieces');
}

/** Returns the lane of a packet; undefined for Raft messages, which have no flow control. */
export function laneOf(packet: Packet): Lane | undefined {
  switch (packet.kind) {
    case 'raft':
      return undefined;
    case 'snapshot':
      return 'bulk';
    case 'request':
    case 'reply':
    case 'control':
      return 'ordered';
    default:
      return assertNever(packet);
  }
}

function writeRaft(writer: ByteWriter, packet: RaftPacket): void {
  writer.u8(packetCodes.raft);
  writer.varint(packet.partition);
  writer.varint(packet.from);
  writer.varint(packet.to);
  writeMessage(writer, packet.message);
}

function readItem(reader: ByteReader): Item {
  const code = reader.u8();
  if (code === packetCodes.raft) return { kind: 'packet', packet: readRaft(reader) };
  if (code === packetCodes.piece) return readPiece(reader);
  if (code === packetCodes.received) {
    const ordered = reader.varint();
    return { kind: 'received', byteCounts: { ordered, bulk: reader.varint() } };
  }
  const kind = opaqueKinds.get(code);
  if (kind === undefined) throw new FencepostError('PEER_PROTOCOL', `unknown item ${code}`);
  return { kind: 'packet', packet: { kind, body: reader.bytes(reader.varint()) } };
}

function readRaft(reader: ByteReader): RaftPacket {
  return {
    kind: 'raft',
    partition: reader.varint(),
    from: replicaIdOf(reader.varint()),
    to: replicaIdOf(reader.varint()),
    message: readMessage(reader),
  };
}

function readPiece(reader: ByteReader): Piece {
  const flags = reader.u8();
  const lane = lanes[flags >> 1];
  if (lane === undefined) throw new FencepostError('PEER_PROTOCOL', `invalid piece flags ${flags}`);
  return { kind: 'piece', lane, last: flags % 2 === 1, bytes: reader.bytes(reader.varint()) };
}

/*
 * A Raft message is encoded as a code for its kind, its term, and its other fields in the order of
 * their declaration. Codes are never reused. A new message or field needs a new protocol version.
 */

const codes = {
  'pre-vote': 1,
  'pre-vote-reply': 2,
  'request-vote': 3,
  'request-vote-reply': 4,
  'append-entries': 5,
  'append-accepted': 6,
  'append-rejected': 7,
  heartbeat: 8,
  'heartbeat-reply': 9,
  'stale-term': 10,
  'timeout-now': 12,
  'append-written': 13,
} as const satisfies Record<Message['kind'], number>;

/** AppendEntries with `isEarly`. */
const earlyAppendCode = 14;

const kinds = new Map(kindsOf(codes));

/** An entry's kind is encoded as its position in this list, so append new kinds at the end. */
const entryKinds: readonly EntryKind[] = ['noop', 'effects', 'time', 'configuration'];

/** The cast is safe: `satisfies` ensures that the keys of `codes` are exactly the message kinds. */
function kindsOf(table: typeof codes): [number, Message['kind']][] {
  return Object.entries(table).map(([kind, code]) => [code, kind as Message['kind']]);
}

export function writeMessage(writer: ByteWriter, message: Message): void {
  const isEarly = message.kind === 'append-entries' && message.isEarly;
  writer.u8(isEarly ? earlyAppendCode : codes[message.kind]);
  writer.varint(message.term);
  switch (message.kind) {
    case 'pre-vote':
      writer.varint(message.lastIndex);
      return writer.varint(message.lastTerm);
    case 'request-vote':
      writer.varint(message.lastIndex);
      writer.varint(message.lastTerm);
      return writeFlag(writer, message.transfer);
    case 'pre-vote-reply':
    case 'request-vote-reply':
      return writeFlag(writer, message.granted);
    case 'append-entries':
      return writeAppend(writer, message);
    case 'append-accepted':
      writer.varint(message.session);
      return writer.varint(message.matchIndex);
    case 'append-written':
      writer.varint(message.session);
      return writer.varint(message.writtenIndex);
    case 'append-rejected':
      writer.varint(message.session);
      writer.varint(message.previousIndex);
      writer.varint(message.hintIndex);
      return writer.varint(message.hintTerm);
    case 'heartbeat':
      writer.varint(message.commitIndex);
      writer.varint(message.readId);
      return writeFlag(writer, false);
    case 'heartbeat-reply':
      return writer.varint(message.readId);
    case 'stale-term':
    case 'timeout-now':
      return;
    default:
      return assertNever(message);
  }
}

/** @throws FencepostError `DATA_DAMAGED` or `PEER_PROTOCOL` */
export function readMessage(reader: ByteReader): Message {
  const code = reader.u8();
  if (code === earlyAppendCode)
    return { ...readAppend(reader, termOf(reader.varint())), isEarly: true };
  const kind = kinds.get(code);
  if (kind === undefined) throw new FencepostError('PEER_PROTOCOL', `unknown Raft message ${code}`);
  const term = termOf(reader.varint());
  switch (kind) {
    case 'pre-vote':
      return { kind, term, ...readLogEnd(reader) };
    case 'request-vote':
      return { kind, term, ...readLogEnd(reader), transfer: readFlag(reader) };
    case 'pre-vote-reply':
    case 'request-vote-reply':
      return { kind, term, granted: readFlag(reader) };
    case 'append-entries':
      return readAppend(reader, term);
    case 'append-accepted':
      return { kind, term, session: reader.varint(), matchIndex: indexOf(reader.varint()) };
    case 'append-written':
      return { kind, term, session: reader.varint(), writtenIndex: indexOf(reader.varint()) };
    case 'append-rejected':
      return {
        kind,
        term,
        session: reader.varint(),
        previousIndex: indexOf(reader.varint()),
        hintIndex: indexOf(reader.varint()),
        hintTerm: termOf(reader.varint()),
      };
    case 'heartbeat': {
      const heartbeat = {
        kind,
        term,
        commitIndex: indexOf(reader.varint()),
        readId: reader.varint(),
      };
      // Unused, but part of protocol 16.
      readFlag(reader);
      return heartbeat;
    }
    case 'heartbeat-reply':
      return { kind, term, readId: reader.varint() };
    case 'stale-term':
    case 'timeout-now':
      return { kind, term };
    default:
      return assertNever(kind);
  }
}

function readLogEnd(reader: ByteReader): { readonly lastIndex: Index; readonly lastTerm: Term } {
  return { lastIndex: indexOf(reader.varint()), lastTerm: termOf(reader.varint()) };
}

function writeAppend(writer: ByteWriter, message: AppendEntries): void {
  writer.varint(message.session);
  writer.varint(message.previousIndex);
  writer.varint(message.previousTerm);
  writer.varint(message.commitIndex);
  writer.varint(message.entries.length);
  for (const entry of message.entries) writeEntry(writer, entry);
}

function readAppend(reader: ByteReader, term: Term): AppendEntries {
  const session = reader.varint();
  const previousIndex = indexOf(reader.varint());
  const previousTerm = termOf(reader.varint());
  const commitIndex = indexOf(reader.varint());
  const count = reader.varint();
  const entries: Entry[] = [];
  for (let at = 0; at < count; at += 1) entries.push(readEntry(reader));
  const kind = 'append-entries';
  return { kind, term, session, previousIndex, previousTerm, entries, commitIndex };
}

function writeEntry(writer: ByteWriter, entry: Entry): void {
  writer.varint(entry.index);
  writer.varint(entry.term);
  writer.varint(entry.timeMs);
  writer.u8(entryKinds.indexOf(entry.kind));
  writer.varint(entry.payload.length);
  writer.bytes(entry.payload);
}

function readEntry(reader: ByteReader): Entry {
  const index = indexOf(reader.varint());
  const term = termOf(reader.varint());
  const timeMs = reader.varint();
  const kind = entryKinds[reader.u8()];
  if (kind === undefined) throw new FencepostError('PEER_PROTOCOL', 'unknown entry kind');
  // Copy the payload: until the entry is packed, a view would keep the whole frame alive.
  const payload = Buffer.from(reader.bytes(reader.varint()));
  return { index, term, timeMs, kind, payload };
}

function writeFlag(writer: ByteWriter, value: boolean): void {
  writer.u8(value ? 1 : 0);
}

function readFlag(reader: ByteReader): boolean {
  const value = reader.u8();
  if (value > 1) throw new FencepostError('PEER_PROTOCOL', `invalid flag value: ${value}`);
  return value === 1;
}
