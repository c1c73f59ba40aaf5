/** The units of durations, the largest one first. */
export const unitMs = { d: 86_400_000, h: 3_600_000, m: 60_000, s: 1_000, ms: 1 } as const;

/** Formats a duration in the largest unit of which it has at least two, such as `90s` or `3h`. */
export function formatDuration(durationMs: number): string {
  const [name, ms] = Object.entries(unitMs).find(([, ms]) => durationMs >= 2 * ms) ?? ['ms', 1];
  return `${Math.round(durationMs / ms)}${name}`;
}

export type DurationFormat = (durationMs: number) => string;

/** Formats a duration with up to two units, such as `1 min 52 s`, like `dashboard/format.js`. */
export function spellDuration(durationMs: number): string {
  if (durationMs > 0 && durationMs < 999.5) return `${Math.round(durationMs)} ms`;
  if (durationMs < 9_950) return `${Number((durationMs / 1_000).toFixed(1))} s`;
  const seconds = Math.round(durationMs / 1_000);
  const counts = [seconds / 86_400, (seconds / 3_600) % 24, (seconds / 60) % 60, seconds % 60];
  const first = counts.findIndex((count) => count >= 1);
  return ['d', 'h', 'min', 's']
    .map((unit, at) => [Math.floor(counts[at] ?? 0), unit])
    .slice(first, first + 2)
    .flatMap((part) => (part[0] === 0 ? [] : part))
    .join(' ');
}
