import type { HistoryEvent } from './history.ts';
import type { KeyState } from './lease-model.ts';

/** The result of one possible order of the operations so far. */
export interface Path {
  readonly state: KeyState;
  /** Indexes of the operations that were sent but haven't taken effect yet. */
  readonly waiting: readonly number[];
}

/**
 * The paths that the search has to follow. A path is left out if another path can explain every
 * future that it can. Leaving out a path can never make the checker accept a history.
 *
 * For example, twenty clients ask for a short lease and get no reply. Any subset of them may have
 * held the lock in turn, which makes a million paths. Only the last holder matters, because the
 * path in which the other requests are still waiting can explain the same replies.
 */
export class PathSet {
  readonly #events: readonly HistoryEvent[];
  /** The paths of a group have the same lease, and wait for the same operations with a reply. */
  readonly #groups = new Map<string, readonly Path[]>();
  #size = 0;

  constructor(events: readonly HistoryEvent[]) {
    this.#events = events;
  }

  get size(): number {
    return this.#size;
  }

  get paths(): readonly Path[] {
    return [...this.#groups.values()].flat();
  }

  /** Returns false if the path was left out. */
  add(path: Path): boolean {
    const name = this.#groupOf(path);
    const group = this.#groups.get(name) ?? [];
    if (group.some((other) => covers(other, path))) return false;
    const kept = [...group.filter((other) => !covers(path, other)), path];
    this.#groups.set(name, kept);
    this.#size += kept.length - group.length;
    return true;
  }

  #groupOf({ state: { lease }, waiting }: Path): string {
    const held =
      lease === undefined
        ? ''
        : `${lease.owner},${lease.token},${lease.heldUntilMs},${lease.endsByMs}`;
    const answered = waiting.filter((at) => this.#events[at]?.outcome.kind !== 'unknown');
    return `${held};${answered.join()}`;
  }
}

/**
 * Compares two paths of one group. A lower floor allows more tokens, and an operation without a
 * reply may wait for ever.
 */
function covers(path: Path, other: Path): boolean {
  if (path.state.tokenFloor > other.state.tokenFloor) return false;
  return other.waiting.every((at) => path.waiting.includes(at));
}
