import type { Invariant } from './invariants.ts';

/** A violated invariant in a simulated cluster. */
export class Violation extends Error {
  override readonly name = 'Violation';
  /** The name of the invariant, which is the same in every run. */
  readonly invariant: Invariant;

  constructor(invariant: Invariant, details: string) {
    super(`${invariant}: ${details}`);
    this.invariant = invariant;
  }
}

/** The invariants that the current run could have violated. */
export const testedInvariants = new Set<Invariant>();

/** Records that the run has reached a state in which a faulty server would violate `invariant`. */
export function couldFail(invariant: Invariant): void {
  testedInvariants.add(invariant);
}

/**
 * Counts the invariant as tested, so an excuse belongs before the call, and not in `condition`.
 *
 * @param details builds the message; called only if the check fails
 */
export function check(
  condition: boolean,
  invariant: Invariant,
  details: () => string,
): asserts condition {
  couldFail(invariant);
  if (!condition) throw new Violation(invariant, details());
}
