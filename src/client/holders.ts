import { type LockInfo, lockInfoOf } from './lock-info.ts';
import type { Nodes } from './routing/nodes.ts';
import type { TimeLimit } from './routing/request.ts';

/** The caller's time is already over, so the error doesn't wait long for the holder's name. */
const lookupMsMax = 1_000;

const lookupsByNodes = new WeakMap<Nodes, Map<string, Promise<LockInfo | null>>>();

/** Returns the holders of a lock; null if it is free. */
export async function findLock(
  nodes: Nodes,
  name: string,
  limit: TimeLimit = { limitMs: nodes.replyMsMax },
): Promise<LockInfo | null> {
  const { reply } = await nodes.request(['KGET', name], { key: name, names: [name], ...limit });
  return lockInfoOf(reply, name);
}

/**
 * Returns a lock that has kept a caller from acquiring these names: null if all are free by now,
 * and undefined if the server doesn't say. Callers that time out together share one reply, which
 * may list a thousand holders.
 */
export async function findBlocker(
  nodes: Nodes,
  names: readonly string[],
): Promise<LockInfo | null | undefined> {
  const lookups = lookupsByNodes.get(nodes) ?? new Map<string, Promise<LockInfo | null>>();
  lookupsByNodes.set(nodes, lookups);
  const lookUp = (name: string): Promise<LockInfo | null | undefined> => {
    const limitMs = Math.min(lookupMsMax, nodes.replyMsMax);
    const lookup =
      lookups.get(name) ?? findLock(nodes, name, { limitMs }).finally(() => lookups.delete(name));
    lookups.set(name, lookup);
    return lookup.catch(() => undefined);
  };
  const locks = await Promise.all(names.map(lookUp));
  return locks.find(Boolean) ?? (locks.includes(undefined) ? undefined : null);
}
