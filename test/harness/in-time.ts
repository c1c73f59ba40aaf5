/** The result of an attempt whose set-up took too long, so that it can't show anything. */
export interface TooSlow {
  readonly tooSlow: string;
}

const attemptCountMax = 5;

/**
 * Repeats an attempt while the machine is too slow for it. An attempt asserts on its replies, and
 * a failed assertion is never repeated.
 *
 * @param attempt gets its number, from 1, so that it can use its own keys
 * @throws Error if every attempt was too slow, because the test has then checked nothing
 */
export async function untilInTime(
  attempt: (number: number) => Promise<TooSlow | undefined>,
): Promise<void> {
  const reasons: string[] = [];
  while (reasons.length < attemptCountMax) {
    const result = await attempt(reasons.length + 1);
    if (result === undefined) return;
    process.stderr.write(`an attempt was too slow: ${result.tooSlow}\n`);
    reasons.push(result.tooSlow);
  }
  throw new Error(`all ${attemptCountMax} attempts were too slow: ${reasons.join('; ')}`);
}
