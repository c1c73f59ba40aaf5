import { ChurnMap } from '../base/churn-map.ts';
import type { Lease } from './lease.ts';

/** The leases that a client holds or is acquiring. */
export class OwnLeases {
  /** A chosen owner may have leases of several locks. */
  readonly #byOwner = new ChurnMap<string, readonly Lease[]>();

  add(lease: Lease): void {
    const { owner, isOwnerChosen } = lease.options;
    const others = isOwnerChosen ? this.#byOwner.get(owner) : undefined;
    this.#byOwner.set(owner, others === undefined ? [lease] : [...others, lease]);
  }

  delete(lease: Lease): void {
    const { owner } = lease.options;
    const leases = this.#byOwner.get(owner) ?? [];
    if (leases.length > 1)
      this.#byOwner.set(
        owner,
        leases.filter((each) => each !== lease),
      );
    else if (leases[0] === lease) this.#byOwner.delete(owner);
  }

  /** Returns whether this owner has one of the locks that another lease wants. */
  has(owner: string, { nodes, options }: Lease): boolean {
    const leases = this.#byOwner.get(owner) ?? [];
    return leases.some((own) => own.nodes === nodes && !own.isOver && own.hasAnyOf(options.names));
  }
}
