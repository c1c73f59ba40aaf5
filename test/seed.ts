/**
 * Returns and prints the seed for a randomized test. Setting `FENCEPOST_SEED` to it repeats a run.
 * Real processes may still behave differently in each run.
 *
 * @param fixed the seed, unless `FENCEPOST_NEW_SEEDS=1` asks for a random one
 */
export function seedOf(fixed = 1): number {
  const { FENCEPOST_SEED: given, FENCEPOST_NEW_SEEDS: wantsNew } = process.env;
  const seed = Number(given ?? (wantsNew === '1' ? Math.floor(Math.random() * 2 ** 31) : fixed));
  console.log(`FENCEPOST_SEED=${seed}`);
  return seed;
}

/** Returns the positive integer in an environment variable, or `fallback` if it isn't set. */
export function numberFromEnvironment(name: string, fallback: number): number {
  const value = Number(process.env[name] ?? fallback);
  if (!Number.isInteger(value) || value < 1) throw new RangeError(`${name} is not valid`);
  return value;
}
