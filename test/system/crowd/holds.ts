/** One lease, from the moment at which its caller gets it. */
export interface Hold {
  readonly names: readonly string[];
  readonly owner: string;
  readonly token: number;
  /** A number is the limit of a semaphore. */
  readonly mode: 'exclusive' | 'shared' | number;
  /** Set if the owner's earlier lease may still exist. The server then returns its token again. */
  readonly mayContinue: boolean;
  isTrusted(): boolean;
}

/** Checks that callers don't overlap, and that tokens increase. All callers share this process. */
export class Holds {
  readonly violations: string[] = [];
  readonly #current = new Map<string, Set<Hold>>();
  /** For each name, the lease with the largest token, and the last exclusive one. */
  readonly #newest = new Map<string, Hold>();
  readonly #lastExclusive = new Map<string, Hold>();

  /** Returns the largest token that callers have got for these names so far. */
  tokenOf(names: readonly string[]): number {
    return Math.max(...names.map((name) => this.#newest.get(name)?.token ?? 0));
  }

  /** @param tokenBefore the result of `tokenOf` when the caller asked for the lock */
  begin(hold: Hold, tokenBefore: number): void {
    // A reader that joins other readers gets their token.
    const tokenMin = hold.mode === 'shared' ? tokenBefore : tokenBefore + 1;
    if (hold.token < tokenMin && !hold.mayContinue) {
      this.#report(hold, `a token below ${tokenMin}, the least that was possible when it asked`);
    }
    for (const name of hold.names) {
      this.#checkOverlap(hold, name);
      this.#checkToken(hold, name);
    }
  }

  end(hold: Hold): void {
    for (const name of hold.names) this.#current.get(name)?.delete(hold);
  }

  #checkOverlap(hold: Hold, name: string): void {
    const current = this.#current.get(name) ?? new Set();
    const others = [...current].filter((other) => other.isTrusted());
    const countMax = hold.mode === 'shared' ? Infinity : hold.mode === 'exclusive' ? 1 : hold.mode;
    const isTooMany = others.length >= countMax || others.some(({ mode }) => mode !== hold.mode);
    if (isTooMany && hold.isTrusted()) {
      this.#report(hold, `an overlap with ${others.map(({ owner }) => owner).join()}`);
    }
    this.#current.set(name, current.add(hold));
  }

  /** Callers that may hold a lock together can learn of their grants in any order. */
  #checkToken(hold: Hold, name: string): void {
    const earlier = (hold.mode === 'exclusive' ? this.#newest : this.#lastExclusive).get(name);
    const isContinued = hold.mayContinue && earlier?.owner === hold.owner;
    if (earlier !== undefined && hold.token <= earlier.token && !isContinued) {
      this.#report(hold, `a token that isn't above ${earlier.token} of ${earlier.owner}`);
    }
    if (hold.token > this.tokenOf([name])) this.#newest.set(name, hold);
    if (hold.mode === 'exclusive') this.#lastExclusive.set(name, hold);
  }

  #report({ owner, names, token }: Hold, problem: string): void {
    this.violations.push(`${owner} got ${names.join()} with token ${token}: ${problem}`);
  }
}
