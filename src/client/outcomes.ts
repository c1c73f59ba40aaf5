import { findErrorKind } from '../base/error-kind.ts';
import { FencepostError } from '../base/errors.ts';
import { ClosedError, LockLostError, LockTimeoutError, ReplyError } from './errors.ts';
import { isTemporary } from './routing/failures.ts';

/**
 * Why a call has failed:
 *
 * - `taken`: a leader has said that others hold the lock.
 * - `outage`: no leader has replied in time.
 * - `refused`: the server or the client doesn't allow the call, for example because of a wrong
 *   password, an invalid option or a recovery period.
 * - `cancelled`: the call's signal has aborted, or the client was closed.
 * - `lost`: the lock was lost during the work.
 */
export type Outcome = 'taken' | 'outage' | 'refused' | 'cancelled' | 'lost';

/**
 * Classifies the error of a call.
 *
 * @param signal that of the call, whose reason can be any value
 * @returns undefined for an error that isn't the client's, such as one of the work
 */
export function outcomeOf(failure: unknown, signal?: AbortSignal): Outcome | undefined {
  if (signal?.aborted && failure === signal.reason) return 'cancelled';
  if (failure instanceof ClosedError) return 'cancelled';
  if (failure instanceof LockTimeoutError) return 'taken';
  if (failure instanceof LockLostError) return 'lost';
  if (failure instanceof FencepostError) return failure.code === 'NO_REPLY' ? 'outage' : 'refused';
  if (!(failure instanceof ReplyError)) return undefined;
  // The cluster works, and an old holder may still have the lock.
  if (findErrorKind(failure.message) === 'recovering') return 'refused';
  return isTemporary(failure) ? 'outage' : 'refused';
}
