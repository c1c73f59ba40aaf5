import type { ByteString } from '../base/byte-string.ts';
import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Meter } from '../base/meter.ts';
import { type Base, secondsOf } from './base.ts';
import {
  type Effect,
  isKeyEffect,
  type KeyEffect,
  keyOf,
  leaseAfter,
  type PublishEffect,
} from './effect.ts';
import {
  encodeClientGrant,
  encodeGrant,
  grantAfterUse,
  isGrantOf,
  type PackedGrant,
  RATE_LIMIT,
} from './grant.ts';
import {
  decodeHolders,
  findHold,
  type Hold,
  type HolderMode,
  unexpiredPart,
  withHold,
  withHolders,
} from './holders.ts';
import {
  addressWithUser,
  type CollectionType,
  type Holder,
  isCollection,
  type Lease,
  leaseOf,
  NEVER,
  type Token,
  tokenOf,
} from './lease.ts';
import { LockHistory } from './lock-history.ts';
import { Overlay, type ScanRequest, type ScanStep } from './overlay.ts';
import { Watches } from './watches.ts';

export interface KeyspaceOptions {
  /** The margin for clock drift, as a percentage of a lease's remaining time (`lease-guard`). */
  readonly leaseGuardPercent: number;
  /** The longest time to live of a lease, in ms (`max-ttl`); 0, the default, allows any. */
  readonly ttlMsMax?: (() => number) | undefined;
  /** Statistics to carry over; by default, they start at 0. */
  readonly counts?: KeyCounts;
  /** Shared by the partitions of a node, because its size is limited. */
  readonly history?: LockHistory | undefined;
  /** `history` doesn't report earlier changes, because it did so before a restart. */
  readonly reportedUntilMs?: number;
}

/**
 * Receives a committed effect.
 *
 * @param previous the lease of its key before the effect, if there was one
 */
export type EffectListener = (effect: Effect, previous: Lease | undefined) => void;

/** The key statistics reported by INFO (redis.io/commands/info). */
export class KeyCounts {
  /** Reads of keys that exist. */
  hitCount = 0;
  /** Reads of keys that don't exist. */
  missCount = 0;
  /** Keys that expired. */
  expiredCount = 0;
}

/** A point in the current turn to which `rollback` returns. */
export interface Savepoint {
  readonly effectCount: number;
  readonly effectBytes: number;
  readonly lastToken: Token;
}

type Expiry = Pick<Lease, 'expiresAtMs' | 'serverExpiresAtMs'>;

const WITHOUT_EXPIRY: Expiry = { expiresAtMs: NEVER, serverExpiresAtMs: NEVER };

interface PendingEntry {
  readonly index: number;
  readonly effects: readonly Effect[];
  readonly effectBytes: number;
}

/** How much a keyspace may grow before the node measures its memory again. */
interface GrowthLimit {
  /** Limit for all effects together, in bytes. */
  readonly bytes: number;
  /** Higher limit that applies if the effects grant only small leases that expire soon. */
  readonly lockBytes: number;
}

/**
 * The keyspace as a leader's commands see it: uncommitted changes (`overlay`) on top of the
 * committed state (`base`). Every change becomes an effect of the current turn. `seal` assigns the
 * turn's effects to a log entry, `commit` moves them from overlay to base, and `drop` discards
 * everything uncommitted.
 */
export class Keyspace {
  readonly base: Base;
  readonly counts: KeyCounts;
  readonly history: LockHistory;
  readonly #overlay: Overlay;
  readonly #isFlushed = (db: number): boolean => this.#overlay.isFlushed(db);
  readonly #watches = new Watches();
  readonly #guardPercent: number;
  readonly #ttlMsMax: () => number;
  readonly #reportedUntilMs: number;
  #effects: Effect[] = [];
  #pending: PendingEntry[] = [];
  #effectBytes = 0;
  #pendingBytes = 0;
  #growthLimit: GrowthLimit = { bytes: Infinity, lockBytes: Infinity };
  /** Bytes of effects since `#growthLimit` was set. */
  #grownBytes = 0;
  /** The last `origin` effect of this turn; undefined if there is none. */
  #recordedOrigin: ByteString | undefined;
  #lastToken: Token;
  #nowMs = 0;
  #horizonMs = 0;
  /** Log time, in seconds, at which this replica first ran commands. */
  #startSeconds = 0;

