import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import type { ByteString } from '../base/byte-string.ts';
import { assertNever, FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Sender } from '../commands/context.ts';
import { addressWithUser, defaultUserName, splitAddress } from '../keyspace/lease.ts';
import { error, NONE, NULL, NULL_ARRAY, type Reply } from '../resp/reply.ts';

/**
 * Carries requests and replies to other nodes. A link delivers each body at most once and in order
 * while it is up.
 */
export interface PeerPort {
  readonly nodeId: number;
  /**
   * A value unique to each start of each node. Request ids start with it: if an id were reused, a
   * lease from before a restart could be mistaken for the grant of a later request. Contains no
   * spaces; see `grant.ts`.
   */
  readonly startId: ByteString;
  /** The node that leads the partition in the local replica's current term, if known. */
  leaderOf(partition: number): number | undefined;
  isReachable(nodeId: number): boolean;
  /** Queues a request; false if the link is down or its queue is full. */
  sendRequest(nodeId: number, body: Buffer): boolean;
  /** Queues a reply; false if the link is down or its queue is full. */
  sendReply(nodeId: number, body: Buffer): boolean;
}

/** The port of a single node, which has no peers. */
export const NO_PEERS: PeerPort = {
  nodeId: 0,
  startId: '',
  leaderOf: () => undefined,
  isReachable: () => false,
  sendRequest: () => false,
  sendReply: () => false,
};

/** A command that another node runs. Its name is the first argument. */
export interface ForwardedCommand {
  readonly db: number;
  readonly args: readonly ByteString[];
}

/** The sender of commands that the node itself runs. INFO and the slow log omit them. */
export const NOT_REPORTED: Sender = {
  ...{ peerAddress: '', name: '', account: { name: defaultUserName } },
  ...{ noTouch: false, origin: '' },
};

/**
 * The position of a request in the queue of a key: the term and the order in which a leader first
 * queued it. The next leader restores the order of the queue from these tickets.
 */
export interface Ticket {
  readonly term: number;
  readonly sequence: number;
  /** The log time at which the first leader queued the request. */
  readonly sinceMs: number;
}

/** The ticket of a request that no leader has queued yet. */
export const NEW_TICKET: Ticket = { term: 0, sequence: 0, sinceMs: 0 };

/** Work that a partition's leader runs for a session on any node. */
export type Work =
  /**
   * `requestId` is '' unless the command acquires a lease, may wait, or extends a lock for a client
   * (`SessionLocks`). It makes the command safe to retry. `ticket` is set if the command may wait
   * for its keys to change.
   */
  | ({
      readonly kind: 'command';
      readonly sender: Sender;
      readonly protocol: 2 | 3;
      readonly requestId: ByteString;
      readonly ticket?: Ticket;
    } & ForwardedCommand)
  /**
   * Ends the wait of an earlier request. `keys` is empty, unless the client has disconnected: if
   * the request has already acquired one of these locks, the lock is released.
   */
  | {
      readonly kind: 'end-wait';
      readonly requestId: ByteString;
      readonly db: number;
      readonly keys: readonly ByteString[];
    }
  /**
   * EXEC. It runs if the leader has watched exactly `watchedCount` keys for the session in its
   * current term, and none of them has changed.
   */
  | {
      readonly kind: 'transaction';
      readonly sender: Sender;
      readonly protocol: 2 | 3;
      readonly sessionId: number;
      readonly watchedCount: number;
      readonly queue: readonly ForwardedCommand[];
    }
  | {
      readonly kind: 'watch';
      readonly sessionId: number;
      readonly db: number;
      readonly keys: readonly ByteString[];
    }
  | { readonly kind: 'unwatch'; readonly sessionId: number }
  /** Returns the index that a replica must apply to catch up; see `Forwarder.catchUp`. */
  | { readonly kind: 'read-index' };

export type CommandWork = Extract<Work, { readonly kind: 'command' }>;

/** Whether the work is a command that may wait for its keys to change. */
export function mayWait(work: Work): boolean {
  return work.kind === 'command' && work.ticket !== undefined;
}

/**
 * Whether the work fails if no leader runs it in time. A wait has its own time limit, and its end
 * must reach the leader, however long that takes.
 */
export function hasDeadline(work: Work): boolean {
  return !mayWait(work) && work.kind !== 'end-wait';
}

