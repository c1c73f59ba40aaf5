import { FencepostError } from '../base/errors.ts';
import { tokenLeap } from './open-data.ts';

/*
 * Where tokens start after a restore. Nothing records an earlier restore of the same backup, so the
 * start follows the wall clock, at a rate that no partition sustains. Tokens then have at most 14
 * digits until 2038, which Lua prints exactly, and stay below 2^53 for a thousand years.
 */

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
 *
 * @throws FencepostError `BAD_OPTION` if the clock is implausible
 */
export function firstRestoredToken(saved: SavedTokens): number {
  const { lastToken, tokensAbove, savedAtMs, nowMs } = saved;
  const clockToken = (Math.min(savedAtMs, nowMs) - epochMs) * tokensPerMs;
  // The leap covers the old cluster's later grants, whatever the clocks say.
  const atBackup = Math.max(lastToken + tokenLeap, tokensAbove, clockToken);
  const first = Math.ceil(atBackup + Math.max(0, nowMs - savedAtMs) * tokensPerMs);
  const isBeforeBackup = nowMs < savedAtMs - clockSkewMsMax && tokensAbove === 0;
  if (first <= firstTokenMax && !isBeforeBackup) return first;
  const [now, then] = [nowMs, savedAtMs].map((ms) => new Date(ms).toISOString());
  throw new FencepostError(
    'BAD_OPTION',
    `this machine's clock shows ${now}, but the data was saved at ${then}. New tokens depend on ` +
      `the clock, so correct it${isBeforeBackup ? ', or pass --tokens-above' : ''}`,
  );
}

const clockSkewMsMax = 60_000;
