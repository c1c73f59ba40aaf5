import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import type { ByteString } from '../base/byte-string.ts';
import { assert, assertNever, FencepostError } from '../base/errors.ts';
import { checkVersion, effectVersions, leaseVersions } from '../base/versions.ts';
import type { Collection, Edit } from './collections/collection.ts';
import { type EditEffect, type LeaseEffect, readEdit, writeEdit } from './collections/edit.ts';
import { packedGrantOf } from './grant.ts';
import {
  type Lease,
  leaseOf,
  NEVER,
  type Token,
  tokenOf,
  type ValueType,
  valueTypes,
} from './lease.ts';

/**
 * A change that a command made, in absolute terms. Applying an effect needs no clock, randomness or
 * script, so all replicas reach the same state.
 */
export type Effect = EditEffect | AppliedEffect;

/** An effect as listeners receive it: edits have been resolved. */
export type AppliedEffect =
  | LeaseEffect
  /** Deletes a key, because its owner released it or a command deleted it. */
  | { readonly kind: 'delete'; readonly db: number; readonly key: ByteString }
  /** Expires the lease with this token. The key can't hold a lease with any other token. */
  | {
      readonly kind: 'expire';
      readonly db: number;
      readonly key: ByteString;
      readonly token: Token;
    }
  /** Deletes all keys of a database. */
  | { readonly kind: 'flush'; readonly db: number }
  /** Skips all tokens up to this one, because lost grants may have used them. */
  | { readonly kind: 'raise-token'; readonly token: Token }
  /** Allows early replies with tokens up to this one, see `CommittedState.tokenCeiling`. */
  | { readonly kind: 'token-ceiling'; readonly token: Token }
  /** Publishes a message to the subscribers of `channel`. Changes no key. */
  | { readonly kind: 'publish'; readonly channel: ByteString; readonly message: ByteString }
  /** Publishes a message to the subscribers of a shard channel (SPUBLISH). */
  | { readonly kind: 'spublish'; readonly channel: ByteString; readonly message: ByteString }
  /**
   * Names the client that caused the following changes of keys in this entry; '' if it needn't be
   * known. Changes nothing itself. See `Caller.author`.
   */
  | { readonly kind: 'author'; readonly author: ByteString }
  /**
   * Names the client that forces the release of a lock with the next change, and its reason
   * (KFORCE). Changes nothing itself.
   */
  | {
      readonly kind: 'force';
      /** May name the user, see `addressWithUser`. */
      readonly peerAddress: ByteString;
      readonly name: ByteString;
      readonly reason: ByteString;
    }
  /**
   * Names the client that makes the next change, if it isn't the one that acquired the lease, or
   * that flushes a database. Changes nothing itself.
   */
  | { readonly kind: 'actor'; readonly peerAddress: ByteString; readonly name: ByteString }
  /** Adds a script to the script cache (SCRIPT LOAD, EVAL). */
  | { readonly kind: 'script'; readonly sha1: ByteString; readonly source: ByteString }
  /** Empties the script cache (SCRIPT FLUSH). */
  | { readonly kind: 'flush-scripts' };

/**
 * Follows the `actor` of a release that has checked the owner, as KUNLOCK and a library's script
 * do. It is an `actor` without a client, because older versions refuse an unknown kind of effect.
 */
export const OWNER_NAMED = { kind: 'actor', peerAddress: '', name: '' } as const;

export type PublishEffect = Extract<Effect, { kind: 'publish' | 'spublish' }>;

/** A policy sends its notes to the other replicas on this channel. Clients can't use it. */
export const noteChannel = '__fencepost__:doctor';

type NoteEffect = PublishEffect & { readonly channel: typeof noteChannel };

export function isNote(effect: AppliedEffect): effect is NoteEffect {
  return effect.kind === 'spublish' && effect.channel === noteChannel;
}

/** An effect that changes a single key. */
export type KeyEffect = EditEffect | AppliedKeyEffect;

export type AppliedKeyEffect = LeaseEffect | Extract<Effect, { kind: 'delete' | 'expire' }>;

/** Returns whether the effect changes only an expiry, so the key keeps its type and its owners. */
export function isExtension(effect: KeyEffect): boolean {
  return effect.kind === 'set-expiry' || (effect.kind === 'edit' && effect.isExtension);
}

