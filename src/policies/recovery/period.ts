import { limits } from '../../base/limits.ts';
import { importClientName, recoveryRefusalText } from '../../base/recovery-text.ts';
import type { Work } from '../../commands/connection/work.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import type { Lease } from '../../keyspace/lease.ts';
import { findRecoveryMs, recoveryPlaceOf, recoveryStates } from '../../keyspace/recovery-record.ts';
import { type ErrorReply, ownError, type Reply } from '../../resp/reply.ts';
import type { PolicyContext } from '../context.ts';
import { longestAcquisitionMs } from './acquisitions.ts';

/*
 * Data that was restored, repaired, copied or started over may lack leases. Each of those began
 * before the recovery, and the clients of one lock ask for the same time to live. So a new lease is
 * safe once the time to live that its request asks for has passed since the recovery.
 *
 * `restore` writes the period's record into the new data. In all other cases, the node informs its
 * partitions that leases may be lost (`recovery/fork.ts`, `cluster/old-voters.ts`), and their
 * leaders write the record before they run a command.
 */

/** The recovery period of one replica. */
export class RecoveryPeriod {
  /** Set while a period is called for. A record with a larger token has begun that period. */
  #afterToken: number | undefined;
  /** False only if no period is running. It spares each request a lookup. */
  #mayRun = false;
  #lastRefusal: { readonly reply: ErrorReply; readonly dueMs: number } | undefined;

  /** @param afterToken the token of the leap that followed the loss; undefined to withdraw it */
  callFor(afterToken: number | undefined): void {
    this.#afterToken = afterToken;
  }

  /** Returns whether a period that began after the leap to this token is committed. */
  hasBegun({ committed }: Keyspace, afterToken: number): boolean {
    const { db, key } = recoveryPlaceOf(committed);
    return (committed.find(db, key)?.token ?? 0) > afterToken;
  }

  /**
   * Called every tick, and before a new leader runs its first command.
   *
   * @param isLeading whether effects may be added. The tokens must have leapt by then.
   */
  follow(keyspace: Keyspace, isLeading: boolean): void {
    const afterToken = this.#afterToken;
    if (afterToken !== undefined && this.hasBegun(keyspace, afterToken)) this.callFor(undefined);
    if (!isLeading) return;
    const isMissing = (findRecord(keyspace)?.token ?? 0) <= (this.#afterToken ?? -1);
    if (isMissing) begin(keyspace);
    this.#mayRun = findRecord(keyspace)?.value === recoveryStates.running;
  }

  /** Returns the log time at which the leader's period began; undefined if none is running. */
  findBeginMs(keyspace: Keyspace): number | undefined {
    return this.#mayRun ? findRecoveryMs(findRecord(keyspace), keyspace.nowMs) : undefined;
  }

  /** Returns an error if the request that has just run has acquired a lease too early. */
  judge(context: PolicyContext, work: Work, firstEffect: number): ErrorReply | undefined {
    const { keyspace } = context;
    const beginMs = this.findBeginMs(keyspace);
    if (beginMs === undefined || keyspace.effectCount === firstEffect) return undefined;
    if (!('caller' in work) || work.caller.name === importClientName) return undefined;
    const elapsedMs = keyspace.nowMs - beginMs;
    const ttlMs = longestAcquisitionMs(context, work, { firstEffect, allowedMs: elapsedMs });
    if (ttlMs <= elapsedMs) return undefined;
    const dueMs = beginMs + Math.min(ttlMs, limits.recoveryPeriodMsMax);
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
