import { Prng } from '../harness/prng.ts';
import { mutate } from './mutate.ts';
import type { Target } from './targets.ts';

export interface FuzzResult {
  readonly inputCount: number;
  readonly acceptedCount: number;
  /** One input, as JSON, for each different failure. */
  readonly failures: ReadonlyMap<string, string>;
}

/** Runs the target on changed samples until `isDone` returns true. */
export async function fuzz(
  { samples, run }: Target,
  seed: number,
  isDone: (inputCount: number) => boolean,
): Promise<FuzzResult> {
  const prng = new Prng(seed);
  const failures = new Map<string, string>();
  let [inputCount, acceptedCount] = [0, 0];
  for (; !isDone(inputCount); inputCount += 1) {
    const input = mutate(samples, prng);
    try {
      if (await run(input)) acceptedCount += 1;
    } catch (failure) {
      const lines = (failure instanceof Error ? `${failure.stack}` : `${failure}`).split('\n');
      const place = lines.find((line) => line.includes('/src/') && !line.includes('errors.')) ?? '';
      failures.set(`${lines[0]?.replace(/\d+/g, 'N')} ${place.trim()}`, JSON.stringify(input));
    }
  }
  return { inputCount, acceptedCount, failures };
}