export function isKeyEffect(effect: Effect): effect is KeyEffect {
  switch (effect.kind) {
    case 'edit':
    case 'put':
    case 'set-expiry':
    case 'delete':
    case 'expire':
      return true;
    case 'flush':
    case 'raise-token':
    case 'token-ceiling':
    case 'publish':
    case 'spublish':
    case 'author':
    case 'force':
    case 'actor':
    case 'script':
    case 'flush-scripts':
      return false;
    default:
      return assertNever(effect);
  }
}

/** Returns the lease that the key holds after the effect, if any. */
export function leaseAfter(effect: AppliedKeyEffect): Lease | undefined {
  switch (effect.kind) {
    case 'put':
    case 'set-expiry':
      return effect.lease;
    case 'delete':
    case 'expire':
      return undefined;
    default:
      return assertNever(effect);
  }
}

/** Returns the database and key that the effect changes. */
export function keyOf(effect: KeyEffect): Pick<Lease, 'db' | 'key'> {
  switch (effect.kind) {
    case 'put':
    case 'set-expiry':
      return effect.lease;
    case 'edit':
    case 'delete':
    case 'expire':
      return effect;
    default:
      return assertNever(effect);
  }
}

/**
 * The binary format of effects in log entries, and of leases in checkpoints.
 *
 * The first byte is the version, see `effectVersions`. Each effect starts with a code for its kind.
 * Codes are never reused, because logs outlive upgrades.
 */
const kindCodes = {
  put: 1,
  replace: 2,
  'set-expiry': 3,
  delete: 4,
  expire: 5,
  flush: 6,
  publish: 7,
  script: 8,
  'flush-scripts': 9,
  'raise-token': 10,
  'put-collection': 11,
  'replace-collection': 12,
  'set-collection-expiry': 13,
  spublish: 14,
  author: 15,
  force: 16,
  'token-ceiling': 17,
  /** Not an effect: a block that may precede the effects, and changes no state. */
  receipts: 18,
  edit: 19,
  actor: 20,
} as const;

const writer = new ByteWriter(64 * 1024);

/**
 * Encodes the effects of one turn, in order.
 *
 * @param receipts the replies to forwarded requests, see `partition/receipts.ts`
 */
export function encodeEffects(effects: readonly Effect[], receipts?: Buffer): Buffer {
  writer.u8(effectVersions.current);
  if (receipts !== undefined) {
    writer.u8(kindCodes.receipts);
    writer.varint(receipts.length);
    writer.bytes(receipts);
  }
  for (const effect of effects) encodeEffect(effect);
  return writer.take();
}

/**
 * Decodes the payload of a log entry.
 *
 * @throws FencepostError `DATA_DAMAGED` or `DATA_FORMAT`
 */
export function decodeEffects(payload: Buffer): Effect[] {
  const reader = new ByteReader(payload);
  checkVersion('a log entry', reader.u8(), effectVersions);
  if (payload[1] === kindCodes.receipts) readReceipts(reader);
  const effects: Effect[] = [];
  while (!reader.done) effects.push(decodeEffect(reader));
  return effects;
}

/** Returns the receipts that were passed to `encodeEffects`, if any. */
export function findReceipts(payload: Buffer): Buffer | undefined {
  return payload[1] === kindCodes.receipts ? readReceipts(new ByteReader(payload, 1)) : undefined;
}

function readReceipts(reader: ByteReader): Buffer {
  reader.u8();
  return reader.bytes(reader.varint());
}

/**
 * Encodes a lease as the value of a checkpoint row. The row's key contains the database and the
 * key.
 */
export function encodeLease(lease: Lease): Buffer {
  const { type, elements } = lease;
  if (type === 'string') {
    writer.u8(leaseVersions.oldest);
  } else {
    writer.u8(elements === undefined ? packedLeaseVersion : leaseVersions.current);
    writeType(lease);
  }
  writeLeaseBody(lease);
  if (elements !== undefined) {
    writer.varint(elements.id);
    writer.varint(elements.nextId);
  }
  return writer.take();
}

const packedLeaseVersion = 2;

/** Returns the elements of a stored lease, which have their own rows. */
export type ElementSource = (lease: Lease, id: number, nextId: number) => Collection | undefined;

/** @param findElements without it, the lease lacks its elements unless they are packed */
export function decodeLease(
  db: number,
  key: string,
  bytes: Buffer,
  findElements?: ElementSource,
): Lease {
  const reader = new ByteReader(bytes);
  const version = reader.u8();
  checkVersion('a lease in the checkpoint', version, leaseVersions);
  const type = version === leaseVersions.oldest ? 'string' : readType(reader);
  const lease = readLeaseBody(reader, db, key, type);
  if (version <= packedLeaseVersion) return lease;
  return leaseOf({ ...lease, elements: findElements?.(lease, reader.varint(), reader.varint()) });
}

