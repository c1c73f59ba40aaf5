/** The largest token that a script prints exactly. */
export const shortTokenMax = 10 ** 15 - 1;

/**
 * Returns the token that a Unix time stands for: 250,000 per second since 2026, and 0 for a clock
 * that is absurd. The checkers don't import the product's formula, because mutants change it.
 */
export function documentedFloorAt(wallMs: number): number {
  const isAbsurd = wallMs < Date.UTC(2026, 0, 1) || wallMs >= Date.UTC(2050, 0, 1);
  return isAbsurd ? 0 : (wallMs - Date.UTC(2026, 0, 1)) * 250;
}
