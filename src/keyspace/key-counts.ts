/** The key statistics reported by INFO (redis.io/commands/info). */
export class KeyCounts {
  /** Reads of keys that exist. */
  hitCount = 0;
  /** Reads of keys that don't exist. */
  missCount = 0;
  /** Keys that expired. */
  expiredCount = 0;

  /** Counts a read, and returns its result. */
  countRead<Found>(found: Found | undefined): Found | undefined {
    if (found === undefined) this.missCount += 1;
    else this.hitCount += 1;
    return found;
  }
}
