/**
 * Shortens an array that every request fills again. Assigning `length` calls V8's runtime, and
 * frees the storage of an empty array, which the next `push` then allocates again.
 */
export function truncate(items: unknown[], length = 0): void {
  while (items.length > length) items.pop();
}