/** Returns the commands that the work runs. */
export function commandsOf(work: Work): readonly ForwardedCommand[] {
  if (work.kind === 'command') return [work];
  return work.kind === 'transaction' ? work.queue : [];
}

export interface Request {
  /** See `PeerPort.startId`. */
  readonly startId: ByteString;
  /**
   * Increases with every request that a node sends to any other node, until the sender restarts.
   */
  readonly id: number;
  readonly partition: number;
  /**
   * The term in which the receiver leads. The leader of another term doesn't run the request: by
   * the time it is sent again for a later term, the outcome of the first attempt is decided.
   */
  readonly term: number;
  /**
   * Whether the request runs at the end of a turn; see `Turn`. Its connection waits for the answer.
   */
  readonly isSlow: boolean;
  /** The receiver must have applied partition 0 up to this index, to know the scripts. */
  readonly scriptsIndex: number;
  readonly work: Work;
}

/** The outcome of a request. */
export type ResponseBody =
  /**
   * `micros`: see `Outcome`. `scriptsIndex`: the index of the last script change that the request
   * may have read or made.
   */
  | {
      readonly kind: 'done';
      readonly reply: Reply;
      readonly micros: number;
      readonly scriptsIndex: number;
    }
  /**
   * The receiver didn't run the request, because it doesn't lead in that term. `leader` is 0 if
   * unknown.
   */
  | { readonly kind: 'refused'; readonly term: number; readonly leader: number }
  /** The request waits for its keys to change. Another answer with the same id follows. */
  | { readonly kind: 'queued'; readonly ticket: Ticket }
  /** The request ran but may not be committed, because the receiver lost its leadership. */
  | { readonly kind: 'lost' }
  /**
   * The receiver won't answer any more requests up to this one. Some answers may have been lost.
   */
  | { readonly kind: 'forgotten' };

interface Response {
  /** The `startId` of the node that sent the request. */
  readonly startId: ByteString;
  readonly id: number;
  readonly partition: number;
  readonly answer: ResponseBody;
}

const workTags = {
  command: 1,
  transaction: 2,
  watch: 3,
  unwatch: 4,
  waitingCommand: 5,
  'end-wait': 6,
  'read-index': 7,
} as const;

const writer = new ByteWriter();

export function encodeRequest(request: Request): Buffer {
  writer.string(request.startId);
  writer.varint(request.id);
  writer.varint(request.partition);
  writer.varint(request.term);
  writer.u8(request.isSlow ? 1 : 0);
  writer.varint(request.scriptsIndex);
  writeWork(request.work);
  return writer.take();
}

/** @throws FencepostError `DATA_DAMAGED` if the bytes aren't a valid request */
export function decodeRequest(body: Buffer): Request {
  const reader = new ByteReader(body);
  const startId = reader.string();
  const id = reader.varint();
  const partition = reader.varint();
  const term = reader.varint();
  const isSlow = reader.u8() === 1;
  const scriptsIndex = reader.varint();
  const work = readWork(reader);
  if (!reader.done) throw damaged('bytes follow a request');
  return { startId, id, partition, term, isSlow, scriptsIndex, work };
}

function writeWork(work: Work): void {
  writer.u8(mayWait(work) ? workTags.waitingCommand : workTags[work.kind]);
  switch (work.kind) {
    case 'command':
      if (work.ticket !== undefined) writeTicket(writer, work.ticket);
      writeSender(work.sender);
      writer.u8(work.protocol);
      writer.string(work.requestId);
      return writeCommand(work);
    case 'transaction':
      writeSender(work.sender);
      writer.u8(work.protocol);
      writer.varint(work.sessionId);
      writer.varint(work.watchedCount);
      writer.varint(work.queue.length);
      for (const command of work.queue) writeCommand(command);
      return;
    case 'watch':
      writer.varint(work.sessionId);
      writer.varint(work.db);
      return writeStrings(work.keys);
    case 'unwatch':
      return writer.varint(work.sessionId);
    case 'read-index':
      return;
    case 'end-wait':
      writer.string(work.requestId);
      writer.varint(work.db);
      return writeStrings(work.keys);
    default:
      return assertNever(work);
  }
}

function writeTicket(writer: ByteWriter, { term, sequence, sinceMs }: Ticket): void {
  writer.varint(term);
  writer.varint(sequence);
  writer.varint(sinceMs);
}

function readTicket(reader: ByteReader): Ticket {
  return { term: reader.varint(), sequence: reader.varint(), sinceMs: reader.varint() };
}

