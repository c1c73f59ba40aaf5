import { FencepostError } from '../base/errors.ts';
import { clockMsMax, clockTokenAt, epochMs, tokensPerMs } from './clock-tokens.ts';

/*
 * Where tokens start after a fork (`fork.ts`). Nothing records an earlier use of the same copy, so
 * the start follows the wall clock (`clock-tokens.ts`).
 */

/** More tokens than a partition ever grants (design/locks.md). */
export const tokenLeap = 2 ** 40;

interface SavedTokens {
  readonly lastToken: number;
  /** A token that the result must reach: the operator's, or that of an earlier leap; or 0. */
  readonly tokensAbove: number;
  /** Unix times. */
  readonly savedAtMs: number;
  readonly nowMs: number;
  /** False if the server runs with `--tokens-above 0`. */
  readonly tokensFollowClock?: boolean | undefined;
}

/**
 * Returns the token above which new ones start. It grows with `nowMs`. Unless their own tokens are
 * ahead of the clock, all backups give the same result, so they can be restored in any order.
 */
export function tokenAfterFork(saved: SavedTokens): number {
  const { lastToken, tokensAbove, nowMs } = saved;
  if (nowMs > clockMsMax) return Math.max(lastToken + tokenLeap, tokensAbove);
  // Data that was saved while a clock showed 1970 isn't decades old.
  const isDated = saved.savedAtMs >= epochMs || nowMs < epochMs;
  const savedAtMs = isDated ? Math.min(saved.savedAtMs, nowMs) : nowMs;
  const atCopy = Math.max(clockTokenAt(savedAtMs), tokensAbove);
  const sinceCopy = (nowMs - savedAtMs) * tokensPerMs;
  const startingAt = (token: number): number => Math.ceil(Math.max(atCopy, token) + sinceCopy);
  const isClockSteady = saved.savedAtMs >= epochMs && saved.savedAtMs <= nowMs;
  // A whole leap would turn the clock's protection off for 51 days. If tokens are ahead, as they
  // seem to a follower whose clock is slow, the time since the copy covers the later grants.
  if (saved.tokensFollowClock === true && isClockSteady) {
    const byNow = Math.ceil(clockTokenAt(nowMs));
    return Math.max(lastToken, tokensAbove) <= byNow ? byNow : startingAt(lastToken);
  }
  // A leap covers later grants, whatever the clocks say. But tokens that an earlier leap has put on
  // the clock must not overtake it, or an older copy would repeat them.
  const isOnClock = lastToken >= tokenLeap && lastToken <= clockTokenAt(savedAtMs + clockSkewMsMax);
  if (!isOnClock) return startingAt(lastToken + tokenLeap);
  const byClock = startingAt(0);
  // This clock may be behind the one that the last tokens came from.
  return lastToken <= byClock ? byClock : lastToken + clockSkewMsMax * tokensPerMs;
}

/**
 * Like `tokenAfterFork`, for a command that can ask its operator to correct the clock.
 *
 * @throws FencepostError `BAD_OPTION` if the clock is implausible
 */
export function firstRestoredToken(saved: SavedTokens): number {
  const { tokensAbove, savedAtMs, nowMs } = saved;
  const isPlausible = nowMs >= savedAtMs - clockSkewMsMax && nowMs <= clockMsMax;
  if (isPlausible || tokensAbove > 0) return tokenAfterFork(saved);
  const [now, then] = [nowMs, savedAtMs].map((ms) => new Date(ms).toISOString());
  throw new FencepostError(
    'BAD_OPTION',
    `this machine's clock shows ${now}, but the data was saved at ${then}. New tokens depend on ` +
      'the clock, so correct it, or pass --tokens-above with the largest token that was used',
  );
}

const clockSkewMsMax = 60_000;
