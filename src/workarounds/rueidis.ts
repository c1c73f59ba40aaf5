/*
 * Versions: rueidislock. No version without this habit is known; the tests use 1.0.80.
 * Shown by: compat/go/go.foreign.test.ts
 * Tested in: test/commands/keys/strings.test.ts
 */

/**
 * Returns whether a Unix time, converted to log time, is the expiry that the lease already has. The
 * same Unix time can be converted to two log times that differ by 1 ms; the later one is kept.
 *
 * A repeated time must change nothing: rueidislock sets the expiry of its lock again after each
 * invalidation (CLIENT TRACKING), so a change would cause the next invalidation, and so on.
 */
export function repeatsExpiry(
  { expiresAtMs }: { readonly expiresAtMs: number },
  newMs: number,
): boolean {
  return newMs === expiresAtMs || newMs === expiresAtMs - 1;
}
