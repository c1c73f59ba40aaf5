/** A violated invariant in a simulated cluster. */
export class Violation extends Error {
  override readonly name = 'Violation';
  /** The name of the invariant, which is the same in every run. */
  readonly invariant: string;

  constructor(invariant: string, details: string) {
    super(`${invariant}: ${details}`);
    this.invariant = invariant;
  }
}

/** The invariants that the current run could have violated. */
export const testedInvariants = new Set<string>();

/** Records that the run has reached a state in which a faulty server would violate `invariant`. */
export function couldFail(invariant: string): void {
  testedInvariants.add(invariant);
}

/**
 * Counts the invariant as tested, so an excuse belongs before the call, and not in `condition`.
 *
 * @param details builds the message; called only if the check fails
 */
export function check(
  condition: boolean,
  invariant: string,
  details: () => string,
): asserts condition {
  couldFail(invariant);
  if (!condition) throw new Violation(invariant, details());
}