  /** The id of the current request, which is stored in the leases that it creates; '' if none. */
  requestId: ByteString = '';

  /**
   * The client of the current command, which is stored in the leases that it acquires; undefined
   * outside commands.
   */
  client: Holder | undefined;

  /** The `SessionPort.origin` of the current command; '' outside commands. */
  origin: ByteString = '';

  /** Whether the current command updates the last-use time of its keys (CLIENT NO-TOUCH). */
  marksUse = true;

  constructor(base: Base, options: KeyspaceOptions) {
    this.base = base;
    this.counts = options.counts ?? new KeyCounts();
    this.history = options.history ?? new LockHistory();
    this.#overlay = new Overlay(base);
    this.#lastToken = base.lastToken;
    this.#guardPercent = options.leaseGuardPercent;
    this.#ttlMsMax = options.ttlMsMax ?? (() => 0);
    this.#reportedUntilMs = options.reportedUntilMs ?? 0;
  }

  /** The leader's log time in ms during this turn. */
  get nowMs(): number {
    return this.#nowMs;
  }

  /**
   * The longest time to live of a lease, in ms. Commands return an error if a client requests more:
   * it would rely on a lease that ends earlier. Leases without an expiry get this one.
   */
  get ttlMsMax(): number {
    return this.#ttlMsMax() || Number.POSITIVE_INFINITY;
  }

  /** The token of the last grant, committed or not. */
  get lastToken(): Token {
    return this.#lastToken;
  }

  get effectCount(): number {
    return this.#effects.length;
  }

  /** Estimated size of this turn's effects in the log, in bytes. */
  get effectBytes(): number {
    return this.#effectBytes;
  }

  /** Estimated memory use of leases, scripts and uncommitted effects, in bytes. */
  get byteCount(): number {
    return this.base.leaseBytes + this.scriptBytes + this.#pendingBytes + this.#effectBytes;
  }

  /** Limits how much the keyspace may grow from now on. */
  setGrowthLimit(room: GrowthLimit): void {
    this.#growthLimit = room;
    this.#grownBytes = 0;
  }

  /**
   * Whether the memory limit has been reached. Only changes that pass `fitsReserve` are then
   * allowed.
   */
  get isFull(): boolean {
    return this.#grownBytes > this.#growthLimit.bytes;
  }

