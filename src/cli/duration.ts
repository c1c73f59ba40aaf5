import { InvalidArgumentError } from 'commander';
import { unitMs } from '../base/duration-text.ts';

export { formatDuration } from '../base/duration-text.ts';

/** The time to live of a lock if no option sets it. */
export const ttlMsDefault = 30_000;

/**
 * Converts a duration such as `0`, `500ms`, `1.5s` or `1h30m` to whole milliseconds.
 *
 * @throws InvalidArgumentError if the text has another format. The unit is required, because `30`
 *   could mean seconds or milliseconds
 */
export function parseDuration(text: string): number {
  const durationMs = findDuration(text);
  if (durationMs !== undefined) return durationMs;
  throw new InvalidArgumentError('Write a duration as 500ms, 30s or 5m.');
}

/** Like `parseDuration`, for options whose plain numbers are milliseconds. */
export function findMilliseconds(text: string): number | undefined {
  return findDuration(/^\d+$/.test(text) ? `${text}ms` : text);
}

/** Like `parseDuration`, but a plain number such as `0.5` is in seconds, as in flock. */
export function parseSeconds(text: string): number {
  const durationMs = findDuration(/^[\d.]+$/.test(text) ? `${text}s` : text);
  if (durationMs !== undefined) return durationMs;
  throw new InvalidArgumentError('Write seconds as 10 or 0.5, or a duration as 500ms or 5m.');
}

/** Like `parseTtl`, but a plain number is in milliseconds, as in Kahuna. */
export function parseExpires(text: string): number {
  return parseTtl(/^\d+$/.test(text) ? `${text}ms` : text);
}

/** Like `parseDuration`, but rejects 0. */
export function parseTtl(text: string): number {
  const ttlMs = parseDuration(text);
  if (ttlMs > 0) return ttlMs;
  throw new InvalidArgumentError('A lock needs a longer time to live.');
}

/** Like `parseDuration`, but rejects 0, which could mean no time or no limit. */
export function parsePeriod(text: string): number {
  const periodMs = parseDuration(text);
  if (periodMs > 0) return periodMs;
  throw new InvalidArgumentError('It must be longer than 0.');
}

/** Each unit may appear once, the largest one first, so that `1m5h` counts as a typing error. */
const durationPattern = new RegExp(
  `^${Object.keys(unitMs)
    .map((unit) => `(?:(\\d+(?:\\.\\d+)?|\\.\\d+)${unit})?`)
    .join('')}$`,
);

function findDuration(text: string): number | undefined {
  if (text === '0') return 0;
  const counts = durationPattern.exec(text)?.slice(1);
  if (counts === undefined || text === '') return undefined;
  const exactMs = Object.values(unitMs).reduce<number>(
    (sum, ms, at) => sum + Number(counts[at] ?? 0) * ms,
    0,
  );
  // 0 has a meaning of its own.
  const durationMs = Math.max(Math.round(exactMs), Math.sign(exactMs));
  return Number.isSafeInteger(durationMs) ? durationMs : undefined;
}
