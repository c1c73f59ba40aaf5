/**
 * Returns the search terms of a word. VitePress sends this function to the browser as text, so it
 * can't use outer names.
 *
 * @param field the part of a page that has the word; undefined for a word of a query
 */
export function termsOf(word: string, field?: string): string[] {
  // Otherwise, the small words of a question would decide the order of the results.
  if (/^(a|an|are|can|do|does|how|i|in|is|it|my|of|the|to|what|with)$/i.test(word)) return [];
  const stemOf = (text: string): string =>
    text.toLowerCase().replace(/(?<=.{4})(ings?|i?e[ds]|[ey]|(?<!s)s)$/, '');
  if (field !== 'title') return [stemOf(word)];
  // In a heading, the parts of a name let "no leader" find the alert FencepostNoLeader.
  const parts = word.split(/(?<=[a-z])(?=[A-Z])/);
  return [...new Set([word, ...parts].map(stemOf))];
}
