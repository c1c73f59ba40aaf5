import type { HistoryEvent } from '../checker/history.ts';

/** The known grants of one lock to one owner. */
interface Grants {
  readonly tokens: Set<number>;
  /** Number of grants by SET, which returns no token, and by KLOCK, which returns one. */
  silent: number;
  telling: number;
}

/**
 * Checks that tokens have no gaps with `--tokens-above 0`: each grant increments the partition's
 * token by one, and nothing else changes it (design/locks.md). Clients don't see every token, but
 * they know the number of grants, except for requests with an unknown outcome. The last token must
 * therefore lie between two bounds.
 */
export class TokenGapChecker {
  #least = 0;
  #most = 0;

  /** Adds the complete history of some keys. Each key must be added only once. */
  addRound(events: readonly HistoryEvent[]): void {
    const byName = new Map<string, Grants>();
    const grantsOf = (key: string, owner: string): Grants => {
      const name = `${key}\n${owner}`;
      const grants = byName.get(name) ?? { tokens: new Set(), silent: 0, telling: 0 };
      byName.set(name, grants);
      return grants;
    };
    for (const { operation, outcome } of events) {
      if (outcome.kind === 'held') {
        grantsOf(operation.key, outcome.owner).tokens.add(outcome.token);
        continue;
      }
      const acquires = operation.kind === 'set' || operation.kind === 'lock';
      if (acquires && outcome.kind === 'unknown') this.#most += 1;
      if (outcome.kind !== 'yes' || !('owner' in operation)) continue;
      const grants = grantsOf(operation.key, operation.owner);
      if (outcome.token !== undefined) grants.tokens.add(outcome.token);
      if (operation.kind === 'set') grants.silent += 1;
      if (operation.kind === 'lock') grants.telling += 1;
    }
    for (const { tokens, silent, telling } of byName.values()) {
      this.#least += Math.max(tokens.size, silent);
      // If KLOCK granted the key to the same owner again, clients may never see the token from the
      // SET.
      this.#most += Math.max(tokens.size, Math.min(silent + telling, tokens.size + silent));
    }
  }

  /**
   * @param lastToken the token from the last grant in the history
   * @returns a violation, or undefined
   */
  check(lastToken: number): string | undefined {
    const grants = `${this.#least} to ${this.#most} grants`;
    if (lastToken < this.#least) {
      return `token ${lastToken} after ${grants}: tokens were reused`;
    }
    if (lastToken > this.#most) return `token ${lastToken} after ${grants}: tokens were skipped`;
    return undefined;
  }
}
