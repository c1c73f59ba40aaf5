/*
 * `fencepost run --hold-at-least` exits with its job, and leaves its lease to expire. It states the
 * minimum hold in the owner, which every replica stores and every view of a lock gets, so that
 * they don't report the lease as abandoned. `dashboard/minimum-hold.js` reads the owner too.
 */

export function ownerWithMinimumHold(owner: string, holdMs: number): string {
  return holdMs === 0 ? owner : `${owner}:hold-at-least-${holdMs}ms`;
}

export function findMinimumHoldMs(owner: string | null | undefined): number | undefined {
  const digits = owner?.endsWith('ms') ? /:hold-at-least-(\d{1,16})ms$/.exec(owner)?.[1] : '';
  return digits ? Number(digits) : undefined;
}

/** Returns whether a key is a hold's record (`cli/run/hold-record.ts`), which is no lock. */
export function isHoldRecord(key: string): boolean {
  return findMinimumHoldMs(key) !== undefined && key.includes(':job:');
}

/**
 * Returns whether a lease lasts no longer than the minimum hold of its owner. A longer lease is an
 * ordinary one, because `run` would have shortened or released it at the end of the job.
 *
 * @param lengthMs the time from the grant to the expiry that the client has asked for
 */
export function isMinimumHold(owner: string | null | undefined, lengthMs: number): boolean {
  const holdMs = findMinimumHoldMs(owner);
  return holdMs !== undefined && lengthMs <= holdMs + requestMsMax;
}

/** An extension that is delayed or repeated moves the expiry by as much. */
const requestMsMax = 5_000;
