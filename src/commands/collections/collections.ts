import type { ByteString } from '../../base/byte-string.ts';
import { assertNever } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { Collection, Draft } from '../../keyspace/collections/collection.ts';
import { bytesOfEdits } from '../../keyspace/collections/edit.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import { type FieldChange, withField } from '../../keyspace/collections/packed-hash.ts';
import type { CollectionType, Lease } from '../../keyspace/lease.ts';
import { type ErrorReply, integer, ownError, type Reply, WRONG_TYPE } from '../../resp/reply.ts';
import { parseInteger } from '../arguments.ts';
import type { KeyContext } from '../context.ts';

/*
 * How commands read and change hashes, lists, sets and sorted sets. A missing key is an empty
 * collection, and removing the last element deletes the key.
 */

/** Returns the collection of a key, for reading. */
export function findCollection(
  { keyspace, db, meter }: KeyContext,
  key: ByteString,
  type: CollectionType,
): Collection | ErrorReply {
  const lease = keyspace.read(db, key);
  if (lease === undefined) return EMPTY[type];
  return lease.type === type ? collectionOf(lease, meter) : WRONG_TYPE;
}

const EMPTY: Readonly<Record<CollectionType, Collection>> = {
  hash: new Collection('hash'),
  list: new Collection('list'),
  set: new Collection('set'),
  zset: new Collection('zset'),
};

/**
 * Lets a command that a client sent on its own finish, however slow the machine is. The size limits
 * bound its work, and it would be wrong to accept a collection that can't be used.
 */
export function allowToFinish({ within, server }: KeyContext): void {
  if (within === 'nothing') server.timeLimit.allow(limits.collectionStepCountMax);
}

/** Runs a command that only reads a collection. @param read returns the reply */
export function readCollection(
  context: KeyContext,
  key: ByteString,
  type: CollectionType,
  read: (collection: Collection) => Reply,
): Reply {
  allowToFinish(context);
  const found = findCollection(context, key, type);
  return found instanceof Collection ? read(found) : found;
}

/**
 * Runs a command that changes a collection, which keeps its expiry.
 *
 * @param change returns the reply. If that is an error, the draft is discarded.
 */
export function changeCollection(
  context: KeyContext,
  key: ByteString,
  type: CollectionType,
  change: (draft: Draft) => Reply,
): Reply {
  const { keyspace, db, meter } = context;
  allowToFinish(context);
  const lease = keyspace.find(db, key);
  if (lease !== undefined && lease.type !== type) return WRONG_TYPE;
  const draft = (lease === undefined ? EMPTY[type] : collectionOf(lease, meter)).draft(meter);
  const reply = change(draft);
  if (reply.kind === 'error' || !draft.isChanged) return reply;
  return store(context, key, draft, lease) ?? reply;
}

/**
 * Sets one field of a hash. Returns an error if the hash would be too large.
 *
 * @param hash the key's lease, as returned by `Keyspace.find`
 */
export function storeField(
  context: KeyContext,
  key: ByteString,
  hash: Lease | undefined,
  change: FieldChange,
): ErrorReply | undefined {
  const { keyspace, db, meter } = context;
  const packed = withField(hash, change);
  if (packed !== undefined) return void keyspace.putCollection(db, key, packed, hash);
  const draft = (hash === undefined ? EMPTY.hash : collectionOf(hash, meter)).draft(meter);
  draft.set(change.name, change.value);
  draft.isCounter = change.isCounter;
  return store(context, key, draft, hash);
}

/**
 * Replaces any value of a key, and its expiry, with a set or sorted set. Replies with its size.
 *
 * @param members must be distinct
 */
export function storeCollection(
  context: KeyContext,
  key: ByteString,
  type: 'set' | 'zset',
  members: readonly { readonly name: ByteString; readonly score?: number }[],
): Reply {
  if (members.length > limits.elementCountMax) return TOO_MANY_ELEMENTS;
  const draft = new Draft(type, 0, undefined, context.meter);
  draft.applyAll(
    members.map(({ name, score = 0 }) =>
      type === 'set'
        ? { kind: 'set', name, value: '' }
        : { kind: 'set-score', name, value: '', score },
    ),
  );
  return store(context, key, draft, undefined) ?? integer(draft.size);
}

/** Returns an error, and changes nothing, if the collection is too large. */
function store(
  { keyspace, db }: KeyContext,
  key: ByteString,
  draft: Draft,
  source: Lease | undefined,
): ErrorReply | undefined {
  if (draft.size > limits.elementCountMax) return TOO_MANY_ELEMENTS;
  if (draft.textBytes > limits.collectionBytesMax) return COLLECTION_TOO_LONG;
  // A command can set one field many times.
  if (bytesOfEdits(draft.edits) > 2 * limits.collectionBytesMax) return COLLECTION_TOO_LONG;
  if (draft.size === 0) keyspace.delete(db, key);
  else keyspace.putCollection(db, key, draft, source);
  return undefined;
}

const TOO_MANY_ELEMENTS = ownError(
  'size',
  `ERR a collection can have at most ${limits.elementCountMax} elements`,
);

const COLLECTION_TOO_LONG = ownError(
  'size',
  `ERR a collection can have at most ${limits.collectionBytesMax} bytes`,
);

/** Returns the encoding that Redis 7.0 chooses with its default settings (OBJECT ENCODING). */
export function collectionEncoding(type: CollectionType, collection: Collection): ByteString {
  const isListpack = (countMax: number): boolean =>
    collection.size <= countMax &&
    collection
      .slice()
      .every(({ name, value }) => Math.max(name.length, value.length) <= listpackBytesMax);
  switch (type) {
    case 'hash':
      return isListpack(hashListpackCountMax) ? 'listpack' : 'hashtable';
    case 'list':
      return 'quicklist';
    case 'set': {
      const isIntset =
        collection.size <= intsetCountMax &&
        collection.slice().every(({ name }) => parseInteger(name) !== undefined);
      return isIntset ? 'intset' : 'hashtable';
    }
    case 'zset':
      return isListpack(zsetListpackCountMax) ? 'listpack' : 'skiplist';
    default:
      return assertNever(type);
  }
}

/** `hash-max-listpack-value` and `zset-max-listpack-value` in Redis. */
const listpackBytesMax = 64;

/** `hash-max-listpack-entries` in Redis. */
const hashListpackCountMax = 512;

/** `zset-max-listpack-entries` in Redis. */
export const zsetListpackCountMax = 128;

/** `set-max-intset-entries` in Redis. */
const intsetCountMax = 512;