function encodeEffect(effect: Effect): void {
  switch (effect.kind) {
    case 'put':
    case 'set-expiry':
      return encodeLeaseEffect(effect);
    case 'edit':
      return encodeEditEffect(effect);
    case 'delete':
      writer.u8(kindCodes.delete);
      writer.u8(effect.db);
      return writer.string(effect.key);
    case 'expire':
      writer.u8(kindCodes.expire);
      writer.u8(effect.db);
      writer.string(effect.key);
      return writer.varint(effect.token);
    case 'flush':
      writer.u8(kindCodes.flush);
      return writer.u8(effect.db);
    case 'publish':
    case 'spublish':
      writer.u8(kindCodes[effect.kind]);
      writer.string(effect.channel);
      return writer.string(effect.message);
    case 'author':
      writer.u8(kindCodes.author);
      return writer.string(effect.author);
    case 'force':
      writer.u8(kindCodes.force);
      writer.string(effect.peerAddress);
      writer.string(effect.name);
      return writer.string(effect.reason);
    case 'actor':
      writer.u8(kindCodes.actor);
      writer.string(effect.peerAddress);
      return writer.string(effect.name);
    case 'script':
      writer.u8(kindCodes.script);
      writer.string(effect.sha1);
      return writer.string(effect.source);
    case 'flush-scripts':
      return writer.u8(kindCodes['flush-scripts']);
    case 'raise-token':
    case 'token-ceiling':
      writer.u8(kindCodes[effect.kind]);
      return writer.varint(effect.token);
    default:
      return assertNever(effect);
  }
}

/** Collections have their own codes, so the encoding of strings never changes. */
function encodeLeaseEffect(effect: LeaseEffect): void {
  const { kind, lease } = effect;
  assert(lease.elements === undefined, 'only edits change the elements of a collection');
  if (lease.type === 'string') {
    if (kind === 'set-expiry') writer.u8(kindCodes['set-expiry']);
    else writer.u8(effect.minted ? kindCodes.put : kindCodes.replace);
    return writeLease(lease);
  }
  if (kind === 'set-expiry') writer.u8(kindCodes['set-collection-expiry']);
  else writer.u8(effect.minted ? kindCodes['put-collection'] : kindCodes['replace-collection']);
  writeType(lease);
  writeLease(lease);
}

const editFlags = { extension: 1, minted: 2, new: 4, renamed: 8, grant: 16 } as const;

function encodeEditEffect(effect: EditEffect): void {
  const { key, source, grant, edits } = effect;
  const isRenamed = source !== undefined && source !== key;
  writer.u8(kindCodes.edit);
  writer.u8(
    (effect.isExtension ? editFlags.extension : 0) |
      (effect.minted ? editFlags.minted : 0) |
      (source === undefined ? editFlags.new : 0) |
      (isRenamed ? editFlags.renamed : 0) |
      (grant === undefined ? 0 : editFlags.grant),
  );
  writeType(effect);
  writer.u8(effect.db);
  writer.string(key);
  if (isRenamed) writer.string(source);
  if (grant !== undefined) writer.string(grant);
  writeTokenAndExpiry(effect);
  writer.varint(edits.length);
  for (const edit of edits) writeEdit(writer, edit);
}

function decodeEditEffect(reader: ByteReader): EditEffect {
  const flags = reader.u8();
  const type = readType(reader);
  const db = reader.u8();
  const key = reader.string();
  const earlierKey = flags & editFlags.renamed ? reader.string() : key;
  const grant = flags & editFlags.grant ? packedGrantOf(reader.string()) : undefined;
  const token = tokenOf(reader.varint());
  const expiresAtMs = reader.varint(timeMsMax);
  const serverExpiresAtMs = readServerExpiry(reader, expiresAtMs);
  const edits: Edit[] = [];
  for (let count = reader.varint(); count > 0; count -= 1) edits.push(readEdit(reader));
  return {
    kind: 'edit',
    isExtension: (flags & editFlags.extension) !== 0,
    minted: (flags & editFlags.minted) !== 0,
    db,
    key,
    type,
    token,
    expiresAtMs,
    serverExpiresAtMs,
    source: flags & editFlags.new ? undefined : earlierKey,
    grant,
    edits,
  };
}

