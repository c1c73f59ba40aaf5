/** The key statistics reported by INFO (redis.io/commands/info). */
export class KeyCounts {
  /** Reads of keys that exist. */
  hitCount = 0;
  /** Reads of keys that don't exist. */
  missCount = 0;
  /** Keys that expired. */
  expiredCount = 0;
}
