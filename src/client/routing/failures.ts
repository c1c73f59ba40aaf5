import { findErrorKind } from '../../base/error-kind.ts';
import { FencepostError } from '../../base/errors.ts';
import { ClusterDownError, ReplyError, UncertainError } from '../errors.ts';

/** The failed attempts of one request: decides whether to try again, and which error to report. */
export class Failures {
  /** Set while a command that must not be repeated may have run. */
  isInFlight = false;
  readonly #configured: readonly string[];
  readonly #nodeCount: number;
  /** The configured addresses for which the settings are wrong. */
  #mistakes: readonly string[] = [];
  #clearest: unknown;

  /** @param nodeCount includes the nodes that others have announced */
  constructor(configured: readonly string[], nodeCount: number) {
    this.#configured = configured;
    this.#nodeCount = nodeCount;
  }

  /** Returns the error to report, or undefined if the request should be tried again. */
  add(failure: unknown, address: string): unknown {
    if (this.isInFlight && !isUnavailable(failure)) {
      return failure instanceof ReplyError ? failure : noReply(MAY_HAVE_RUN, failure);
    }
    this.isInFlight = false;
    if (isMistake(failure)) {
      // An announced address that doesn't work is no mistake of this client.
      if (!this.#configured.includes(address)) return undefined;
      // Of several addresses, another one may be right.
      this.#mistakes = [...new Set([...this.#mistakes, address])];
      const isHopeless = this.#mistakes.length === this.#nodeCount;
      if (isHopeless && !(this.#clearest instanceof ReplyError)) return failure;
    } else if (!isTemporary(failure)) {
      return failure;
    }
    if (rankOf(failure) >= rankOf(this.#clearest)) this.#clearest = failure;
    return undefined;
  }

  /**
   * Returns the error to report when the time is up.
   *
   * @param steps what the connections that aren't ready yet are waiting for
   */
  after(limitMs: number, steps: readonly string[]): unknown {
    const within = ` within ${Math.round(limitMs)} ms`;
    if (this.isInFlight) return noReply(within + MAY_HAVE_RUN);
    if (rankOf(this.#clearest) > 0) return this.#clearest;
    const waiting = steps.length === 0 ? '' : `, waiting for ${[...new Set(steps)].join(' and ')}`;
    return noReply(within + waiting, this.#clearest);
  }
}

/** Returns whether another attempt, perhaps through another node, can succeed. */
export function isTemporary(failure: unknown): boolean {
  if (!(failure instanceof ReplyError)) return !isMistake(failure);
  if (failure instanceof UncertainError || failure.code === 'TRYAGAIN') return true;
  return isLate(failure) || isUnavailable(failure);
}

/** Returns whether a node has dropped a delayed command, because its key was written meanwhile. */
export function isLate(failure: unknown): boolean {
  return failure instanceof ReplyError && failure.code === 'LATE';
}

/** Returns whether the client's settings are wrong, at least for one node. */
export function isMistake(failure: unknown): boolean {
  return failure instanceof FencepostError && failure.code === 'BAD_OPTION';
}

const MAY_HAVE_RUN = '; the command may have run';

/** Returns whether the node can't run commands now, and certainly hasn't run this one. */
function isUnavailable(failure: unknown): boolean {
  if (failure instanceof ClusterDownError) return true;
  if (!(failure instanceof ReplyError)) return false;
  return failure.code === 'LOADING' || findErrorKind(failure.message) === 'too-many-clients';
}

/** A node's reply explains more than a mistake, and that more than an unreachable node. */
function rankOf(failure: unknown): number {
  return failure instanceof ReplyError ? 2 : Number(isMistake(failure));
}

function noReply(details: string, cause?: unknown): FencepostError {
  return new FencepostError('NO_REPLY', `no reply from the lock server${details}`, cause);
}
