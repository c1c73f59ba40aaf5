import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { type Command, keysOf } from '../commands/command.ts';
import { invalidationChannel } from '../commands/connection/client-tracking.ts';
import {
  type QueuedCommand,
  type ServerPort,
  type SessionPort,
  subscriptionCount,
  type TrackingMode,
} from '../commands/context.ts';
import { isLongKey } from '../commands/size-limits.ts';
import { currentOf, writingMicros } from '../connection/subscriptions.ts';
import type { Invalidations } from '../partition/partition.ts';
import { array, bulk, integer, NULL, type Reply, replyBytes } from '../resp/reply.ts';
import { Job, type Steps } from '../scheduler/job.ts';
import type { WorkQueue } from '../scheduler/work-queue.ts';

type TrackingPort = ServerPort['tracking'];

interface TrackingOptions {
  readonly sessions: Pick<ServerPort['sessions'], 'find'>;
  /** `Turn.deliveries`. */
  readonly deliveries: WorkQueue;
  /** A random string that no other process uses. */
  readonly processId: ByteString;
}

/**
 * The keys that this node's clients cache (CLIENT TRACKING), and the invalidations that tell them
 * about changes (redis.io/docs/latest/develop/reference/client-side-caching).
 *
 * A client must never keep an outdated value, so it has to receive an invalidation after the reply
 * with that value. Two rules ensure this, whichever node runs the command:
 *
 * - A key is tracked as soon as its read is dispatched. The read sees all entries that this node
 *   has applied before, and every later one causes an invalidation.
 * - An invalidation follows the replies that the client is still waiting for.
 *
 * A node may apply an entry after the reply to a read that has already seen it. The client then
 * gets an unneeded invalidation, which does no harm. The changes of a turn are collected, and each
 * turn sends a limited number of invalidations. Those for a client's own write don't wait: if they
 * left after the reply, the client would read its old copy.
 *
 * Such an invalidation still follows the reply if this node doesn't lead the key's partition, if
 * the write is EPHEMERAL, or if the client has other commands in flight. On a busy node, it also
 * does if the client uses BCAST, or if all keys have to be invalidated.
 */
export class Tracking implements TrackingPort, Invalidations {
  readonly #options: TrackingOptions;
  /** The ids of the clients that track keys. */
  readonly #clients = new Set<number>();
  /** The clients that have read a key since its last change. Some may have disconnected. */
  readonly #readers = new Map<ByteString, Set<number>>();
  #itemCount = 0;
  #keyBytes = 0;
  /** The clients that use BCAST, by prefix. The prefixes are grouped by length. */
  readonly #byPrefix = new Map<number, Map<ByteString, Set<number>>>();
  /** The changed keys, each with the clients that have read it and must be notified. */
  readonly #outdated = new Map<ByteString, Set<number>>();
  /** The entry of `#outdated` that is being sent, which may take several turns. */
  #sending: readonly [key: ByteString, readers: Set<number>] | undefined;
  /**
   * The changed keys about which the clients with BCAST must be notified. The value is the client
   * that made all changes of the key and uses NOLOOP; 0 if there is none.
   */
  #broadcasts = new Map<ByteString, number>();
  /** Whether all clients must be notified that any key may have changed. */
  #hasAllChanged = false;
  /** The estimated memory use of `#outdated` and `#broadcasts`, and the share of the latter. */
  #pendingBytes = 0;
  #broadcastBytes = 0;
  /** Clients with BCAST can get very many invalidations, which must not delay the others. */
  readonly #toReaders: Job;
  readonly #toBroadcastClients: Job;

  constructor(options: TrackingOptions) {
    this.#options = options;
    this.#toReaders = new Job(options.deliveries, () => this.#notifyReaders());
    this.#toBroadcastClients = new Job(options.deliveries, () => this.#notifyBroadcastClients());
  }

  get isActive(): boolean {
    return this.#clients.size > 0;
  }

  get clientCount(): number {
    return this.#clients.size;
  }

  get keyCount(): number {
    return this.#readers.size;
  }

  get itemCount(): number {
    return this.#itemCount;
  }

