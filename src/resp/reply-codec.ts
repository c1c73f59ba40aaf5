import type { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { assertNever, FencepostError } from '../base/errors.ts';
import { error, NONE, NULL, NULL_ARRAY, type Reply } from './reply.ts';

/**
 * The encoding of replies between nodes and in receipts. It doesn't depend on the RESP version,
 * because the node that receives a reply encodes it for its own session. An aggregate comes before
 * its elements, so that neither encoding nor decoding needs recursion.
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

export function writeReply(writer: ByteWriter, reply: Reply): void {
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
export function readReply(reader: ByteReader): Reply {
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