const senderFlags = { noTouch: 1, hasOrigin: 2, isRestricted: 4 } as const;

function writeSender(sender: Sender): void {
  const { name, account, noTouch, origin, isRestricted } = sender;
  writer.string(addressWithUser(sender));
  writer.string(name);
  writer.u8(
    (noTouch ? senderFlags.noTouch : 0) |
      (origin === '' ? 0 : senderFlags.hasOrigin) |
      (isRestricted === true ? senderFlags.isRestricted : 0),
  );
  if (origin !== '') writer.string(origin);
  if (isRestricted === true) writer.string(account.name);
}

function writeCommand({ db, args }: ForwardedCommand): void {
  writer.varint(db);
  writeStrings(args);
}

function writeStrings(strings: readonly ByteString[]): void {
  writer.varint(strings.length);
  for (const each of strings) writer.string(each);
}

function readWork(reader: ByteReader): Work {
  const tag = reader.u8();
  switch (tag) {
    case workTags.command:
      return readCommandWork(reader);
    case workTags.waitingCommand: {
      const ticket = readTicket(reader);
      return { ...readCommandWork(reader), ticket };
    }
    case workTags.transaction: {
      const sender = readSender(reader);
      const protocol = readProtocol(reader);
      const sessionId = reader.varint();
      const watchedCount = reader.varint();
      const queue = readMany(reader, readCommand);
      return { kind: 'transaction', sender, protocol, sessionId, watchedCount, queue };
    }
    case workTags.watch: {
      const sessionId = reader.varint();
      const db = readDb(reader);
      return { kind: 'watch', sessionId, db, keys: readMany(reader, readString) };
    }
    case workTags.unwatch:
      return { kind: 'unwatch', sessionId: reader.varint() };
    case workTags['read-index']:
      return { kind: 'read-index' };
    case workTags['end-wait']: {
      const requestId = reader.string();
      const db = readDb(reader);
      return { kind: 'end-wait', requestId, db, keys: readMany(reader, readString) };
    }
    default:
      throw damaged(`unknown request type ${tag}`);
  }
}

function readCommandWork(reader: ByteReader): CommandWork {
  const sender = readSender(reader);
  const protocol = readProtocol(reader);
  const requestId = reader.string();
  return { kind: 'command', sender, protocol, requestId, ...readCommand(reader) };
}

function readSender(reader: ByteReader): Sender {
  const client = { ...splitAddress(reader.string()), name: reader.string() };
  const flags = reader.u8();
  const noTouch = (flags & senderFlags.noTouch) !== 0;
  const origin = (flags & senderFlags.hasOrigin) === 0 ? '' : reader.string();
  if ((flags & senderFlags.isRestricted) === 0) return { ...client, noTouch, origin };
  const account = { name: reader.string() };
  return { ...client, account, noTouch, origin, isRestricted: true };
}

function readCommand(reader: ByteReader): ForwardedCommand {
  const db = readDb(reader);
  const args = readMany(reader, readString);
  if (args.length === 0) throw damaged('a command without a name');
  return { db, args };
}

function readString(reader: ByteReader): ByteString {
  return reader.string();
}

function readMany<Item>(reader: ByteReader, read: (reader: ByteReader) => Item): readonly Item[] {
  const items: Item[] = [];
  for (let count = reader.varint(); count > 0; count -= 1) items.push(read(reader));
  return items;
}

function readDb(reader: ByteReader): number {
  const db = reader.varint();
  if (db >= limits.databaseCount) throw damaged(`there is no database ${db}`);
  return db;
}

function readProtocol(reader: ByteReader): 2 | 3 {
  const protocol = reader.u8();
  if (protocol !== 2 && protocol !== 3) throw damaged(`there is no protocol ${protocol}`);
  return protocol;
}

function damaged(text: string): FencepostError {
  return new FencepostError('DATA_DAMAGED', text);
}

const answerTags = { done: 1, refused: 2, lost: 3, forgotten: 4, queued: 5 } as const;