function decodeEffect(reader: ByteReader): Effect {
  const code = reader.u8();
  switch (code) {
    case kindCodes.edit:
      return decodeEditEffect(reader);
    case kindCodes['put-collection']:
      return { kind: 'put', lease: readLease(reader, readType(reader)), minted: true };
    case kindCodes['replace-collection']:
      return { kind: 'put', lease: readLease(reader, readType(reader)), minted: false };
    case kindCodes['set-collection-expiry']:
      return { kind: 'set-expiry', lease: readLease(reader, readType(reader)) };
    case kindCodes.put:
      return { kind: 'put', lease: readLease(reader), minted: true };
    case kindCodes.replace:
      return { kind: 'put', lease: readLease(reader), minted: false };
    case kindCodes['set-expiry']:
      return { kind: 'set-expiry', lease: readLease(reader) };
    case kindCodes.delete:
      return { kind: 'delete', db: reader.u8(), key: reader.string() };
    case kindCodes.expire:
      return {
        kind: 'expire',
        db: reader.u8(),
        key: reader.string(),
        token: tokenOf(reader.varint()),
      };
    case kindCodes.flush:
      return { kind: 'flush', db: reader.u8() };
    case kindCodes.publish:
      return { kind: 'publish', channel: reader.string(), message: reader.string() };
    case kindCodes.spublish:
      return { kind: 'spublish', channel: reader.string(), message: reader.string() };
    case kindCodes.author:
      return { kind: 'author', author: reader.string() };
    case kindCodes.force: {
      const peerAddress = reader.string();
      const name = reader.string();
      return { kind: 'force', peerAddress, name, reason: reader.string() };
    }
    case kindCodes.actor:
      return { kind: 'actor', peerAddress: reader.string(), name: reader.string() };
    case kindCodes.script:
      return { kind: 'script', sha1: reader.string(), source: reader.string() };
    case kindCodes['flush-scripts']:
      return { kind: 'flush-scripts' };
    case kindCodes['raise-token']:
      return { kind: 'raise-token', token: tokenOf(reader.varint()) };
    case kindCodes['token-ceiling']:
      return { kind: 'token-ceiling', token: tokenOf(reader.varint()) };
    default:
      throw new FencepostError(
        'DATA_FORMAT',
        `unknown effect kind ${code}, written by a newer version`,
      );
  }
}

function writeLease(lease: Lease): void {
  writer.u8(lease.db);
  writer.string(lease.key);
  writeLeaseBody(lease);
}

function readLease(reader: ByteReader, type: ValueType = 'string'): Lease {
  const db = reader.u8();
  return readLeaseBody(reader, db, reader.string(), type);
}

function writeType({ type }: Pick<Lease, 'type'>): void {
  writer.u8(valueTypes.indexOf(type));
}

function readType(reader: ByteReader): ValueType {
  const code = reader.u8();
  const type = valueTypes[code];
  if (type !== undefined) return type;
  throw new FencepostError('DATA_FORMAT', `unknown value type ${code}, written by a newer version`);
}

function writeLeaseBody(lease: Lease): void {
  writer.string(lease.value);
  writeTokenAndExpiry(lease);
  writer.string(lease.grant);
}

/** Stores `serverExpiresAtMs` as its difference from `expiresAtMs`, which takes fewer bytes. */
function writeTokenAndExpiry(lease: Lease | EditEffect): void {
  writer.varint(lease.token);
  writer.varint(lease.expiresAtMs);
  writer.varint(lease.serverExpiresAtMs - lease.expiresAtMs);
}

function readServerExpiry(reader: ByteReader, expiresAtMs: number): number {
  const guardMs = reader.varint(timeMsMax);
  return expiresAtMs === NEVER ? NEVER : expiresAtMs + guardMs;
}

function readLeaseBody(reader: ByteReader, db: number, key: string, type: ValueType): Lease {
  const value = reader.string();
  const token = tokenOf(reader.varint());
  const expiresAtMs = reader.varint(timeMsMax);
  const serverExpiresAtMs = readServerExpiry(reader, expiresAtMs);
  const grant = packedGrantOf(reader.string());
  return leaseOf({
    db,
    key,
    type,
    value,
    token,
    expiresAtMs,
    serverExpiresAtMs,
    grant,
  });
}

/** Redis stores times as signed 64-bit integers. */
export const timeMsMax = 2 ** 63;
