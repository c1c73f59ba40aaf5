import { timing } from '../../../src/base/timing.ts';
import { findHold, holdersOf } from '../../../src/keyspace/holders.ts';
import type { Lease } from '../../../src/keyspace/lease.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import type { Request } from '../clients/operation.ts';
import type { Invariant } from './invariants.ts';
import type { LeaseBook, Version } from './lease-book.ts';
import { check, couldFail, Violation } from './violation.ts';

/** The conclusion that a client draws from a reply. */
export type Answer =
  /** The request took effect. `token` is set if the reply contains it. */
  | { readonly kind: 'done'; readonly token: number | undefined }
  | { readonly kind: 'refused' }
  /** A read, whose result was checked. */
  | { readonly kind: 'seen' }
  /** The request may or may not have taken effect. */
  | { readonly kind: 'unknown' }
  /** The request has no effect, now or later. */
  | { readonly kind: 'down' }
  /** The script must be sent with its source. */
  | { readonly kind: 'no-script' };

/** The time from when a node read the request until it replied. */
export interface Span {
  readonly readAtMicros: number;
  readonly answeredAtMicros: number;
  /** The request's arrival, or the start of the pause in which it has arrived. */
  readonly datedAtMicros?: number;
}

/**
 * Returns the time in which a refused acquisition must have met a holder. If the request may be
 * late, that time begins at its date, because a paused node can't tell when the request arrived.
 */
export function spanOfRefusal(span: Span): Span {
  const { readAtMicros, answeredAtMicros, datedAtMicros = readAtMicros } = span;
  const mayBeLate = answeredAtMicros - datedAtMicros > 1_000 * timing.pauseMs;
  return mayBeLate ? { readAtMicros: datedAtMicros, answeredAtMicros } : span;
}

const roundingMs = 3;

/** Above this time to live, the default margin depends on the command. */
const longLeaseMs = 100_000;

/**
 * Checks that replies are linearizable: a reply must match a committed state that the key had at
 * some moment between request and reply. A state lasts from the commit of its entry until the next
 * commit. Acknowledged effects must be committed before the reply.
 */
export class ReplyChecker {
  readonly #book: LeaseBook;
  readonly #hasDefaultMargin: boolean;

  constructor(book: LeaseBook, leaseGuardPercent: number | 'auto' = 0) {
    this.#hasDefaultMargin = leaseGuardPercent === 'auto';
    this.#book = book;
  }

  check(request: Request, reply: Reply, span: Span): Answer {
    if (reply.kind === 'error') return answerOfError(request, reply.text);
    const { operation } = request;
    const isRefusal = reply.kind === 'null' || (reply.kind === 'integer' && reply.value === 0);
    const { readAtMicros, answeredAtMicros } =
      isRefusal && operation.kind === 'acquire' ? spanOfRefusal(span) : span;
    const versions = this.#book.versionsBetween(operation.key, readAtMicros, answeredAtMicros);
    const explained = (invariant: Invariant, fits: (version: Version) => boolean): void => {
      check(versions.some(fits), invariant, () => {
        const seen = versions.map(describe).join('; ');
        return `${request.args.join(' ')} got ${JSON.stringify(reply)}, the key was ${seen}`;
      });
    };
    if (operation.kind === 'read') {
      explained('reads are linearizable', this.#readFits(request, reply, answeredAtMicros));
      return { kind: 'seen' };
    }
    const { owner } = operation;
    if (isRefusal) {
      if (operation.kind === 'acquire') {
        const others = ({ lease }: Version): boolean =>
          lease !== undefined && findHold(lease, owner) === undefined;
        explained('only a held lock rejects an acquisition', others);
        couldFail('a lock never has two holders by log time');
      } else {
        const isLost = ({ lease }: Version): boolean => !lease || !findHold(lease, owner);
        explained('only the owner can extend and release', isLost);
      }
      return { kind: 'refused' };
    }
    const token = tokenOf(request, reply);
    if (operation.kind === 'release') {
      const frees = ({ lease, index }: Version): boolean =>
        index > 0 && (lease === undefined || findHold(lease, owner) === undefined);
      explained('an acknowledged release is committed', frees);
    } else {
      explained('an acknowledged lease is committed', ({ lease }) => {
        const hold = lease && findHold(lease, owner);
        return hold !== undefined && (token === undefined || hold.token === token);
      });
      if (this.#hasDefaultMargin && operation.ttlMs > longLeaseMs) {
        checkMargin(request, owner, versions);
      }
    }
    return { kind: 'done', token };
  }

  /** Returns a predicate that accepts the states a read with this reply may have seen. */
  #readFits(
    { spelling }: Request,
    reply: Reply,
    answeredAtMicros: number,
  ): (version: Version) => boolean {
    if (reply.kind === 'integer') {
      const ttlMs = Number(reply.value);
      if (ttlMs === -2) return ({ lease }) => lease === undefined;
      return (version) =>
        version.lease !== undefined &&
        this.#remainingFits(version, version.lease, ttlMs, answeredAtMicros);
    }
    if (reply.kind === 'null') return ({ lease }) => lease === undefined;
    if (reply.kind === 'bulk') return ({ lease }) => lease?.value === reply.value;
    if (reply.kind !== 'map' || spelling !== 'own') return () => false;
    const fields = new Map(reply.entries.map(([name, value]) => [textOf(name), textOf(value)]));
    return (version) => {
      const { lease } = version;
      if (lease === undefined) return false;
      const first = holdersOf(lease)[0] ?? { ...lease, owner: '' };
      if (fields.get('owner') !== first.owner) return false;
      if (fields.get('token') !== `${first.token}`) return false;
      return this.#remainingFits(version, first, Number(fields.get('ttl-ms')), answeredAtMicros);
    };
  }

