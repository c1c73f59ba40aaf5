import { resolve } from '../../../src/keyspace/collections/edit.ts';
import { pack } from '../../../src/keyspace/collections/packed.ts';
import type { AppliedEffect, Effect } from '../../../src/keyspace/effect.ts';
import { type Lease, leaseOf } from '../../../src/keyspace/lease.ts';

/**
 * Follows the committed log of a partition, and turns its edits into effects with packed values, so
 * that the checkers can compare all values as strings.
 */
export class EditResolver {
  /** The last lease of each key. An edit never refers to one that has ended. */
  readonly #leases = new Map<string, Lease>();

  resolve(logged: Effect): AppliedEffect {
    const source = logged.kind === 'edit' && logged.source !== undefined;
    const previous = source ? this.#leases.get(`${logged.db} ${logged.source}`) : undefined;
    const effect = logged.kind === 'edit' ? resolve(logged, previous) : logged;
    if (effect.kind !== 'put' && effect.kind !== 'set-expiry') return effect;
    const { lease } = effect;
    this.#leases.set(`${lease.db} ${lease.key}`, lease);
    if (lease.elements === undefined) return effect;
    const value = packedValueOf(lease);
    return { ...effect, lease: leaseOf({ ...lease, value, elements: undefined }) };
  }
}

export function packedValueOf({ value, elements }: Lease): string {
  return elements === undefined ? value : value + pack(elements);
}
