import type { ByteString } from '../base/byte-string.ts';
import type { Collection } from './collections/collection.ts';
import type { PackedGrant } from './grant.ts';

declare const brand: unique symbol;

/** A fencing token. Tokens start at 1 in each partition and increase with every grant. */
export type Token = number & { readonly [brand]: 'Token' };

/** The only cast from a plain number. Callers guarantee that the value is a token. */
export const tokenOf = (value: number): Token => value as Token;

/** The `expiresAtMs` and `serverExpiresAtMs` of a lease that never expires. */
export const NEVER = 0;

/**
 * The types of values, as TYPE reports them. The position of a type is its code in log entries and
 * checkpoints, so new types are added at the end.
 */
export const valueTypes = ['string', 'hash', 'list', 'set', 'zset', 'holders'] as const;

export type ValueType = (typeof valueTypes)[number];

/** The types of Redis whose values consist of elements. */
export type CollectionType = Exclude<ValueType, 'string' | 'holders'>;

/**
 * A lease on a key at one point in time. The object is immutable: a later change creates a new one.
 * `committed` creates the objects on demand, so compare leases by token, not by identity.
 */
export interface Lease {
  readonly db: number;
  readonly key: ByteString;
  readonly type: ValueType;
  /**
   * The owner, if `type` is `string`. Otherwise a packed collection (`packed.ts`), or only its
   * header if the lease has `elements`.
   */
  readonly value: ByteString;
  /** The elements, unless they are packed. `collectionOf` returns them in both cases. */
  readonly elements?: Collection | undefined;
  readonly token: Token;
  /** Log time in ms at which the lease expires for its owner, as reported by PTTL, or `NEVER`. */
  readonly expiresAtMs: number;
  /**
   * Log time in ms at which the server expires the lease: `expiresAtMs` plus the margin for clock
   * drift (`lease-guard`).
   */
  readonly serverExpiresAtMs: number;
  /** The request and the client that acquired the lease. */
  readonly grant: PackedGrant;
}

export type Place = Pick<Lease, 'db' | 'key'>;

/** Creates a lease. Don't spread a lease into `fields` on the path of a command: that is slow. */
export function leaseOf(fields: Lease): Lease {
  return new LeaseObject(fields, fields, fields.value);
}

/** Returns the lease with another expiry and grant. */
export function leaseWithTerms(lease: Lease, terms: Terms): Lease {
  return new LeaseObject(lease, terms, lease.value);
}

export function leaseWithValue(lease: Lease, value: ByteString): Lease {
  return new LeaseObject(lease, lease, value);
}

type Terms = Pick<Lease, 'expiresAtMs' | 'serverExpiresAtMs' | 'grant'>;

/**
 * All leases have this one shape. In an object literal, V8 would store the numbers as integers
 * until one of them is a double, and optimized code would then rebuild every new lease. The fields
 * of a class start as undefined, so they can hold any number.
 */
class LeaseObject implements Lease {
  readonly db: number;
  readonly key: ByteString;
  readonly type: ValueType;
  readonly value: ByteString;
  readonly elements: Collection | undefined;
  readonly token: Token;
  readonly expiresAtMs: number;
  readonly serverExpiresAtMs: number;
  readonly grant: PackedGrant;

  constructor(lease: Lease, terms: Terms, value: ByteString) {
    this.db = lease.db;
    this.key = lease.key;
    this.type = lease.type;
    this.value = value;
    this.elements = lease.elements;
    this.token = lease.token;
    this.expiresAtMs = terms.expiresAtMs;
    this.serverExpiresAtMs = terms.serverExpiresAtMs;
    this.grant = terms.grant;
  }
}

/** Returns the hold of one of several owners as if it were an ordinary lock. */
export function leaseOfHold(
  { db, key }: Pick<Lease, 'db' | 'key'>,
  owner: ByteString,
  hold: Pick<Lease, 'token' | 'expiresAtMs' | 'serverExpiresAtMs' | 'grant'>,
): Lease {
  const { token, expiresAtMs, serverExpiresAtMs, grant } = hold;
  const type = 'string';
  return leaseOf({ db, key, type, value: owner, token, expiresAtMs, serverExpiresAtMs, grant });
}

/** Returns the length of the value, or the estimated memory use of the elements. */
export function valueBytesOf({ value, elements }: Lease): number {
  return value.length + (elements?.memoryBytes ?? 0);
}

/** The client that acquired a lease. */
export interface Holder {
  readonly peerAddress: string;
  readonly name: ByteString;
  /** The user that the client logged in as. */
  readonly account: { readonly name: ByteString };
}

/** The client of a command, as far as the keyspace depends on it. */
export interface KeyspaceCaller extends Holder {
  /**
   * Identifies the connection in the log entries with its changes, so that its node can recognize
   * them (NOLOOP, locks with SESSION). '' if the node needn't recognize them.
   */
  readonly author: ByteString;
  /** Whether its commands leave the last-use time of keys unchanged (CLIENT NO-TOUCH). */
  readonly noTouch: boolean;
}

/** The name of the user of clients that send no user name. */
export const defaultUserName = 'default';

/**
 * Returns the address of a client. The name of the user precedes it, as in `alice@10.0.0.7:5000`,
 * unless that is `default`.
 */
export function addressWithUser({ peerAddress, account }: Omit<Holder, 'name'>): ByteString {
  return account.name === defaultUserName ? peerAddress : `${account.name}@${peerAddress}`;
}

/** Reads what `addressWithUser` returns. */
export function splitAddress(text: ByteString): Omit<Holder, 'name'> {
  if (!text.includes('@')) return { peerAddress: text, account: DEFAULT_USER };
  // Names of users can contain the character, but addresses can't.
  const end = text.lastIndexOf('@');
  return { peerAddress: text.slice(end + 1), account: { name: text.slice(0, end) } };
}

const DEFAULT_USER = { name: defaultUserName };

/**
 * Returns whether the value is a collection or a list of holders. Check this before you use `value`
 * as an owner or a string.
 */
export function isCollection(lease: Lease | undefined): boolean {
  return lease !== undefined && lease.type !== 'string';
}
