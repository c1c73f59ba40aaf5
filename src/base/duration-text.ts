/** The units of durations, the largest one first. */
export const unitMs = { d: 86_400_000, h: 3_600_000, m: 60_000, s: 1_000, ms: 1 } as const;

/** Formats a duration in the largest unit of which it has at least two, such as `90s` or `3h`. */
export function formatDuration(durationMs: number): string {
  const [name, ms] = Object.entries(unitMs).find(([, ms]) => durationMs >= 2 * ms) ?? ['ms', 1];
  return `${Math.round(durationMs / ms)}${name}`;
}