  /** Returns whether a reported TTL is at least the time that remains by the fastest clock. */
  #remainingFits(
    { timeMs, appendedAtMicros }: Version,
    { expiresAtMs }: Pick<Lease, 'expiresAtMs'>,
    ttlMs: number,
    answeredAtMicros: number,
  ): boolean {
    const elapsedMs = ((answeredAtMicros - appendedAtMicros) / 1000) * this.#book.rateMax;
    return ttlMs >= expiresAtMs - timeMs - elapsedMs - roundingMs;
  }
}

/** Returns whether an error says that a fault has kept the command from changing anything. */
export function hadNoEffect(text: string): boolean {
  return text.startsWith('CLUSTERDOWN ') || text.startsWith('LATE ');
}

export function answerOfError({ args }: Pick<Request, 'args'>, text: string): Answer {
  couldFail('only documented errors occur');
  if (text.startsWith('UNCERTAIN ')) return { kind: 'unknown' };
  if (hadNoEffect(text)) return { kind: 'down' };
  if (text.startsWith('NOSCRIPT ') && args[0] === 'EVALSHA') return { kind: 'no-script' };
  throw new Violation('only documented errors occur', `${args.join(' ')} got ${text}`);
}

/** Checks the default margin of a long lease that has been acknowledged. */
function checkMargin({ args }: Request, owner: string, versions: readonly Version[]): void {
  const leases = versions.flatMap(({ lease, timeMs }) => {
    const hold = lease && findHold(lease, owner);
    if (hold === undefined) return [];
    const { expiresAtMs, serverExpiresAtMs } = hold;
    return [{ leftMs: expiresAtMs - timeMs, marginMs: serverExpiresAtMs - expiresAtMs }];
  });
  const details = (): string => `${args.join(' ')} left ${JSON.stringify(leases)}`;
  // A script's PEXPIRE isn't checked, because it may keep the margin of an earlier KLOCK.
  if (args[0] === 'SET') {
    const isCapped = leases.some(({ marginMs }) => marginMs <= 100);
    check(isCapped, 'a long lease from SET has a margin of at most 100 ms', details);
  } else if (args[0] === 'KLOCK' || args[0] === 'KEXTEND') {
    const isSafe = leases.some(({ leftMs, marginMs }) => marginMs >= leftMs / 1_000);
    check(isSafe, 'a long lease from KLOCK has a margin of at least a thousandth', details);
  }
}

/** KLOCK and KEXTEND return the token. Other commands only confirm that they took effect. */
function tokenOf({ operation, spelling, args }: Request, reply: Reply): number | undefined {
  const shows = spelling === 'own' && operation.kind !== 'release';
  if (reply.kind === 'integer') {
    const value = Number(reply.value);
    if (shows) return value;
    check(value === 1, 'a reply matches its request', () => `${args.join(' ')}: ${value}`);
    return undefined;
  }
  const fits = reply.kind === 'simple' && reply.text === 'OK' && args[0] === 'SET';
  check(fits, 'a reply matches its request', () => `${args.join(' ')}: ${JSON.stringify(reply)}`);
  return undefined;
}

function textOf(reply: Reply): string {
  if (reply.kind === 'bulk') return reply.value;
  return reply.kind === 'integer' ? `${reply.value}` : '';
}

function describe({ lease, index }: Version): string {
  return `${describeLease(lease)} at ${index}`;
}

function describeLease(lease: Lease | undefined): string {
  if (lease === undefined) return 'free';
  return `held by ${lease.value} with token ${lease.token} until ${lease.expiresAtMs}`;
}
