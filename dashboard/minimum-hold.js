/**
 * Returns whether a holder keeps its lease on purpose, even after it has exited: for a minimum
 * hold, or for a handover (`src/client/owners.ts`). `src/base/minimum-hold.ts` has the same rule.
 *
 * @param {import('../src/client/lock-info.ts').HolderInfo} holder
 */
export function isKept({ owner, heldMs, ttlMs }) {
  if (/:[\da-f-]{36}:in-transit$/.test(owner ?? '')) return true;
  const digits = /:hold-at-least-(\d{1,16})ms$/.exec(owner ?? '')?.[1];
  if (digits === undefined || heldMs === null || ttlMs < 0) return false;
  return heldMs + ttlMs <= Number(digits) + 5_000;
}
