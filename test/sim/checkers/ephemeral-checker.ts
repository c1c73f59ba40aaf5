import { check } from './violation.ts';

interface Grant {
  readonly token: number;
  readonly key: string;
  readonly owner: string;
}

/**
 * Checks that no token is ever granted twice, whatever happens. Clients can learn of an ephemeral
 * grant before it is committed, and it may never be.
 */
export class EphemeralChecker {
  /** All grants that a client has learned of or that are committed, by partition and token. */
  readonly #grants = new Map<string, string>();
  /** The number of confirmed ephemeral requests. A run without any proves nothing. */
  doneCount = 0;

  granted(partition: number, { token, key, owner }: Grant): void {
    const name = `${partition}:${token}`;
    const grant = `${key} to ${owner}`;
    const known = this.#grants.get(name) ?? grant;
    check(known === grant, 'no token is granted twice', () => `${name}: ${known}, and ${grant}`);
    this.#grants.set(name, grant);
  }
}