  get prefixCount(): number {
    return [...this.#byPrefix.values()].reduce((count, { size }) => count + size, 0);
  }

  setMode(session: SessionPort, mode: TrackingMode | undefined): void {
    const { id } = session;
    for (const prefix of session.tracking?.prefixes ?? []) this.#removePrefix(prefix, id);
    for (const prefix of mode?.prefixes ?? []) this.#addPrefix(prefix, id);
    session.tracking = mode;
    // The author stays after tracking has ended, because locks with SESSION also rely on it.
    if (mode !== undefined) session.author = `${this.#options.processId}:${id}`;
    if (mode !== undefined) this.#clients.add(id);
    else this.#clients.delete(id);
    if (!this.isActive) this.#forgetReaders();
  }

  addReads({ id, tracking }: SessionPort, commands: readonly QueuedCommand[]): void {
    if (tracking === undefined || tracking.isBroadcast) return;
    const { optIn, optOut, isCachingGiven } = tracking;
    if (isCachingGiven ? optOut : optIn) return;
    for (const { command, args } of commands) {
      if (!mayRead(command)) continue;
      for (const key of keysOf(command, args) ?? []) {
        // Such keys would make the maps slow, so the client must not keep their values at all.
        if (isLongKey(key)) this.allChanged();
        else this.#addReader(key, id);
      }
    }
    if (this.#keyBytes > limits.trackedKeyBytesMax) this.#forgetOldest();
  }

  keyChanged(key: ByteString, author: ByteString): void {
    const readers = this.#readers.get(key);
    const session = this.#findAuthor(author);
    const authorId = session?.tracking?.noLoop === true ? session.id : 0;
    if (readers !== undefined) this.#removeKey(key, readers);
    // The author isn't notified, so it may keep its copy.
    if (readers?.delete(authorId) === true) this.#addReader(key, authorId);
    if (readers !== undefined) this.#noteOutdated(key, readers);
    if (session !== undefined) this.#sendEarly(key, session.id);
    if (this.#byPrefix.size > 0) this.#noteBroadcast(key, authorId);
  }

  allChanged(): void {
    if (!this.isActive) return;
    this.#forgetReaders();
    this.#outdated.clear();
    this.#broadcasts.clear();
    this.#pendingBytes = 0;
    this.#broadcastBytes = 0;
    this.#hasAllChanged = true;
    this.#toReaders.startLater();
  }

  *#notifyReaders(): Steps {
    do {
      if (this.#hasAllChanged) {
        this.#hasAllChanged = false;
        for (const id of currentOf(this.#clients)) {
          this.#send(id, NULL);
          yield writingMicros(0);
        }
      }
      for (const [key, readers] of this.#outdated) {
        this.#outdated.delete(key);
        this.#pendingBytes -= bytesOfChange(key, readers.size);
        this.#sending = [key, readers];
        for (const id of readers) {
          readers.delete(id);
          this.#send(id, array([bulk(key)]));
          yield writingMicros(0);
        }
      }
    } while (this.#hasAllChanged);
  }

  /** Sends the invalidation of a key that a client is still owed, regardless of the budget. */
  #sendEarly(key: ByteString, id: number): void {
    const isQueued = this.#outdated.get(key)?.delete(id) === true;
    if (isQueued) this.#pendingBytes -= itemBytes;
    const isNext = this.#sending?.[0] === key && this.#sending[1].delete(id);
    if (isQueued || isNext) this.#send(id, array([bulk(key)]));
  }

  /** Notifies each client of many changed keys at once. */
  *#notifyBroadcastClients(): Steps {
    while (this.#broadcasts.size > 0) {
      const changes = this.#broadcasts;
      this.#broadcasts = new Map();
      this.#pendingBytes -= this.#broadcastBytes;
      this.#broadcastBytes = 0;
      const keysByClient = new Map<number, Reply[]>();
      let lookupCount = 0;
      for (const [key, authorId] of changes) {
        for (const id of this.#broadcastClientsOf(key)) {
          lookupCount += 1;
          if (lookupCount % lookupsPerStep === 0) yield 0;
          if (id === 0 || id === authorId || !this.#mayKnow(id, key)) continue;
          const keys = keysByClient.get(id) ?? [];
          keysByClient.set(id, keys);
          if (keys.push(bulk(key)) < keysPerPush) continue;
          keysByClient.delete(id);
          this.#send(id, array(keys));
          yield writingMicros(0);
        }
      }
      for (const [id, keys] of keysByClient) {
        this.#send(id, array(keys));
        yield writingMicros(0);
      }
    }
  }

  /** Returns the clients whose prefixes match the key, and 0 for each length without a match. */
  *#broadcastClientsOf(key: ByteString): Generator<number> {
    for (const [length, clients] of this.#byPrefix) {
      const matching = length > key.length ? undefined : clients.get(key.slice(0, length));
      if (matching === undefined) yield 0;
      else yield* matching;
    }
  }

  /** A client that reads a key was allowed to, but BCAST works for any prefix. */
  #mayKnow(id: number, key: ByteString): boolean {
    const permissions = this.#options.sessions.find(id)?.account.permissions;
    return permissions?.allowsReading(key) !== false;
  }

  /** @param keys an array of keys, or null for all keys */
  #send(id: number, keys: Reply): void {
    const session = this.#options.sessions.find(id);
    const mode = session?.tracking;
    if (session === undefined || mode === undefined) return;
    if (mode.redirect !== 0) {
      session.connection.afterReplies(() => this.#redirect(session, mode, keys), replyBytes(keys));
    } else if (session.protocol === 3) {
      session.connection.push(push([INVALIDATE, keys]));
    }
  }

  /** A client that uses RESP2 can receive the invalidations only as a subscriber. */
  #redirect(session: SessionPort, mode: TrackingMode, keys: Reply): void {
    const receiver = this.#options.sessions.find(mode.redirect);
    if (receiver === undefined) {
      mode.isRedirectBroken = true;
      if (session.protocol === 3)
        session.connection.push(push([REDIRECT_BROKEN, integer(mode.redirect)]));
    } else if (receiver.protocol === 3) {
      receiver.connection.push(push([INVALIDATE, keys]));
    } else if (subscriptionCount(receiver) > 0) {
      receiver.connection.push(push([MESSAGE, CHANNEL, keys]));
    }
  }

