import { type ChangedElements, findChangedElements } from './collections/changed-elements.ts';
import { isKeyEffect, keyOf } from './effect.ts';
import type { Intent } from './effect-recorder.ts';
import type { Keyspace } from './keyspace.ts';
import { type Lease, NEVER } from './lease.ts';
import { isInternalRecord } from './reserve.ts';

/*
 * Sums up the effects of the request that has just run, so that a policy treats
 * commands, scripts and transactions alike.
 */

/** What a whole request has made of one key. */
export interface KeyChange extends Pick<Lease, 'db' | 'key'> {
  readonly before: Lease | undefined;
  /** Whether an earlier request had changed the key, and that change isn't committed yet. */
  readonly wasUncommitted: boolean;
  readonly after: Lease | undefined;
  /** Undefined if the change concerns the key as a whole. */
  readonly elements: ChangedElements | undefined;
  readonly intent: Intent | undefined;
}

/**
 * Leaves out expiries, and the records of policies, which no client writes.
 *
 * @param firstEffect the position of the request's first effect in the turn
 */
export function changesOf(keyspace: Keyspace, firstEffect: number): readonly KeyChange[] {
  const { effects, committed, intents } = keyspace;
  const changes = new Map<string, KeyChange>();
  for (let at = firstEffect; at < effects.length; at += 1) {
    const effect = effects[at];
    if (effect === undefined || !isKeyEffect(effect) || effect.kind === 'expire') continue;
    const { db, key } = keyOf(effect);
    const id = `${db} ${key}`;
    if (changes.has(id)) continue;
    const before = keyspace.leaseBefore(at);
    const wasUncommitted = keyspace.followsUncommitted(at);
    const after = keyspace.findStored(db, key);
    const elements = findChangedElements(before, after);
    changes.set(id, { db, key, before, wasUncommitted, after, elements, intent: intents.get(key) });
  }
  return [...changes.values()].filter(({ before, after }) => {
    const lease = before ?? after;
    return lease !== undefined && !isInternalRecord(committed, lease);
  });
}

/** Returns the databases that the request has flushed. */
export function flushesOf({ effects }: Keyspace, firstEffect: number): readonly number[] {
  return effects.slice(firstEffect).flatMap((effect) => (effect.kind === 'flush' ? effect.db : []));
}

/** Returns whether the key now expires sooner. */
export function isShortened({ before, after }: KeyChange): boolean {
  // A lock with several holders expires with its last one, not at `expiresAtMs`.
  if (before === undefined || after === undefined || after.type === 'holders') return false;
  if (after.expiresAtMs === NEVER) return false;
  return before.expiresAtMs === NEVER || after.expiresAtMs < before.expiresAtMs;
}
