/**
 * Returns whether a lease lasts no longer than `fencepost run --hold-at-least` has asked for.
 * `src/base/minimum-hold.ts` has the same rule. The history has only the time of an expiry, which
 * the default `lease-guard` delays by 0.1 %.
 *
 * @param {string | null} owner
 * @param {number} lengthMs the time from the grant to the expiry
 */
export function isMinimumHold(owner, lengthMs) {
  const digits = /:hold-at-least-(\d{1,16})ms$/.exec(owner ?? '')?.[1];
  return digits !== undefined && lengthMs <= Number(digits) * 1.001 + 5_000;
}

/**
 * Returns whether a holder keeps its lease on purpose, even after it has exited: for a minimum
 * hold, or for a handover (`src/client/owners.ts`).
 *
 * @param {import('../src/client/lock-info.ts').HolderInfo} holder
 */
export function isKept({ owner, heldMs, ttlMs }) {
  if (/:[\da-f-]{36}:in-transit$/.test(owner ?? '')) return true;
  return heldMs !== null && ttlMs >= 0 && isMinimumHold(owner, heldMs + ttlMs);
}
