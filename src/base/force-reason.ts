/**
 * Whether KFORCE refuses a word as its reason. In `KFORCE key TOKEN $token` with an unset variable,
 * the keyword would become the reason, and any holder would lose the lock.
 */
export function isForceKeyword(word: string): boolean {
  return /^(owner|token)$/i.test(word);
}

/** Returns a user's text in a form that KFORCE accepts as its reason. */
export function asForceReason(text: string): string {
  return isForceKeyword(text) ? `'${text}'` : text;
}
