import { FencepostError } from '../base/errors.ts';

/*
 * Where tokens start after a fork (`fork.ts`). Nothing records an earlier use of the same copy, so
 * the start follows the wall clock, at a rate that no partition sustains. Tokens then have at most
 * 14 digits until 2038, which Lua prints exactly, and stay below 2^53 for a thousand years.
 */

/** More tokens than a partition ever grants (design/locks.md). */
export const tokenLeap = 2 ** 40;

const tokensPerMs = 250;

const epochMs = Date.UTC(2026, 0, 1);

/** Leaves room for later tokens and leaps below 2^53. */
const firstTokenMax = 2 ** 52 + 2 ** 51;

interface SavedTokens {
  readonly lastToken: number;
  /** The highest token that the operator knows of; 0 if none. */
  readonly tokensAbove: number;
  /** Unix times. */
  readonly savedAtMs: number;
  readonly nowMs: number;
}

/**
 * Returns the token above which new ones start. It grows with `nowMs`. Unless their own tokens are
 * ahead of the clock, all backups give the same result, so they can be restored in any order.
 */
export function tokenAfterFork(saved: SavedTokens): number {
  const first = tokenByClock(saved);
  return first <= firstTokenMax ? first : Math.max(saved.lastToken + tokenLeap, saved.tokensAbove);
}

/**
 * Like `tokenAfterFork`, for a command that can ask its operator to correct the clock.
 *
 * @throws FencepostError `BAD_OPTION` if the clock is implausible
 */
export function firstRestoredToken(saved: SavedTokens): number {
  const { tokensAbove, savedAtMs, nowMs } = saved;
  const first = tokenByClock(saved);
  const isBeforeBackup = nowMs < savedAtMs - clockSkewMsMax && tokensAbove === 0;
  if (first <= firstTokenMax && !isBeforeBackup) return first;
  const [now, then] = [nowMs, savedAtMs].map((ms) => new Date(ms).toISOString());
  throw new FencepostError(
    'BAD_OPTION',
    `this machine's clock shows ${now}, but the data was saved at ${then}. New tokens depend on ` +
      `the clock, so correct it${isBeforeBackup ? ', or pass --tokens-above' : ''}`,
  );
}

function tokenByClock({ lastToken, tokensAbove, savedAtMs, nowMs }: SavedTokens): number {
  const clockToken = (Math.min(savedAtMs, nowMs) - epochMs) * tokensPerMs;
  // A leap covers later grants, whatever the clocks say. But tokens that follow the clock must not
  // overtake it, or an older copy would repeat them.
  const followsClock = lastToken >= tokenLeap && lastToken <= clockToken;
  const atCopy = Math.max(followsClock ? 0 : lastToken + tokenLeap, tokensAbove, clockToken);
  return Math.ceil(atCopy + Math.max(0, nowMs - savedAtMs) * tokensPerMs);
}

const clockSkewMsMax = 60_000;
