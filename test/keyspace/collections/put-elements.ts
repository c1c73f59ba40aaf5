import { Draft } from '../../../src/keyspace/collections/collection.ts';
import { collectionOf } from '../../../src/keyspace/collections/packed.ts';
import type { Keyspace } from '../../../src/keyspace/keyspace.ts';
import type { CollectionType, Lease } from '../../../src/keyspace/lease.ts';

/** Makes `names` the only elements of a collection, which keeps its expiry. Returns its lease. */
export function putElements(
  keyspace: Keyspace,
  [db, key]: readonly [number, string],
  type: CollectionType,
  ...names: readonly string[]
): Lease {
  const source = keyspace.find(db, key);
  const draft = source === undefined ? new Draft(type) : collectionOf(source).draft();
  draft.deleteRange(0, draft.size);
  for (const name of names) {
    if (type === 'list') draft.insert(draft.size, name);
    else if (type === 'zset') draft.setScore(name, 1);
    else draft.set(name, type === 'hash' ? '1' : '');
  }
  keyspace.putCollection(db, key, draft, source);
  const lease = keyspace.find(db, key);
  if (lease === undefined) throw new Error(`${key} was not stored`);
  return lease;
}
