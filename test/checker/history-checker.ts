import { describeEvent, type HistoryEvent } from './history.ts';
import { freeKey, type KeyState, startGraceMs, statesAfter } from './lease-model.ts';
import { type Path, PathSet } from './path-set.ts';
import { TokenBook } from './token-book.ts';

interface KeyHistory {
  states: readonly KeyState[];
  /** The most recent events. They are shown with a violation. */
  recent: HistoryEvent[];
}

/** Limits the search, which could otherwise take forever. Real histories need far fewer paths. */
const pathCountMax = 50_000;
const recentCount = 24;
/**
 * An idle server stores log time about once per second. After a crash, it can lose up to this much
 * log time.
 */
const idleTimeMs = 1_500;

/**
 * Checks that the history is linearizable. For each key, there must be an order of operations that
 * explains all replies, and each operation must take effect between its request and its reply. An
 * operation without a reply may have taken effect at any time in its segment, or never. Tokens are
 * checked across all keys.
 */
export class HistoryChecker {
  readonly #keys = new Map<string, KeyHistory>();
  readonly #tokens = new TokenBook();
  readonly #violations: string[] = [];
  #lastReplyMs = 0;

  /** Describes all violations so far, with the events that led to them. */
  get violations(): readonly string[] {
    return [...this.#violations, ...this.#tokens.violations()];
  }

  /** The number of different tokens that clients have seen. */
  get tokenCount(): number {
    return this.#tokens.size;
  }

  /**
   * Adds the events from one run of the server, from its start to its exit. Log time stops while
   * the server is down, so leases from earlier runs may last longer by that time.
   */
  addSegment(events: readonly HistoryEvent[]): void {
    const startMs = events.reduce((min, { sentAtMs }) => Math.min(min, sentAtMs), Infinity);
    const downMs = Math.max(0, startMs - this.#lastReplyMs);
    for (const history of this.#keys.values()) {
      history.states = history.states.map((state) => stretched(state, downMs));
    }
    for (const [key, ofKey] of byKey(events)) this.#addToKey(key, ofKey);
    for (const event of events) {
      this.#tokens.add(event);
      if (event.outcome.kind !== 'unknown') {
        this.#lastReplyMs = Math.max(this.#lastReplyMs, event.answeredAtMs);
      }
    }
  }

  #addToKey(key: string, events: readonly HistoryEvent[]): void {
    const history = this.#keys.get(key) ?? { states: [freeKey], recent: [] };
    this.#keys.set(key, history);
    const seen: HistoryEvent[] = [];
    let paths: readonly Path[] = history.states.map((state) => ({ state, waiting: [] }));
    for (const { at, isReply } of momentsOf(events)) {
      const event = events[at];
      if (event === undefined) continue;
      if (!isReply) {
        seen.push(event);
        paths = paths.map(({ state, waiting }) => ({ state, waiting: [...waiting, at] }));
        continue;
      }
      const next = pathsWithout(at, paths, events);
      if (next.length > 0) {
        paths = next;
        continue;
      }
      const recent = [...history.recent, ...seen].slice(-recentCount).map(describeEvent);
      const states = history.states.map((state) => JSON.stringify(state).slice(0, 300));
      this.#violations.push(
        `nothing explains ${describeEvent(event)}\n  after\n    ${recent.join('\n    ')}\n` +
          `  from\n    ${states.join('\n    ')}`,
      );
      this.#keys.delete(key);
      return;
    }
    history.states = statesAtEnd(paths, events);
    history.recent = [...history.recent, ...events].slice(-recentCount);
  }
}

function byKey(events: readonly HistoryEvent[]): ReadonlyMap<string, readonly HistoryEvent[]> {
  const groups = new Map<string, HistoryEvent[]>();
  for (const event of events) {
    const group = groups.get(event.operation.key);
    if (group === undefined) groups.set(event.operation.key, [event]);
    else group.push(event);
  }
  return groups;
}

/** Returns the requests and replies in order of time. If times are equal, requests come first. */
function momentsOf(
  events: readonly HistoryEvent[],
): readonly { readonly at: number; readonly isReply: boolean }[] {
  const moments: { at: number; isReply: boolean; timeMs: number }[] = [];
  for (const [at, { sentAtMs, answeredAtMs, outcome }] of events.entries()) {
    moments.push({ at, isReply: false, timeMs: sentAtMs });
    if (outcome.kind === 'unknown') continue;
    moments.push({ at, isReply: true, timeMs: answeredAtMs });
  }
  return moments.sort((a, b) => a.timeMs - b.timeMs || Number(a.isReply) - Number(b.isReply));
}

/**
 * Returns the paths in which operation `at` has taken effect, possibly after other pending
 * operations.
 */
function pathsWithout(
  at: number,
  paths: readonly Path[],
  events: readonly HistoryEvent[],
): readonly Path[] {
  const isDone = ({ waiting }: Path): boolean => !waiting.includes(at);
  return pathsFrom(paths, events, isDone).filter(isDone);
}

/** Returns the given paths and all their continuations. Paths that are done are not continued. */
function pathsFrom(
  paths: readonly Path[],
  events: readonly HistoryEvent[],
  isDone: (path: Path) => boolean,
): readonly Path[] {
  const found = new PathSet(events);
  const open = paths.filter((path) => found.add(path));
  // Short paths come first, because they make longer ones unnecessary. The array grows in the loop.
  for (const path of open) {
    if (isDone(path)) continue;
    open.push(...pathsAfterOne(path, events).filter((next) => found.add(next)));
    if (found.size > pathCountMax) throw new RangeError('too many concurrent operations to check');
  }
  return found.paths;
}

function pathsAfterOne(path: Path, events: readonly HistoryEvent[]): readonly Path[] {
  return path.waiting.flatMap((at) => {
    const event = events[at];
    if (event === undefined) return [];
    const waiting = path.waiting.filter((other) => other !== at);
    // An operation without a reply that changes nothing can just as well keep waiting for ever.
    // `PathSet` would leave out that path too, but only after comparing it with others.
    const isNeeded = (state: KeyState): boolean =>
      state !== path.state || event.outcome.kind !== 'unknown';
    return statesAfter(path.state, event)
      .filter(isNeeded)
      .map((state) => ({ state, waiting }));
  });
}

/** Operations without a reply may have taken effect in any order, or not at all. */
function statesAtEnd(paths: readonly Path[], events: readonly HistoryEvent[]): readonly KeyState[] {
  const ends = new PathSet(events);
  for (const { state } of pathsFrom(paths, events, () => false)) ends.add({ state, waiting: [] });
  return ends.paths.map(({ state }) => state);
}

function stretched(state: KeyState, downMs: number): KeyState {
  const { lease } = state;
  if (lease === undefined) return state;
  const endsByMs = lease.endsByMs + downMs + idleTimeMs + startGraceMs;
  return { ...state, lease: { ...lease, endsByMs } };
}
