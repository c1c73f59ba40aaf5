import type { IncomingMessage } from 'node:http';
import { limits } from '../base/limits.ts';

/** `waiter`: a request that waits for a lock. `stream`: one that receives events. */
export type RequestKind = 'command' | 'waiter' | 'stream';

/**
 * Limits the requests in progress. Each kind has its own limit, so that requests that last long
 * can't keep a holder from extending or releasing its lock. A request counts only once it has
 * logged in, because the reply to a wrong password is delayed.
 */
export class Admission {
  readonly #counts: Record<RequestKind, number> = { command: 0, waiter: 0, stream: 0 };

  /** Counts the request as this kind from now on. Returns false if there is no room. */
  admit(request: IncomingMessage, kind: RequestKind): boolean {
    if (this.#counts[kind] >= countsMax[kind]) return false;
    this.release(request);
    admitted.set(request, kind);
    this.#counts[kind] += 1;
    return true;
  }

  /** Stops counting the request. With `kind`, only if it is of that kind. */
  release(request: IncomingMessage, kind = admitted.get(request)): void {
    if (kind === undefined || admitted.get(request) !== kind) return;
    admitted.delete(request);
    this.#counts[kind] -= 1;
  }
}

/** Returns whether the request is in progress, so that its connection must stay open. */
export function isAdmitted(request: IncomingMessage): boolean {
  return admitted.has(request);
}

const admitted = new WeakMap<IncomingMessage, RequestKind>();

const countsMax: Readonly<Record<RequestKind, number>> = {
  command: limits.httpRequestCountMax,
  waiter: limits.httpWaiterCountMax,
  stream: limits.httpEventStreamCountMax,
};