  /**
   * Returns whether the effects since `savepoint` are allowed even though the memory limit has been
   * reached. Some memory is reserved for locks, so that a client that leaks keys can't block them:
   * small leases that expire soon may still be granted. Extensions and releases don't draw on the
   * reserve. But a lease must not lose its expiry, or the reserve would fill up for good.
   */
  fitsReserve({ effectCount }: Pick<Savepoint, 'effectCount'>): boolean {
    let grants = false;
    for (let at = effectCount; at < this.#effects.length; at += 1) {
      const effect = this.#effects[at];
      if (effect === undefined || !isKeyEffect(effect) || leaseAfter(effect) === undefined)
        continue;
      const { db, key } = keyOf(effect);
      // Check the final state, because a script may set the expiry after the value, or release the
      // lock again.
      const lease = this.#overlay.find(db, key);
      if (lease === undefined || isSmaller(lease, this.base.find(db, key))) continue;
      if (lease.expiresAtMs === NEVER) return false;
      if (effect.kind === 'set-expiry') continue;
      if (lease.expiresAtMs > this.#nowMs + limits.lockMsMax) return false;
      if (!isSmall(key.length + lease.value.length)) return false;
      grants = true;
    }
    return !grants || this.#grownBytes <= this.#growthLimit.lockBytes;
  }

  /** Whether there are uncommitted effects. */
  get hasUncommitted(): boolean {
    return this.#effects.length > 0 || this.#pending.length > 0;
  }

  /** The index of the oldest uncommitted entry that this replica executed; 0 if there is none. */
  get oldestPendingIndex(): number {
    return this.#pending[0]?.index ?? 0;
  }

  /**
   * Sets the clock for the following commands.
   *
   * @param nowMs log time, from which new expiries are calculated
   * @param horizonMs the log time up to which leases may expire. It is earlier than `nowMs` if this
   *   process was delayed, because its sockets may still contain unread renewals.
   */
  setTime({ nowMs, horizonMs }: { readonly nowMs: number; readonly horizonMs: number }): void {
    assert(
      horizonMs <= nowMs && nowMs >= this.#nowMs,
      'log time never decreases, and the horizon is not after it',
    );
    this.#nowMs = nowMs;
    this.#horizonMs = horizonMs;
    if (this.#startSeconds === 0) this.#startSeconds = secondsOf(nowMs);
  }

  /**
   * Returns a keyspace with the same options on top of another base, such as that of a snapshot.
   */
  withBase(base: Base): Keyspace {
    const { counts, history } = this;
    const [leaseGuardPercent, ttlMsMax] = [this.#guardPercent, this.#ttlMsMax];
    return new Keyspace(base, { leaseGuardPercent, ttlMsMax, counts, history });
  }

  /** Counts a request for a lock that is refused at once because the lock has an owner. */
  countRefusal(): void {
    this.history.counts.refusalCount += 1;
  }

  /** Returns whether an earlier attempt of the current request created the lease. */
  isOwnGrant(hold: Hold): boolean {
    return isGrantOf(hold, this.requestId);
  }

  /**
   * Returns the key's lease, if any. Deletes the lease instead if it has expired. Counts as a use
   * of the key; see `idleSeconds`.
   */
  find(db: number, key: ByteString): Lease | undefined {
    return this.#find(db, key, this.marksUse ? secondsOf(this.#nowMs) : 0);
  }

  /** Like `find`, but counts a hit or a miss for INFO. */
  read(db: number, key: ByteString): Lease | undefined {
    return this.#count(this.find(db, key));
  }

  /** Like `find`, but doesn't count as a use. */
  peek(db: number, key: ByteString): Lease | undefined {
    return this.#find(db, key, 0);
  }

  /** Returns whether the key holds a collection, which may have expired. Has no side effects. */
  holdsCollection(db: number, key: ByteString): boolean {
    return isCollection(this.#overlay.find(db, key));
  }

  /** Like `read`, but doesn't count as a use (TTL, EXISTS, TYPE, OBJECT). */
  inspect(db: number, key: ByteString): Lease | undefined {
    return this.#count(this.peek(db, key));
  }

  /**
   * Returns the seconds since the last use of a key. Only the leader knows about reads, so after a
   * leader change or a restart, reads before the last write are forgotten.
   */
  idleSeconds(db: number, key: ByteString): number {
    if (this.#overlay.hasUncommitted(db, key)) return 0;
    const usedAtSeconds = this.base.usedAtSeconds(db, key) || this.#startSeconds;
    return Math.max(0, secondsOf(this.#nowMs) - usedAtSeconds);
  }

  /**
   * Grants the key to the owner `value` until `expiresAtMs`, which may be `NEVER`. If that owner
   * already holds the key, the lease keeps its token; otherwise it gets a new one.
   */
  put(db: number, key: ByteString, value: ByteString, expiresAtMs: number): Lease {
    // `max-ttl` is for forgotten locks. The tokens of KFENCE must not expire.
    const isHidden = expiresAtMs === NEVER && this.base.isHidden(db);
    return this.#put(db, key, value, isHidden ? WITHOUT_EXPIRY : this.#expiryAt(expiresAtMs));
  }

  /** Stores the state of a rate limit. If `max-ttl` applied, clients could exceed the limit. */
  putRateLimit(db: number, key: ByteString, value: ByteString, expiresAtMs: number): void {
    const expiry = { expiresAtMs, serverExpiresAtMs: expiresAtMs };
    this.#grant({ db, key, type: 'string', value, ...expiry }, this.find(db, key), RATE_LIMIT);
  }

  /** Like `put`, but keeps the expiry of the existing lease, if any (SET KEEPTTL, INCR). */
  putKeepingExpiry(db: number, key: ByteString, value: ByteString): Lease {
    return this.#put(db, key, value, this.find(db, key) ?? this.#expiryAt(NEVER));
  }

  /**
   * Stores a collection that is encoded by `collection.ts`. A new collection is a grant, so it gets
   * a new token. Later changes keep the token and the expiry. The key must not hold another type.
   */
  putCollection(db: number, key: ByteString, type: CollectionType, value: ByteString): Lease {
    const existing = this.find(db, key);
    if (existing === undefined) {
      return this.#grant({ db, key, type, value, ...this.#expiryAt(NEVER) }, undefined);
    }
    assert(existing.type === type, 'a collection never changes its type');
    const lease = leaseOf({ ...existing, value });
    this.#add({ kind: 'put', lease, minted: false }, true);
    return lease;
  }

  /**
   * Changes the expiry of `lease`, as returned by `find`. `NEVER` removes the expiry. The owner has
   * used the lease, so cancelling the request that acquired it no longer releases it.
   */
  setExpiry(lease: Lease, expiresAtMs: number): Lease {
    const moved = leaseOf({ ...lease, ...this.#moveExpiry(lease, expiresAtMs) });
    this.#add({ kind: 'set-expiry', lease: moved }, true);
    return moved;
  }

  /**
   * Adds an owner to a lock with several holders, and returns its token. Readers share one token.
   * The key must be free, or hold a lock of the same mode.
   */
  join(
    db: number,
    key: ByteString,
    owner: ByteString,
    expiresAtMs: number,
    mode: HolderMode,
  ): Token {
    const existing = this.find(db, key);
    const isReader = existing !== undefined && mode === 'shared';
    const token = isReader ? existing.token : tokenOf(this.#lastToken + 1);
    const hold = { owner, token, ...this.#expiryAt(expiresAtMs), grant: this.#newGrant() };
    const holds = existing === undefined ? [hold] : [...decodeHolders(existing).holds, hold];
    if (!isReader) this.#lastToken = token;
    const lease = withHolders({ db, key, token }, { mode, holds });
    this.#add({ kind: 'put', lease, minted: !isReader }, existing !== undefined);
    return token;
  }

  /** Like `setExpiry`, for one holder of the lock. Returns its token. */
  extend(lease: Lease, owner: ByteString, expiresAtMs: number): Token {
    const hold = findHold(lease, owner);
    assert(hold !== undefined, 'only a holder extends its lease');
    const { token } = hold;
    const changed = withHold(lease, owner, { token, ...this.#moveExpiry(hold, expiresAtMs) });
    if (changed !== undefined) this.#add({ kind: 'set-expiry', lease: changed }, true);
    return token;
  }

  /** Releases the hold of one owner. The other holders keep the lock. */
  release(lease: Lease, owner: ByteString): void {
    const left = withHold(lease, owner, undefined);
    if (left === undefined) this.delete(lease.db, lease.key);
    else this.#add({ kind: 'put', lease: left, minted: false }, true);
  }

  /**
   * Renames the key of `lease`, as returned by `find`. The lease keeps its expiry but gets a new
   * token.
   */
  rename(lease: Lease, key: ByteString): void {
    this.delete(lease.db, lease.key);
    const replaced = this.find(lease.db, key);
    this.#grant({ ...lease, key }, replaced);
  }

  /** Deletes the key and returns whether it existed. */
  delete(db: number, key: ByteString): boolean {
    if (this.find(db, key) === undefined) return false;
    this.#add({ kind: 'delete', db, key }, true);
    return true;
  }

  /** Deletes all keys in the database. */
  flush(db: number, meter?: Meter): void {
    for (const key of this.#watches.keysOf(db)) {
      meter?.step();
      if (this.find(db, key) === undefined) continue;
      this.#watches.touch(db, key, this.#effects.length);
    }
    this.#push({ kind: 'flush', db }, 0);
    this.#overlay.flush(db);
  }

  /** Skips all tokens up to `token`, because lost grants may have used them. */
  raiseToken(token: Token): void {
    assert(token > this.#lastToken, 'tokens never decrease');
    this.#push({ kind: 'raise-token', token }, 0);
    this.#overlay.pushUndo();
    this.#lastToken = token;
  }

  /** Raises `Base.tokenCeiling`. */
  raiseTokenCeiling(token: Token): void {
    this.#push({ kind: 'token-ceiling', token }, 0);
    this.#overlay.pushUndo();
  }

  publish(channel: ByteString, message: ByteString, kind: PublishEffect['kind'] = 'publish'): void {
    this.#push({ kind, channel, message }, channel.length + message.length);
    this.#overlay.pushUndo();
  }

  /**
   * Records that the client of the current command forces the release of a lock with its next
   * change, and why.
   */
  force(reason: ByteString): void {
    assert(this.client !== undefined, 'only a command forces a release');
    const { name } = this.client;
    const peerAddress = addressWithUser(this.client);
    this.#push({ kind: 'force', peerAddress, name, reason }, name.length + reason.length);
    this.#overlay.pushUndo();
  }

  /** Returns the source of a cached script. */
  findScript(sha1: ByteString): ByteString | undefined {
    return this.#overlay.scripts.get(sha1);
  }

  get scriptBytes(): number {
    return this.#overlay.scriptBytes;
  }

  get scriptCount(): number {
    return this.#overlay.scripts.size;
  }

  addScript(sha1: ByteString, source: ByteString): void {
    if (this.#overlay.scripts.has(sha1)) return;
    this.#push({ kind: 'script', sha1, source }, source.length);
    this.#overlay.addScript(sha1, source);
  }

  flushScripts(): void {
    this.#push({ kind: 'flush-scripts' }, 0);
    this.#overlay.flushScripts();
  }

  /**
   * Returns the number of keys, including expired ones that haven't been deleted yet (as in Redis).
   */
  size(db: number): number {
    return this.#overlay.size(db);
  }

  /** Iterates over the unexpired leases of the database, in no particular order. */
  *leases(db: number, meter?: Meter): Iterable<Lease> {
    for (const lease of this.#overlay.leases(db, meter)) {
      const unexpired = unexpiredPart(lease, this.#horizonMs);
      if (unexpired !== undefined) yield unexpired;
    }
  }

  scan(db: number, request: ScanRequest): ScanStep {
    const step = this.#overlay.scan(db, request);
    return {
      position: step.position,
      leases: step.leases.flatMap((lease) => unexpiredPart(lease, this.#horizonMs) ?? []),
    };
  }

  /**
   * Starts tracking a key for WATCH and returns its version. Each call needs a matching `unwatch`.
   */
  watch(db: number, key: ByteString): number {
    return this.#watches.add(db, key, this.peek(db, key) !== undefined);
  }

  /** Returns the version of a watched key. Every change gives the key a new version. */
  watchedVersion(db: number, key: ByteString): number {
    this.peek(db, key);
    return this.#watches.version(db, key);
  }

  unwatch(db: number, key: ByteString): void {
    this.#watches.remove(db, key);
  }

  savepoint(): Savepoint {
    return {
      effectCount: this.#effects.length,
      effectBytes: this.#effectBytes,
      lastToken: this.#lastToken,
    };
  }

  /** Undoes all changes since the savepoint. */
  rollback(savepoint: Savepoint): void {
    assert(savepoint.effectCount <= this.#effects.length, 'a savepoint is from the current turn');
    this.#overlay.undo(this.#effects, savepoint.effectCount);
    this.#watches.rollback(savepoint.effectCount);
    for (let at = savepoint.effectCount; at < this.#effects.length; at += 1) {
      if (this.#effects[at]?.kind === 'expire') this.counts.expiredCount -= 1;
    }
    this.#effects.length = savepoint.effectCount;
    if (this.#recordedOrigin !== undefined) {
      this.#recordedOrigin = this.#effects.findLast(isOrigin)?.origin;
    }
    this.#grownBytes -= this.#effectBytes - savepoint.effectBytes;
    this.#effectBytes = savepoint.effectBytes;
    this.#lastToken = savepoint.lastToken;
  }

  /**
   * Expires up to `countMax` leases that are due, and stops once the effects of this turn exceed
   * `bytesMax`.
   *
   * @returns the number of expired leases
   */
  expireDue(countMax: number, bytesMax: number): number {
    let count = 0;
    while (count < countMax && this.#effectBytes <= bytesMax) {
      const lease = this.base.firstToExpire(this.#isFlushed);
      if (lease === undefined || lease.serverExpiresAtMs > this.#horizonMs) break;
      this.base.cancelExpiry(lease);
      if (this.#overlay.hasUncommitted(lease.db, lease.key)) continue;
      this.#expireIfDue(lease);
      count += 1;
    }
    return count;
  }

  /** The effects of this turn so far, which become one log entry. */
  get effects(): readonly Effect[] {
    return this.#effects;
  }

  /** Assigns the effects of this turn to the log entry at `index` and starts the next turn. */
  seal(index: number): void {
    this.#pending.push({ index, effects: this.#effects, effectBytes: this.#effectBytes });
    this.#pendingBytes += this.#effectBytes;
    this.#effects = [];
    this.#effectBytes = 0;
    this.#recordedOrigin = undefined;
    this.#overlay.seal();
    this.#watches.seal();
  }

  /**
   * Moves the effects of the entry at `index` from overlay to base, and returns them.
   *
   * @param onEffect called after each effect
   */
  commit(index: number, timeMs: number, onEffect?: EffectListener): readonly Effect[] {
    const entry = this.#pending.shift();
    assert(entry !== undefined && entry.index === index, 'entries are committed in log order');
    this.#pendingBytes -= entry.effectBytes;
    for (const effect of entry.effects) {
      this.#apply(effect, timeMs, onEffect, true);
      this.#overlay.removeCommitted(effect);
    }
    return entry.effects;
  }

  /**
   * Applies the effects of an entry from another leader. Its scripts are visible immediately. Call
   * `drop` before running commands.
   *
   * @param onEffect as in `commit`
   */
  apply(effects: readonly Effect[], timeMs: number, onEffect?: EffectListener): void {
    assert(
      this.#pending.length === 0 && this.#effects.length === 0,
      'a follower has no uncommitted effects',
    );
    for (const effect of effects) {
      this.#apply(effect, timeMs, onEffect, false);
      if (effect.kind === 'script') this.#overlay.addScript(effect.sha1, effect.source);
      else if (effect.kind === 'flush-scripts') this.#overlay.flushScripts();
    }
    this.#overlay.seal();
  }

  /**
   * Discards all uncommitted changes and starts again from the current base. Called when leadership
   * is lost, and when a new leader has applied all earlier entries.
   */
  drop(): void {
    this.#overlay.drop([...this.#pending.flatMap(({ effects }) => effects), ...this.#effects]);
    this.#pending = [];
    this.#pendingBytes = 0;
    this.#effects = [];
    this.#effectBytes = 0;
    this.#recordedOrigin = undefined;
    this.#nowMs = 0;
    this.#lastToken = this.base.lastToken;
    this.#watches.touchAll();
  }

  /**
   * Applies a committed effect, and passes it on to everything that follows the changes.
   *
   * @param isOwn whether this replica ran the command, so that it counts the change
   */
  #apply(
    effect: Effect,
    timeMs: number,
    onEffect: EffectListener | undefined,
    isOwn: boolean,
  ): void {
    const { base, history } = this;
    if (effect.kind === 'flush' && isOwn && !base.isHidden(effect.db)) {
      history.counts.events.flushed += base.size(effect.db);
    }
    const previous = base.apply(effect, timeMs);
    if (effect.kind === 'force') {
      history.addForce(effect);
    } else if (isKeyEffect(effect)) {
      const isCounted = isOwn && !base.isHidden(keyOf(effect).db);
      history.isReplaying = timeMs < this.#reportedUntilMs;
      history.add(effect, previous, timeMs, isCounted);
    }
    onEffect?.(effect, previous);
  }

  #count(lease: Lease | undefined): Lease | undefined {
    if (lease === undefined) this.counts.missCount += 1;
    else this.counts.hitCount += 1;
    return lease;
  }

  #find(db: number, key: ByteString, useSeconds: number): Lease | undefined {
    const lease = this.#overlay.find(db, key, useSeconds);
    return lease === undefined ? undefined : this.#expireIfDue(lease);
  }

  #put(
    db: number,
    key: ByteString,
    value: ByteString,
    { expiresAtMs, serverExpiresAtMs }: Expiry,
  ): Lease {
    const existing = this.find(db, key);
    if (existing?.value !== value || existing.type !== 'string') {
      const fields = { db, key, type: 'string', value, expiresAtMs, serverExpiresAtMs } as const;
      return this.#grant(fields, existing);
    }
    const grant = grantAfterUse(existing, this.requestId);
    const lease = leaseOf({ ...existing, expiresAtMs, serverExpiresAtMs, grant });
    this.#add({ kind: 'set-expiry', lease }, true);
    return lease;
  }

  /**
   * Grants a lease with a new token.
   *
   * @param replaced the current lease of the key, as returned by `find`
   */
  #grant(
    { db, key, type, value, expiresAtMs, serverExpiresAtMs }: Omit<Lease, 'token' | 'grant'>,
    replaced: Lease | undefined,
    // The holds of a lock with several holders have their own.
    grant: PackedGrant = type === 'holders' ? '' : this.#newGrant(),
  ): Lease {
    const token = tokenOf(this.#lastToken + 1);
    const lease = leaseOf({ db, key, type, value, token, expiresAtMs, serverExpiresAtMs, grant });
    this.#lastToken = token;
    this.#add({ kind: 'put', lease, minted: true }, replaced !== undefined);
    return lease;
  }

  /** Returns the `grant` of a lease that the current request acquires. */
  #newGrant(): PackedGrant {
    const { requestId, client } = this;
    if (client === undefined) return encodeGrant({ kind: 'anonymous', requestId });
    return encodeClientGrant(requestId, this.#nowMs, client);
  }

  /** Removes the holders whose time is over. Returns undefined if none is left. */
  #expireIfDue(lease: Lease): Lease | undefined {
    const unexpired = unexpiredPart(lease, this.#horizonMs);
    if (unexpired === undefined) {
      this.counts.expiredCount += 1;
      this.#add({ kind: 'expire', db: lease.db, key: lease.key, token: lease.token }, true);
    } else if (unexpired !== lease) {
      this.#add({ kind: 'put', lease: unexpired, minted: false }, true);
    }
    return unexpired;
  }

  /** @param held whether the key has a lease before the effect */
  #add(effect: KeyEffect, held: boolean): void {
    const { db, key } = keyOf(effect);
    if (this.origin !== (this.#recordedOrigin ?? '')) this.#recordOrigin();
    this.#watches.touch(db, key, this.#effects.length);
    this.#push(effect, key.length + (leaseAfter(effect)?.value.length ?? 0));
    this.#overlay.set(db, key, effect, held);
  }

  #recordOrigin(): void {
    const { origin } = this;
    this.#push({ kind: 'origin', origin }, origin.length);
    this.#overlay.pushUndo();
    this.#recordedOrigin = origin;
  }

  #push(effect: Effect, textBytes: number): void {
    this.#effects.push(effect);
    this.#effectBytes += textBytes + effectOverheadBytes;
    this.#grownBytes += textBytes + effectOverheadBytes;
  }

  /** Returns the new expiry of a lease or hold that its owner has just used; see `setExpiry`. */
  #moveExpiry(hold: Hold, expiresAtMs: number): Omit<Hold, 'token'> {
    const moved = this.#expiryAt(expiresAtMs);
    const guardedMs = moved.serverExpiresAtMs;
    // The owner may still rely on the margin of its earlier request, unless it gives up that time.
    const isExtension = hold.expiresAtMs !== NEVER && moved.expiresAtMs >= hold.expiresAtMs;
    return {
      expiresAtMs: moved.expiresAtMs,
      serverExpiresAtMs: isExtension ? Math.max(guardedMs, hold.serverExpiresAtMs) : guardedMs,
      grant: grantAfterUse(hold, this.requestId),
    };
  }

  /** Applies the longest time to live (`max-ttl`), and adds the margin for clock drift. */
  #expiryAt(requestedMs: number): Expiry {
    const latestMs = this.#nowMs + this.ttlMsMax;
    if (requestedMs === NEVER && latestMs === Number.POSITIVE_INFINITY) return WITHOUT_EXPIRY;
    const expiresAtMs = requestedMs === NEVER ? latestMs : Math.min(requestedMs, latestMs);
    const remainingMs = Math.max(0, expiresAtMs - this.#nowMs);
    const guardMs = Math.ceil((remainingMs * this.#guardPercent) / 100);
    return { expiresAtMs, serverExpiresAtMs: expiresAtMs + guardMs };
  }
}

/**
 * Returns whether a lease may use the memory reserved for locks.
 *
 * @param textBytes the total length of key and value
 */
export function isSmall(textBytes: number): boolean {
  return textBytes <= limits.lockBytesMax;
}

function isOrigin(effect: Effect): effect is Extract<Effect, { kind: 'origin' }> {
  return effect.kind === 'origin';
}

/** Returns whether elements were only removed from a collection, for example to release a lock. */
function isSmaller(lease: Lease, previous: Lease | undefined): boolean {
  if (previous === undefined || !isCollection(lease) || previous.token !== lease.token)
    return false;
  const losesExpiry = lease.expiresAtMs === NEVER && previous.expiresAtMs !== NEVER;
  return lease.value.length < previous.value.length && !losesExpiry;
}

/** Estimated size of an effect in the log, excluding its strings. */
const effectOverheadBytes = 24;
