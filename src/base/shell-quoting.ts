/** Quotes a text for a shell, unless that is unnecessary. */
export function quoteForShell(text: string): string {
  return /^[\w:.,/@=-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
