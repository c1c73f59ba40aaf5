/* The flags of the setting `notify-keyspace-events`. */

/** The event classes that `A` stands for. Fencepost has no events of the last three. */
const classesOfA = 'g$lshzxetd';

/** The other flags. Fencepost has no `m` events, which report reads of missing keys. */
const otherFlags = 'nKEm';

/**
 * Returns the flags of `notify-keyspace-events` in the order of Redis, or undefined if one is
 * unknown. Unlike Redis 7.0, keeps an `n` after `A`.
 */
export function findCanonicalFlags(text: string): string | undefined {
  const flags = new Set(text.replaceAll('A', classesOfA));
  const inOrder = [...classesOfA, ...otherFlags].filter((flag) => flags.has(flag));
  if (inOrder.length < flags.size) return undefined;
  return inOrder.join('').replace(classesOfA, 'A');
}

/**
 * Returns the flags with `A` replaced by its classes, for `publishKeyEvents`. Returns '' if they
 * select no channel, so that callers can skip the work.
 */
export function expandFlags(flags: string): string {
  return /[KE]/.test(flags) ? flags.replace('A', classesOfA) : '';
}
