import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { IndexTable } from '../../base/index-table.ts';
import { limits } from '../../base/limits.ts';
import type { CommandWork } from '../../commands/connection/work.ts';
import { parseSetOptions } from '../../commands/keys/set-options.ts';
import type { CommittedState } from '../../keyspace/committed-state.ts';
import { findHold } from '../../keyspace/holders.ts';
import { hashKey } from '../../keyspace/key-index.ts';
import { kindOf } from '../../keyspace/key-kind.ts';
import type { Lease, Place } from '../../keyspace/lease.ts';
import { NULL, type Reply, ZERO } from '../../resp/reply.ts';

/*
 * Worker A's SET NX waits on a paused node, while worker B takes the lock and releases it. The
 * leader drops A's command, although the lock is free again. redis-py would throw on LATE, so A
 * gets the reply that it would have got while B held the lock, and keeps waiting as usual.
 */

/** The options of KLOCK with which nil still means only that another owner holds the lock. */
const plainLockOptions: ReadonlySet<ByteString> = new Set(['SESSION', 'EPHEMERAL']);

/**
 * Returns the reply of a plain acquisition to a taken lock; undefined for any other command. The
 * forms are listed, because nil can also mean success, as for `SET NX GET`, or a place in a queue.
 */
export function findTakenReply(name: ByteString, { args }: CommandWork): Reply | undefined {
  if (name === 'setnx') return ZERO;
  if (name === 'klock') {
    const isPlain = args.slice(4).every((option) => plainLockOptions.has(asciiUpper(option)));
    return isPlain ? NULL : undefined;
  }
  if (name !== 'set') return undefined;
  const options = parseSetOptions(args, 3, 'set');
  return 'kind' in options || options.condition !== 'NX' || options.get ? undefined : NULL;
}

/** An owner's attempt to take a lock that is free by now. */
interface Acquisition extends Place {
  readonly owner: ByteString;
  /** The leases that ended up to this log index are older than the delay. */
  readonly sinceIndex: number;
  readonly connection: string;
}

/**
 * Knows the log index at which the last lease of each lock has ended, and that of each owner. It
 * has only the ends that this replica has run as a leader, because it may have learned of others
 * long after they happened, as after a restart. If it lacks a lock, the acquisition gets LATE.
 */
export class EndedLeases {
  readonly #indexes: IndexTable;

  constructor(capacity: number) {
    this.#indexes = new IndexTable(capacity);
  }

  /** Records a lease that a committed entry has deleted or expired. */
  note(committed: CommittedState, lease: Lease, index: number): void {
    const { db, key, type, value } = lease;
    // A large value is no owner, and would take long to hash.
    const isLarge = type === 'string' && value.length > limits.lockBytesMax;
    if (isLarge || committed.isHidden(db) || kindOf(lease) !== 'lock') return;
    const hash = committed.hashOf(key) ^ db;
    this.#indexes.raise(hash, index);
    if (type === 'string') this.#indexes.raise(hashKey(value, hash), index);
  }

  /** Records a late request's run. The next ones of its connection can't see an older state. */
  noteRun(connection: string, index: number): void {
    this.#indexes.raise(hashKey(connection, 0), index);
  }

  /** Returns whether another owner has held the lock during the delay. */
  hadOtherOwner(committed: CommittedState, acquisition: Acquisition): boolean {
    const { db, key, owner, sinceIndex, connection } = acquisition;
    const ranIndex = this.#indexes.get(hashKey(connection, 0));
    if (ranIndex > committed.entryIndex) return false;
    // The end of this lease isn't committed yet.
    const last = committed.find(db, key);
    if (last !== undefined) return kindOf(last) === 'lock' && findHold(last, owner) === undefined;
    const hash = committed.hashOf(key) ^ db;
    const endIndex = this.#indexes.find(hash) ?? 0;
    const isOwn = endIndex <= this.#indexes.get(hashKey(owner, hash));
    return endIndex > sinceIndex && endIndex > ranIndex && !isOwn;
  }
}
