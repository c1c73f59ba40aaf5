import { limits } from '../../base/limits.ts';
import { importClientName, recoveryRefusalText } from '../../base/recovery-text.ts';
import type { Work } from '../../commands/connection/work.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import type { Lease } from '../../keyspace/lease.ts';
import { findRecoveryMs, recoveryPlaceOf, recoveryStates } from '../../keyspace/recovery-record.ts';
import type { Entry } from '../../raft/types.ts';
import { type ErrorReply, ownError, type Reply } from '../../resp/reply.ts';
import type { PolicyContext } from '../context.ts';
import { senderOf } from '../doctor/client.ts';
import { longestAcquisitionMs } from './acquisitions.ts';
import { mayTakeLock, passesFirstMinute } from './first-minute.ts';
import { RefusedLocks } from './refused-locks.ts';
import { clientChangesOf, runOf } from './request-run.ts';

/*
 * Data that was restored, repaired, copied or started over may lack leases. Each of those began
 * before the recovery, and the clients of one lock ask for the same time to live. So a new lease is
 * safe once the time to live that its request asks for has passed since the recovery. Many locks
 * show no time to live, or don't look like locks, so the first minute refuses almost every write.
 *
 * `restore` writes the period's record into the new data. In all other cases, a leader that needed
 * a copy's vote marks its no-op (`cluster/copies.ts`). That leader, or the next one, then writes
 * the record in its first entry with effects, before it runs a command.
 */

/** The recovery period of one replica. */
export class RecoveryPeriod {
  /** Set while a period is called for. A record with a larger token has begun that period. */
  #afterToken: number | undefined;
  /** False only if no period is running. It spares each request a lookup. */
  #mayRun = false;
  #lastRefusal: { readonly reply: ErrorReply; readonly dueMs: number } | undefined;
  #refusals: RefusedLocks | undefined;

  /** Whether an applied no-op calls for a period that has yet to be committed. */
  get isCalledFor(): boolean {
    return this.#afterToken !== undefined;
  }

  /** Calls for a period, which the leader begins in `follow`. */
  callFor({ committed }: Keyspace): void {
    this.#afterToken = committed.lastToken;
  }

  /** Called once the applied state has the effects of a later entry, and thus the record. */
  endCall(): void {
    this.#afterToken = undefined;
  }

  entryApplies({ kind, payload }: Entry, keyspace: Keyspace): void {
    if (kind === 'effects') this.endCall();
    else if (kind === 'noop' && payload.length > 0) this.callFor(keyspace);
  }

  /** Called on a leader every tick, and before its first command, but after its tokens' leap. */
  follow(keyspace: Keyspace): void {
    const isMissing = (findRecord(keyspace)?.token ?? 0) <= (this.#afterToken ?? -1);
    if (isMissing) begin(keyspace);
    this.#mayRun = findRecord(keyspace)?.value === recoveryStates.running;
    if (!this.#mayRun) this.#refusals = undefined;
  }

  /** Returns the log time at which the leader's period began; undefined if none is running. */
  findBeginMs(keyspace: Keyspace): number | undefined {
    return this.#mayRun ? findRecoveryMs(findRecord(keyspace), keyspace.nowMs) : undefined;
  }

  /** Returns the locks that the leader's period has refused; undefined if none is running. */
  findRefusals(keyspace: Keyspace): RefusedLocks | undefined {
    const beginMs = this.findBeginMs(keyspace);
    if (beginMs === undefined) return undefined;
    if (this.#refusals?.beginMs !== beginMs) this.#refusals = new RefusedLocks(beginMs);
    return this.#refusals;
  }

  /** Returns an error if the request that has just run may have acquired a lease too early. */
  judge(context: PolicyContext, work: Work, firstEffect: number): ErrorReply | undefined {
    const { keyspace } = context;
    const beginMs = this.findBeginMs(keyspace);
    if (beginMs === undefined || keyspace.effectCount === firstEffect) return undefined;
    if (!('caller' in work) || work.caller.name === importClientName) return undefined;
    const elapsedMs = keyspace.nowMs - beginMs;
    const run = runOf(context, work, firstEffect);
    const ttlMs = longestAcquisitionMs(keyspace, run, elapsedMs);
    const isTooSoon = elapsedMs < limits.recoveryMinuteMs && !passesFirstMinute(context, run);
    const safeMs = Math.max(ttlMs, isTooSoon ? limits.recoveryMinuteMs : 0);
    if (safeMs <= elapsedMs) return undefined;
    const dueMs = beginMs + Math.min(safeMs, limits.recoveryPeriodMsMax);
    // A repeated KLOCK is refused although it only moves the expiry.
    const changes = run.lockedMs > 0 ? clientChangesOf(keyspace, firstEffect) : run.changes;
    const locks = changes.filter(mayTakeLock);
    this.findRefusals(keyspace)?.add(context, locks, senderOf(work.caller), dueMs);
    this.#lastRefusal = { reply: recoveryRefusal(dueMs - keyspace.nowMs), dueMs };
    return this.#lastRefusal.reply;
  }

  /** If `judge` has just given this reply, returns the log time from which it won't. */
  findDueMs(reply: Reply): number | undefined {
    return reply === this.#lastRefusal?.reply ? this.#lastRefusal.dueMs : undefined;
  }
}

export function recoveryRefusal(leftMs: number): ErrorReply {
  return ownError('unavailable', recoveryRefusalText(leftMs));
}

function findRecord(keyspace: Keyspace): Lease | undefined {
  const { db, key } = recoveryPlaceOf(keyspace.committed);
  return keyspace.findStored(db, key);
}

function begin(keyspace: Keyspace): void {
  const { db, key } = recoveryPlaceOf(keyspace.committed);
  // The record of an earlier period would keep its token.
  keyspace.deleteInternal(db, key);
  const endMs = keyspace.nowMs + limits.recoveryPeriodMsMax;
  keyspace.putInternal(db, key, recoveryStates.running, endMs);
}