export function encodeResponse({ startId, id, partition, answer }: Response): Buffer {
  writer.string(startId);
  writer.varint(id);
  writer.varint(partition);
  writer.u8(answerTags[answer.kind]);
  switch (answer.kind) {
    case 'done':
      writer.varint(answer.micros);
      writer.varint(answer.scriptsIndex);
      writeReply(writer, answer.reply);
      break;
    case 'refused':
      writer.varint(answer.term);
      writer.varint(answer.leader);
      break;
    case 'queued':
      writeTicket(writer, answer.ticket);
      break;
    case 'lost':
    case 'forgotten':
      break;
    default:
      assertNever(answer);
  }
  return writer.take();
}

/** @throws FencepostError `DATA_DAMAGED` if the bytes aren't a valid response */
export function decodeResponse(body: Buffer): Response {
  const reader = new ByteReader(body);
  const startId = reader.string();
  const id = reader.varint();
  const partition = reader.varint();
  const answer = readAnswer(reader);
  if (!reader.done) throw new FencepostError('DATA_DAMAGED', 'bytes follow a response');
  return { startId, id, partition, answer };
}

function readAnswer(reader: ByteReader): ResponseBody {
  const tag = reader.u8();
  switch (tag) {
    case answerTags.done: {
      const micros = reader.varint();
      const scriptsIndex = reader.varint();
      return { kind: 'done', reply: readReply(reader), micros, scriptsIndex };
    }
    case answerTags.refused: {
      const term = reader.varint();
      return { kind: 'refused', term, leader: reader.varint() };
    }
    case answerTags.lost:
      return { kind: 'lost' };
    case answerTags.forgotten:
      return { kind: 'forgotten' };
    case answerTags.queued:
      return { kind: 'queued', ticket: readTicket(reader) };
    default:
      throw new FencepostError('DATA_DAMAGED', `unknown answer type ${tag}`);
  }
}

/**
 * The encoding of replies between nodes. It doesn't depend on the RESP version, because the node
 * that receives a reply encodes it for its own session. An aggregate comes before its elements, so
 * that neither encoding nor decoding needs recursion.
 */
const replyTags = {
  simple: 1,
  error: 2,
  integer: 3,
  negative: 4,
  wide: 5,
  bulk: 6,
  null: 7,
  nullArray: 8,
  array: 9,
  map: 10,
  set: 11,
  push: 12,
  true: 13,
  false: 14,
  double: 15,
  bigNumber: 16,
  verbatim: 17,
  none: 18,
  pairs: 19,
} as const;

function writeReply(writer: ByteWriter, reply: Reply): void {
  const rest: Reply[] = [reply];
  for (let next = rest.pop(); next !== undefined; next = rest.pop()) {
    const inside = writeOne(writer, next);
    for (let at = inside.length - 1; at >= 0; at -= 1) rest.push(inside[at] ?? NONE);
  }
}

const nothing: readonly Reply[] = [];

/** Writes a reply without its nested replies, and returns the nested ones. */
function writeOne(writer: ByteWriter, reply: Reply): readonly Reply[] {
  switch (reply.kind) {
    case 'simple':
      return writeText(writer, replyTags.simple, reply.text);
    case 'error':
      return writeText(writer, replyTags.error, reply.text);
    case 'integer':
      return writeInteger(writer, reply.value);
    case 'bulk':
      return writeText(writer, replyTags.bulk, reply.value);
    case 'null':
      return writeTag(writer, replyTags.null);
    case 'null-array':
      return writeTag(writer, replyTags.nullArray);
    case 'array':
      return writeItems(writer, replyTags.array, reply.items);
    case 'map':
      return writeItems(writer, replyTags.map, reply.entries.flat());
    case 'pairs':
      return writeItems(writer, replyTags.pairs, reply.entries.flat());
    case 'set':
      return writeItems(writer, replyTags.set, reply.items);
    case 'push':
      return writeItems(writer, replyTags.push, reply.items);
    case 'boolean':
      return writeTag(writer, reply.value ? replyTags.true : replyTags.false);
    case 'double':
      return writeDouble(writer, reply.value);
    case 'big-number':
      return writeText(writer, replyTags.bigNumber, reply.digits);
    case 'verbatim':
      writeText(writer, replyTags.verbatim, reply.format);
      writer.string(reply.value);
      return nothing;
    case 'none':
      return writeTag(writer, replyTags.none);
    case 'several':
      throw new TypeError('subscription commands run on the node of their session');
    default:
      return assertNever(reply);
  }
}

function writeTag(writer: ByteWriter, tag: number): readonly Reply[] {
  writer.u8(tag);
  return nothing;
}

