import type { IncomingMessage } from 'node:http';
import { limits } from '../base/limits.ts';

/** `waiter`: a request that waits for a lock. `stream`: one that receives events. */
export type RequestKind = 'command' | 'waiter' | 'stream';

/**
 * Asks that the port can always have this many connections, at most one more than before. Returns
 * false if the process has too few descriptors.
 */
export type KeepConnections = (count: number) => boolean;

/** The connections that the port keeps even if no request is in progress. */
export const minimumKeptCount = limits.httpSpareConnectionCount + limits.httpRequestCountMin;

/**
 * Limits the requests in progress. Each kind has its own limit, so that requests that last long
 * can't keep a holder from extending or releasing its lock. A request counts only once it has
 * logged in, because the reply to a wrong password is delayed.
 */
export class Admission {
  #counts: Record<RequestKind, number> = { command: 0, waiter: 0, stream: 0 };
  readonly #keepConnections: KeepConnections;

  constructor(keepConnections: KeepConnections) {
    this.#keepConnections = keepConnections;
  }

  /** Counts the request as this kind from now on. Returns false if there is no room. */
  admit(request: IncomingMessage, kind: RequestKind): boolean {
    if (this.#counts[kind] >= countsMax[kind]) return false;
    const counts = { ...this.#counts };
    counts[kind] += 1;
    const former = admitted.get(request);
    if (former !== undefined) counts[former] -= 1;
    if (!this.#keepConnections(neededCount(counts))) return false;
    admitted.set(request, kind);
    this.#counts = counts;
    return true;
  }

  /** Stops counting the request. With `kind`, only if it is of that kind. */
  release(request: IncomingMessage, kind = admitted.get(request)): void {
    if (kind === undefined || admitted.get(request) !== kind) return;
    admitted.delete(request);
    this.#counts[kind] -= 1;
    this.#keepConnections(neededCount(this.#counts));
  }
}

/** Returns whether the request is in progress, so that its connection must stay open. */
export function isAdmitted(request: IncomingMessage): boolean {
  return admitted.has(request);
}

/** Returns how many connections these requests need, so that holders and probes still get one. */
function neededCount({ command, waiter, stream }: Readonly<Record<RequestKind, number>>): number {
  return minimumKeptCount + Math.max(0, command - limits.httpRequestCountMin) + waiter + stream;
}

const admitted = new WeakMap<IncomingMessage, RequestKind>();

const countsMax: Readonly<Record<RequestKind, number>> = {
  command: limits.httpRequestCountMax,
  waiter: limits.httpWaiterCountMax,
  stream: limits.httpEventStreamCountMax,
};
