import type { Keyspace } from '../../keyspace/keyspace.ts';
import type { Lease } from '../../keyspace/lease.ts';
import { clientOf } from './client.ts';
import type { DoctorState } from './examination.ts';
import { findingOf } from './finding.ts';
import { starvationRemedy, starvationStory } from './wording.ts';

/** The attempts for a lock with a queue that have failed since a poller last had the lock. */
export interface Starvation {
  /** Monotonic time. */
  readonly firstMs: number;
  lastMs: number;
  attemptCount: number;
  /** How often a waiter has got the lock since the first attempt. */
  servedCount: number;
  isReported: boolean;
}

/** A poller for which the queue pauses gets the lock well within this time. */
const starvedMsMin = 30_000;

/** Fewer attempts, or fewer turns of the queue, may be bad luck. */
const countMin = 4;

/** Called when a waiter has got a lock that pollers want too. Reports them if they starve. */
export function examineStarvation(
  doctor: DoctorState,
  keyspace: Keyspace,
  lease: Lease,
  starvation: Starvation,
): void {
  const { firstMs, lastMs, attemptCount, servedCount, isReported } = starvation;
  const refusals = doctor.refusals.carryOver(keyspace, lease);
  const lateMs = lastMs - firstMs;
  if (isReported || lateMs < starvedMsMin || Math.min(attemptCount, servedCount) < countMin) return;
  const refused = refusals?.clients.toSorted((one, other) => other.count - one.count)[0];
  if (refused === undefined) return;
  starvation.isReported = true;
  const { db, key } = lease;
  const client = clientOf(refused);
  // During an upgrade, the node that formats the reply may not know the remedy of this kind.
  const fields = { db, key, client, atMs: doctor.wallMs, lateMs, remedy: starvationRemedy };
  const story = starvationStory(client, starvation);
  const finding = findingOf({ kind: 'starving-poller', ...fields }, story);
  doctor.publish(keyspace, { db, key, client, isBlocked: false, finding });
}
