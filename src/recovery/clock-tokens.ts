/*
 * Tokens that follow the wall clock, at a rate that no partition sustains. A token from the clock
 * is above all tokens that came from it earlier, whatever has happened to the data since. Every
 * grant uses that. With `--tokens-above 0`, only the leap after a fork does (`restored-tokens.ts`).
 */

export const tokensPerMs = 250;

export const epochMs = Date.UTC(2026, 0, 1);

/**
 * A later clock counts as wrong. Scripts print 15 digits exactly, so a release may raise this time
 * up to 2150. But one grant with a clock just before it puts tokens ahead until then.
 */
export const clockMsMax = Date.UTC(2050, 0, 1);

/** Returns the token of a Unix time. It is negative before 2026. */
export function clockTokenAt(wallMs: number): number {
  return (wallMs - epochMs) * tokensPerMs;
}

/** Returns the token that new ones exceed; 0 if the clock is absurd. */
export function tokenFloorAt(wallMs: number): number {
  return isPlausible(wallMs) ? Math.floor(clockTokenAt(wallMs)) : 0;
}

/**
 * Returns why the clock wouldn't prevent repeated tokens if the data were lost now, or
 * undefined if it would.
 */
export function findTokenWarning(lastToken: number, wallMs: number): string | undefined {
  const result = 'so the clock gives no protection against a loss of data';
  const advice = 'see docs/operate/token-safety.md#if-the-protection-is-off';
  if (!isPlausible(wallMs)) {
    return `this node's clock shows ${timeOf(wallMs)}, which can't be right, ${result}; ${advice}`;
  }
  if (lastToken <= clockTokenAt(wallMs + leadMsMax)) return undefined;
  const until = timeOf(epochMs + lastToken / tokensPerMs);
  return `tokens are ahead of this node's clock until it shows ${until}, ${result}; ${advice}`;
}

/** Another node's clock, a token ceiling or a burst of grants may put tokens this far ahead. */
const leadMsMax = 5_000;

function isPlausible(wallMs: number): boolean {
  return wallMs >= epochMs && wallMs <= clockMsMax;
}

function timeOf(wallMs: number): string {
  return `${new Date(wallMs).toISOString().slice(0, 19).replace('T', ' ')} UTC`;
}