function writeText(writer: ByteWriter, tag: number, text: string): readonly Reply[] {
  writer.u8(tag);
  writer.string(text);
  return nothing;
}

function writeItems(writer: ByteWriter, tag: number, items: readonly Reply[]): readonly Reply[] {
  writer.u8(tag);
  writer.varint(items.length);
  return items;
}

/** Integers in the safe range are decoded as numbers, larger ones as strings of digits. */
function writeInteger(writer: ByteWriter, value: number | bigint): readonly Reply[] {
  if (typeof value === 'bigint' || !Number.isSafeInteger(value)) {
    return writeText(writer, replyTags.wide, String(BigInt(value)));
  }
  writer.u8(value < 0 ? replyTags.negative : replyTags.integer);
  writer.varint(Math.abs(value));
  return nothing;
}

function writeDouble(writer: ByteWriter, value: number): readonly Reply[] {
  const bytes = Buffer.allocUnsafe(8);
  bytes.writeDoubleLE(value);
  writer.u8(replyTags.double);
  writer.bytes(bytes);
  return nothing;
}

/** An aggregate reply whose elements are still being read. */
interface Open {
  readonly tag: number;
  readonly count: number;
  readonly items: Reply[];
}

/** @throws FencepostError `DATA_DAMAGED` if the bytes aren't a valid reply */
function readReply(reader: ByteReader): Reply {
  const open: Open[] = [];
  for (;;) {
    let reply = readOne(reader, open);
    while (reply !== undefined) {
      const holder = open.at(-1);
      if (holder === undefined) return reply;
      holder.items.push(reply);
      if (holder.items.length < holder.count) break;
      open.pop();
      reply = closed(holder);
    }
  }
}

/** Reads one reply. Returns undefined for an aggregate, whose elements follow. */
function readOne(reader: ByteReader, open: Open[]): Reply | undefined {
  const tag = reader.u8();
  switch (tag) {
    case replyTags.simple:
      return { kind: 'simple', text: reader.string() };
    case replyTags.error:
      return error(reader.string());
    case replyTags.integer:
      return { kind: 'integer', value: reader.varint() };
    case replyTags.negative:
      return { kind: 'integer', value: -reader.varint() };
    case replyTags.wide:
      return { kind: 'integer', value: readWide(reader) };
    case replyTags.bulk:
      return { kind: 'bulk', value: reader.string() };
    case replyTags.null:
      return NULL;
    case replyTags.nullArray:
      return NULL_ARRAY;
    case replyTags.true:
    case replyTags.false:
      return { kind: 'boolean', value: tag === replyTags.true };
    case replyTags.double:
      return { kind: 'double', value: reader.bytes(8).readDoubleLE(0) };
    case replyTags.bigNumber:
      return { kind: 'big-number', digits: reader.string() };
    case replyTags.verbatim:
      return { kind: 'verbatim', format: reader.string(), value: reader.string() };
    case replyTags.none:
      return NONE;
    case replyTags.array:
    case replyTags.map:
    case replyTags.pairs:
    case replyTags.set:
    case replyTags.push: {
      const holder = { tag, count: reader.varint(), items: [] };
      if (holder.count === 0) return closed(holder);
      open.push(holder);
      return undefined;
    }
    default:
      throw new FencepostError('DATA_DAMAGED', `unknown reply type ${tag}`);
  }
}

function readWide(reader: ByteReader): bigint {
  const digits = reader.string();
  if (/^-?[0-9]{1,4096}$/.test(digits)) return BigInt(digits);
  throw new FencepostError('DATA_DAMAGED', 'malformed integer');
}

function closed({ tag, items }: Open): Reply {
  switch (tag) {
    case replyTags.map:
      return { kind: 'map', entries: pairsOf(items) };
    case replyTags.pairs:
      return { kind: 'pairs', entries: pairsOf(items) };
    case replyTags.set:
      return { kind: 'set', items };
    case replyTags.push:
      return { kind: 'push', items };
    default:
      return { kind: 'array', items };
  }
}

function pairsOf(items: readonly Reply[]): readonly (readonly [Reply, Reply])[] {
  if (items.length % 2 !== 0) throw new FencepostError('DATA_DAMAGED', 'a pair lacks a value');
  const pairs: (readonly [Reply, Reply])[] = [];
  for (let at = 0; at < items.length; at += 2) {
    pairs.push([items[at] ?? NONE, items[at + 1] ?? NONE]);
  }
  return pairs;
}
