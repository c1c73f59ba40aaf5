import type { ByteString } from '../../../src/base/byte-string.ts';
import { packStrings, unpackStrings } from '../../../src/keyspace/collections/packed.ts';
import type { Lease } from '../../../src/keyspace/lease.ts';
import { bulkOrNull, integer, NULL, ONE, type Reply, ZERO } from '../../../src/resp/reply.ts';

/** A request that uses a collection as lock libraries do, with a model of what it does. */
export interface CollectionRequest {
  readonly key: string;
  readonly args: readonly string[];
  /** Runs the model on the value of the key, which is '' if the key doesn't exist. */
  readonly run: (value: ByteString) => CollectionResult;
}

export interface CollectionResult {
  readonly reply: Reply;
  readonly value: ByteString;
}

export interface Attempt {
  readonly key: string;
  readonly owner: string;
  readonly ttlMs: number;
  /** The client's clock. */
  readonly nowMs: number;
}

/** A lock that is stored in a collection. */
export interface CollectionLock {
  readonly keys: readonly string[];
  readonly ownerCountMax: number;
  /** Replies with the number of times that the owner now holds the lock; 0 if others hold it. */
  acquire(attempt: Attempt): CollectionRequest;
  /** Undoes one acquisition. Replies with null or 0 if the owner held the lock at most once. */
  release(attempt: Attempt): CollectionRequest;
  /** Undoes all acquisitions of an owner that doesn't know how many there are. */
  clear(attempt: Attempt): CollectionRequest;
}

/** How a model reads and writes the strings of a packed value. */
interface CollectionFormat<Content> {
  readonly fromStrings: (strings: readonly ByteString[]) => Content;
  readonly toStrings: (content: Content) => readonly ByteString[];
}

const HASH: CollectionFormat<Map<ByteString, ByteString>> = {
  fromStrings: (strings) => new Map(pairsOf(strings)),
  toStrings: (hash) => [...hash].flat(),
};

const LIST: CollectionFormat<ByteString[]> = {
  fromStrings: (strings) => [...strings],
  toStrings: (list) => list,
};

const SORTED_SET: CollectionFormat<Map<ByteString, number>> = {
  fromStrings: (strings) => new Map(pairsOf(strings).map(([name, score]) => [name, Number(score)])),
  toStrings: (set) =>
    [...set]
      .sort(([name, score], [other, otherScore]) => score - otherScore || (name < other ? -1 : 1))
      .flatMap(([name, score]) => [name, `${score}`]),
};

function pairsOf(strings: readonly ByteString[]): (readonly [ByteString, ByteString])[] {
  return strings.flatMap((name, at) => (at % 2 === 0 ? [[name, strings[at + 1] ?? '']] : []));
}

const acquireReentrant =
  "if redis.call('exists', KEYS[1]) == 1 and redis.call('hexists', KEYS[1], ARGV[1]) == 0 " +
  "then return 0 end local count = redis.call('hincrby', KEYS[1], ARGV[1], 1) " +
  "redis.call('pexpire', KEYS[1], ARGV[2]) return count";
const releaseReentrant =
  "if redis.call('hexists', KEYS[1], ARGV[1]) == 0 then return false end " +
  "local count = redis.call('hincrby', KEYS[1], ARGV[1], -1) " +
  "if count > 0 then redis.call('pexpire', KEYS[1], ARGV[2]) else redis.call('del', KEYS[1]) end " +
  'return count';

/** A reentrant lock like Redisson's: a hash with the owner and its number of acquisitions. */
const reentrantLock: CollectionLock = {
  keys: ['reentrant:0', 'reentrant:1'],
  ownerCountMax: 1,
  acquire({ key, owner, ttlMs }) {
    const args = ['EVAL', acquireReentrant, '1', key, owner, `${ttlMs}`];
    return requestOf(HASH, args, key, (hash) => {
      if (hash.size > 0 && !hash.has(owner)) return ZERO;
      const count = Number(hash.get(owner) ?? 0) + 1;
      hash.set(owner, `${count}`);
      return integer(count);
    });
  },
  release({ key, owner, ttlMs }) {
    const args = ['EVAL', releaseReentrant, '1', key, owner, `${ttlMs}`];
    return requestOf(HASH, args, key, (hash) => {
      if (!hash.has(owner)) return NULL;
      const count = Number(hash.get(owner)) - 1;
      if (count > 0) hash.set(owner, `${count}`);
      else hash.clear();
      return integer(count);
    });
  },
  clear({ key, owner }) {
    return requestOf(HASH, ['HDEL', key, owner], key, (hash) => (hash.delete(owner) ? ONE : ZERO));
  },
};

const permitCount = 2;
const acquirePermit =
  "redis.call('zremrangebyscore', KEYS[1], '-inf', ARGV[3]) " +
  "if not redis.call('zscore', KEYS[1], ARGV[1]) and " +
  "redis.call('zcard', KEYS[1]) >= tonumber(ARGV[5]) then return 0 end " +
  "redis.call('zadd', KEYS[1], ARGV[2], ARGV[1]) redis.call('pexpire', KEYS[1], ARGV[4]) return 1";

/** A semaphore like that of redis-semaphore: a sorted set of owners, with their last renewal. */
const semaphore: CollectionLock = {
  keys: ['semaphore:0', 'semaphore:1'],
  ownerCountMax: permitCount,
  acquire({ key, owner, ttlMs, nowMs }) {
    const times = [nowMs, nowMs - ttlMs, ttlMs].map(String);
    const args = ['EVAL', acquirePermit, '1', key, owner, ...times, `${permitCount}`];
    return requestOf(SORTED_SET, args, key, (owners) => {
      for (const [each, renewedAtMs] of owners) {
        if (renewedAtMs <= nowMs - ttlMs) owners.delete(each);
      }
      if (!owners.has(owner) && owners.size >= permitCount) return ZERO;
      owners.set(owner, nowMs);
      return ONE;
    });
  },
  release: removePermit,
  clear: removePermit,
};

function removePermit({ key, owner }: Attempt): CollectionRequest {
  const args = ['ZREM', key, owner];
  return requestOf(SORTED_SET, args, key, (owners) => (owners.delete(owner) ? ONE : ZERO));
}

export const collectionLocks: readonly CollectionLock[] = [reentrantLock, semaphore];

export const queueKeys: readonly string[] = ['queue:0', 'queue:1'];

export function pushTo(key: string, element: string): CollectionRequest {
  return requestOf(LIST, ['RPUSH', key, element], key, (list) => integer(list.push(element)));
}

export function popFrom(key: string): CollectionRequest {
  return requestOf(LIST, ['LPOP', key], key, (list) => bulkOrNull(list.shift()));
}

/** @param change the model, which modifies the content and returns the reply */
function requestOf<Content>(
  format: CollectionFormat<Content>,
  args: readonly string[],
  key: string,
  change: (content: Content) => Reply,
): CollectionRequest {
  const run = (value: ByteString): CollectionResult => {
    const content = format.fromStrings(unpackStrings(value));
    const reply = change(content);
    return { reply, value: packStrings(format.toStrings(content)) };
  };
  return { key, args, run };
}

/** Returns the strings in a lease. The owners and queue elements of all clients are unique. */
export function stringsOf({ type, value }: Lease): readonly ByteString[] {
  return type === 'string' ? [value] : unpackStrings(value);
}
