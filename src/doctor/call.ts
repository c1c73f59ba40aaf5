import type { ByteString } from '../base/byte-string.ts';
import type { Holder, Lease } from '../keyspace/lease.ts';

/** A command of a request. */
export interface Call {
  readonly db: number;
  readonly args: readonly ByteString[];
}

/** A request of a client. A transaction has run only if its watched keys were unchanged. */
export type ClientWork = { readonly caller: Holder } & (
  | ({ readonly kind: 'command' } & Call)
  | {
      readonly kind: 'transaction';
      readonly queue: readonly Call[];
      readonly watched: readonly Pick<Lease, 'db' | 'key'>[];
    }
);

/**
 * What a call means if its key is a lock. The doctor and the guard need that where the result
 * doesn't show it, for example because the key was free. It comes from the command's record.
 */
export type Purpose =
  /** Deletes the key, whoever holds it: DEL, UNLINK, GETDEL, and DELEX without a condition. */
  | 'delete'
  /** Sets or removes the expiry, whoever holds the key: EXPIRE, PERSIST. */
  | 'expire'
  /** Both `read` and `expire`: GETEX with an option. */
  | 'refresh'
  /** Stores a string, as a lock or as a cached value: SET, SETNX, MSETEX. */
  | 'store'
  /** Adds to the number in a string, so the key is a counter and not a lock: INCR, DECRBY. */
  | 'count'
  /** Acquires a lock, and may wait for it: KLOCK, KMLOCK. */
  | 'lock'
  /** Ends a lease on behalf of an operator: KFORCE. */
  | 'force'
  /** Runs a script that may write, and so may do any of the above: EVAL, EVALSHA. */
  | 'script'
  /** Any other write, such as DELIFEQ, KEXTEND or HDEL. Only its result shows what it means. */
  | 'edit'
  /** Returns the value, so the client can compare the owner itself: GET, MGET. */
  | 'read'
  /** Returns whether the lock is taken: EXISTS. */
  | 'probe'
  /** Any other call that changes no key, such as TTL or EVAL_RO. */
  | 'none';

/** What a call would have done to a lease that has ended. */
export type Intent = 'acquire' | 'release' | 'extend' | 'nothing';

/** The functions of the examination that need the commands themselves. */
export interface CommandRunner {
  purposeOf(call: Call): Purpose;
  keysOf(call: Call): readonly ByteString[];
  /** Finds out what the call would have done to these leases; see `policies/doctor/dry-run.ts`. */
  runDry(call: Call, leases: readonly Lease[]): readonly Intent[];
}