  /** Returns the session with this author, if it is on this node. */
  #findAuthor(author: ByteString): SessionPort | undefined {
    if (author === '') return undefined;
    const start = `${this.#options.processId}:`;
    if (!author.startsWith(start)) return undefined;
    return this.#options.sessions.find(Number(author.slice(start.length)));
  }

  #noteOutdated(key: ByteString, readers: Set<number>): void {
    this.#toReaders.startLater();
    const earlier = this.#outdated.get(key);
    if (earlier === undefined) {
      this.#outdated.set(key, readers);
      return this.#notePending(bytesOfChange(key, readers.size));
    }
    const { size } = earlier;
    for (const id of readers) earlier.add(id);
    this.#notePending(itemBytes * (earlier.size - size));
  }

  #noteBroadcast(key: ByteString, authorId: number): void {
    this.#toBroadcastClients.startLater();
    const earlier = this.#broadcasts.get(key);
    this.#broadcasts.set(key, earlier === undefined || earlier === authorId ? authorId : 0);
    const bytes = earlier === undefined ? bytesOfChange(key, 0) : 0;
    this.#broadcastBytes += bytes;
    this.#notePending(bytes);
  }

  #notePending(bytes: number): void {
    this.#pendingBytes += bytes;
    if (this.#pendingBytes > limits.deliveryBytesMax) this.allChanged();
  }

  #addReader(key: ByteString, id: number): void {
    let readers = this.#readers.get(key);
    if (readers === undefined) {
      readers = new Set();
      this.#readers.set(key, readers);
      this.#keyBytes += key.length + keyOverheadBytes;
    }
    if (readers.has(id)) return;
    readers.add(id);
    this.#itemCount += 1;
    this.#keyBytes += itemBytes;
  }

  /**
   * Makes room for many keys at once. Finding the oldest key is slow, because the iterator has to
   * skip all keys that were deleted since the map was last compacted.
   */
  #forgetOldest(): void {
    for (const [oldest, readers] of this.#readers) {
      if (this.#keyBytes <= keptBytes) return;
      this.#removeKey(oldest, readers);
      this.#noteOutdated(oldest, readers);
    }
  }

  #removeKey(key: ByteString, { size }: ReadonlySet<number>): void {
    this.#readers.delete(key);
    this.#itemCount -= size;
    this.#keyBytes -= key.length + keyOverheadBytes + size * itemBytes;
  }

  #forgetReaders(): void {
    this.#readers.clear();
    this.#itemCount = 0;
    this.#keyBytes = 0;
  }

  #addPrefix(prefix: ByteString, id: number): void {
    const sameLength = this.#byPrefix.get(prefix.length) ?? new Map<ByteString, Set<number>>();
    const clients = sameLength.get(prefix) ?? new Set();
    this.#byPrefix.set(prefix.length, sameLength.set(prefix, clients.add(id)));
  }

  #removePrefix(prefix: ByteString, id: number): void {
    const sameLength = this.#byPrefix.get(prefix.length);
    const clients = sameLength?.get(prefix);
    clients?.delete(id);
    if (clients?.size === 0) sameLength?.delete(prefix);
    if (sameLength?.size === 0) this.#byPrefix.delete(prefix.length);
  }
}

/**
 * Whether a command may read the keys that it names. As in Redis 7.0, a script counts as reading
 * all of its keys.
 */
function mayRead({ flags, group }: Command): boolean {
  return flags.includes('readonly') || group === 'scripting';
}

function push(items: readonly Reply[]): Reply {
  return { kind: 'push', items };
}

const INVALIDATE = bulk('invalidate');
const REDIRECT_BROKEN = bulk('tracking-redir-broken');
const MESSAGE = bulk('message');
const CHANNEL = bulk(invalidationChannel);

/** Looking up a prefix or adding a key to a list takes much less time than sending a message. */
const lookupsPerStep = 50;

/** The maximum number of keys in an invalidation for a client with BCAST. */
const keysPerPush = 100;

/** The memory for tracked keys that remains in use when the limit is exceeded. */
const keptBytes = (limits.trackedKeyBytesMax * 63) / 64;

/** Estimated memory use of a tracked key, and of each of its readers. */
const keyOverheadBytes = 200;
const itemBytes = 40;

function bytesOfChange(key: ByteString, readerCount: number): number {
  return key.length + keyOverheadBytes + readerCount * itemBytes;
}
