import { type ByteString, truncate } from '../base/byte-string.ts';
import { assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { addressWithUser, type Holder, splitAddress } from './lease.ts';

/*
 * How a lease came about. Every lease stores this, but few commands read it, so it stays packed in
 * one string, in memory as in log entries and checkpoints. Only this file knows the format:
 *
 *   client      <request id> <log time> <[user@]address> <client name>
 *   anonymous   <request id>
 *   rate-limit  rate-limit
 *
 * A leading zero in the log time means that `max-ttl` gave the lease its expiry. The request id may
 * be empty, and only the client name may contain spaces. The functions after the codec run for
 * ordinary commands, so they work on the string without decoding it.
 */

export type Grant =
  | {
      readonly kind: 'client';
      /** '' if the request can be neither retried nor cancelled. */
      readonly requestId: ByteString;
      /** The log time of the grant. */
      readonly sinceMs: number;
      readonly holder: Holder;
    }
  /** Granted by the server itself, or by a version that didn't record clients. */
  | { readonly kind: 'anonymous'; readonly requestId: ByteString }
  /** The state of CL.THROTTLE. That is a key, but not a lock. */
  | { readonly kind: 'rate-limit' };

declare const brand: unique symbol;

/** An encoded `Grant`. '' is an anonymous one without a request id. */
export type PackedGrant = '' | (ByteString & { readonly [brand]: 'PackedGrant' });

/** The only cast from a plain string. Callers guarantee that it was stored as a `PackedGrant`. */
export const packedGrantOf = (stored: ByteString): PackedGrant => stored as PackedGrant;

/** No request has this id. */
export const RATE_LIMIT = packedGrantOf('rate-limit');

export function encodeGrant(grant: Grant): PackedGrant {
  switch (grant.kind) {
    case 'client':
      return encodeClientGrant(grant.requestId, grant.sinceMs, grant.holder);
    case 'anonymous':
      return packedGrantOf(grant.requestId);
    case 'rate-limit':
      return RATE_LIMIT;
    default:
      return assertNever(grant);
  }
}

/** Encodes the grants of commands. Those of one pipeline are equal, and so share one string. */
export class GrantCache {
  #id: ByteString = '';
  #sinceMs = -1;
  #peerAddress = '';
  #name: ByteString = '';
  #user: ByteString = '';
  #grant: PackedGrant = '';

  encode(id: ByteString, sinceMs: number, holder: Holder): PackedGrant {
    const { peerAddress, name, account } = holder;
    const isSame =
      sinceMs === this.#sinceMs && peerAddress === this.#peerAddress && id === this.#id;
    if (isSame && name === this.#name && account.name === this.#user) return this.#grant;
    this.#id = id;
    this.#sinceMs = sinceMs;
    this.#peerAddress = peerAddress;
    this.#name = name;
    this.#user = account.name;
    this.#grant = encodeClientGrant(id, sinceMs, holder);
    return this.#grant;
  }
}

export function encodeClientGrant(id: ByteString, sinceMs: number, holder: Holder): PackedGrant {
  const name = truncate(holder.name, limits.forwardedNameBytesMax);
  return packedGrantOf(`${id} ${sinceMs} ${addressWithUser(holder)} ${name}`);
}

export function decodeGrant(packed: PackedGrant): Grant {
  if (packed === RATE_LIMIT) return { kind: 'rate-limit' };
  const [requestId = '', sinceMs, address, ...name] = packed.split(' ');
  if (sinceMs === undefined || address === undefined) return { kind: 'anonymous', requestId };
  const holder = { ...splitAddress(address), name: name.join(' ') };
  return { kind: 'client', requestId, sinceMs: Number(sinceMs), holder };
}

/** A lease, or one of several holds of a lock. */
interface Granted {
  readonly grant: PackedGrant;
}

/** Returns the client that acquired the lease, and the log time; undefined if unknown. */
export function holderOf({ grant }: Granted): (Holder & { readonly sinceMs: number }) | undefined {
  const decoded = decodeGrant(grant);
  return decoded.kind === 'client' ? { sinceMs: decoded.sinceMs, ...decoded.holder } : undefined;
}

export function isRateLimit({ grant }: Granted): boolean {
  return grant === RATE_LIMIT;
}

/**
 * Returns the log time at which the lease was acquired; 0 if unknown. Creates no strings, because
 * this is called at the end of every lease.
 */
export function grantedAtMs({ grant }: Granted): number {
  const space = grant.indexOf(' ');
  return space < 0 ? 0 : numberAt(grant, space + 1);
}

/** Reads the digits up to the next space. */
function numberAt(grant: PackedGrant, start: number): number {
  let value = 0;
  for (let at = start; at < grant.length; at += 1) {
    const digit = grant.charCodeAt(at) - 48;
    if (digit < 0) break;
    value = 10 * value + digit;
  }
  return value;
}

/** Returns whether this client acquired the lease, on the same connection. */
export function isGrantTo({ grant }: Granted, client: Holder): boolean {
  const address = addressWithUser(client);
  const start = grant.indexOf(' ', grant.indexOf(' ') + 1) + 1;
  return start > 0 && grant.startsWith(address, start) && grant[start + address.length] === ' ';
}

/** Returns the part that all grants to one client's connection share; '' if there is no client. */
export function holderTextOf({ grant }: Granted): ByteString {
  const start = grant.indexOf(' ', grant.indexOf(' ') + 1) + 1;
  return start === 0 ? '' : grant.slice(start);
}

/** Returns whether the lease expires only because of `max-ttl`: its client asked for no expiry. */
export function hasImpliedExpiry({ grant }: Granted): boolean {
  const space = grant.indexOf(' ');
  return space >= 0 && grant[space + 1] === '0' && grant[space + 2] !== ' ';
}

/** Returns a grant for which `hasImpliedExpiry` returns `isImplied`, unless it is anonymous. */
export function markImpliedExpiry(grant: PackedGrant, isImplied: boolean): PackedGrant {
  if (hasImpliedExpiry({ grant }) === isImplied) return grant;
  const start = grant.indexOf(' ') + 1;
  if (start === 0) return grant;
  const rest = isImplied ? `0${grant.slice(start)}` : grant.slice(start + 1);
  return packedGrantOf(grant.slice(0, start) + rest);
}

/** Returns the id of the request that acquired the lease; '' if it has none. */
export function requestIdOf({ grant }: Granted): ByteString {
  const end = grant.indexOf(' ');
  if (end >= 0) return grant.slice(0, end);
  return grant === RATE_LIMIT ? '' : grant;
}

/** Returns whether this request acquired the lease. */
export function isGrantOf({ grant }: Granted, requestId: ByteString): boolean {
  if (requestId === '' || !grant.startsWith(requestId)) return false;
  return grant.length === requestId.length || grant[requestId.length] === ' ';
}

/** The ids of requests that their clients can still cancel start with one of these characters. */
const cancellableMark = 'w';
const sessionMark = 's';

/** The id of all other requests that acquire a lock only if it is free, such as SET NX. */
export const acquiredId = 'n';

/** The id of an increment that makes a key a counter; see `kindOf`. */
export const counterId = 'c';

/** The id of a plain SET of an integer, which is then an owner, such as a process id. */
export const numberId = 'p';

/** Returns the grant with another request id. */
export function grantWithId(grant: PackedGrant, id: ByteString): PackedGrant {
  const end = grant.indexOf(' ');
  return packedGrantOf(id + (end < 0 ? '' : grant.slice(end)));
}

/** Returns the part of the request id that outlasts its request: how the key was written. */
export function lastingIdOf(granted: Granted): ByteString {
  if (isAcquired(granted)) return acquiredId;
  return [counterId, numberId].find((id) => isGrantOf(granted, id)) ?? '';
}

/** Follows an empty id or `acquiredId`, and precedes the number of a node. */
const nodeMark = 'v';

/** Returns an id that also names the node through which the request has come. */
export function idWithNode(id: ByteString, nodeId: number): ByteString {
  return id + nodeMark + nodeId;
}

/** Returns the node that the id names, or 0. */
export function nodeOfGrant({ grant }: Granted): number {
  const at = grant.startsWith(acquiredId) ? acquiredId.length : 0;
  return grant[at] === nodeMark ? numberAt(grant, at + 1) : 0;
}

/** Returns whether the lease was acquired as a lock, and not stored as a value. */
export function isAcquired(granted: Granted): boolean {
  return granted.grant.startsWith(acquiredId) || isCancellable(granted);
}

/**
 * Returns the id of a request that waits for a lock. If its client disconnects before it gets the
 * reply, the lease with this id is released.
 */
export function cancellableIdOf(requestId: ByteString): ByteString {
  return cancellableMark + requestId;
}

/**
 * Returns the id of a request for a lock that is released when the connection closes. The lease
 * keeps the id for as long as only the client's node extends it.
 */
export function sessionIdOf(requestId: ByteString): ByteString {
  return sessionMark + requestId;
}

/** The ids of other cancellable requests continue with the number of a node. */
const offerMark = `${cancellableMark}q`;

/** Returns the id of a place in a queue (`execution/places.ts`), and of the lease that it gets. */
export function offerIdOf(placeId: ByteString): ByteString {
  return offerMark + placeId;
}

export function isOfferId(requestId: ByteString): boolean {
  return requestId.startsWith(offerMark);
}

/** Returns whether the lease only reserves the lock, for an owner that doesn't know its token. */
export function isOffer({ grant }: Granted): boolean {
  return isOfferId(grant);
}

/** The id of a lease that its owner has released with `KEEP`. Its expiry is planned. */
export const keptId = `${acquiredId}k`;

export function hasKeptId({ grant }: Granted): boolean {
  return grant.startsWith(keptId);
}

export function isSessionId(requestId: ByteString): boolean {
  return requestId.startsWith(sessionMark);
}

/** Returns whether the lease is released when the connection of its request closes. */
export function isForSession({ grant }: Granted): boolean {
  return grant.startsWith(sessionMark);
}

export function isCancellable(granted: Granted): boolean {
  return granted.grant.startsWith(cancellableMark) || isForSession(granted);
}

/**
 * Returns the grant of a lease that its owner has just used with another request. The request that
 * acquired it can then no longer be cancelled. If the lock is now released when the connection of
 * the new request closes, the grant gets the id of the new request.
 */
export function grantAfterUse(used: Granted, requestId: ByteString): PackedGrant {
  const isSession = isSessionId(requestId);
  if ((!isCancellable(used) && !isSession) || isGrantOf(used, requestId)) return used.grant;
  return grantWithId(used.grant, isSession ? requestId : acquiredId);
}
