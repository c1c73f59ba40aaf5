import type { ByteString } from './byte-string.ts';
import { Glob } from './glob.ts';
import { limits } from './limits.ts';
import type { Meter } from './meter.ts';

/** A position in one of the patterns. */
interface Position {
  readonly id: number;
  readonly glob: Glob;
  readonly at: number;
  /** Undefined at the end of the pattern. */
  readonly next: Position | undefined;
}

/** The positions that the bytes so far can have reached. */
interface State {
  readonly positions: readonly Position[];
  readonly isMatch: boolean;
  /** Whether further bytes can't change `isMatch`. */
  readonly isFinal: boolean;
  /** The following states that are known, by byte. */
  readonly next: Map<number, State>;
}

/** Estimated memory use of a state, of each of its positions, and of a transition. */
const stateBytes = 400;
const positionBytes = 16;
const transitionBytes = 40;

/**
 * Tests whether a name matches any of several patterns, with one lookup per byte however many they
 * are. It is a deterministic automaton whose states are built when a name first reaches them. Once
 * they fill `limits.globSetBytesMax`, a name that needs another one is compared with each pattern,
 * which is much cheaper than computing states that can't be kept.
 */
export class GlobSet {
  readonly #globs: readonly Glob[];
  /** The positions after leading stars. Every state has them, so none stores them. */
  readonly #floating: Position[] = [];
  readonly #states = new Map<string, State>();
  readonly #start: State;
  readonly #matchesEmpty: boolean;
  #bytes = 0;
  #onFull: (() => void) | undefined;

  /** @param onFull called once, for the first name that is compared with each pattern */
  constructor(patterns: readonly ByteString[], onFull?: () => void) {
    this.#onFull = onFull;
    const anchored = new Set<Position>();
    let id = 0;
    this.#globs = patterns.map((pattern) => new Glob(pattern));
    for (const glob of this.#globs) {
      let first: Position = { id: id++, glob, at: glob.itemCount, next: undefined };
      while (first.at > 0) first = { id: id++, glob, at: first.at - 1, next: first };
      if (isStar(first) && first.next?.next !== undefined) this.#floating.push(first.next);
      else reach(anchored, first);
    }
    this.#start = this.#stateOf(anchored);
    this.#matchesEmpty = patterns.includes('');
  }

  matches(name: ByteString, meter?: Meter): boolean {
    // As in Redis, a star doesn't match the empty string.
    if (name === '') return this.#matchesEmpty;
    let state = this.#start;
    for (let at = 0; at < name.length && !state.isFinal; at += 1) {
      const code = name.charCodeAt(at);
      const next = state.next.get(code) ?? this.#advance(state, code, meter);
      if (next === undefined) return this.#matchesAnyGlob(name, meter);
      state = next;
    }
    meter?.step(1 + (name.length >>> 3));
    return state.isMatch;
  }

  /** Abandons no match, so the result doesn't depend on which states are known. */
  #matchesAnyGlob(name: ByteString, meter: Meter | undefined): boolean {
    this.#onFull?.();
    this.#onFull = undefined;
    return this.#globs.some((glob) => glob.matches(name, meter, Number.POSITIVE_INFINITY));
  }

  /** Returns undefined if the automaton is full. */
  #advance(from: State, code: number, meter: Meter | undefined): State | undefined {
    if (this.#bytes >= limits.globSetBytesMax) return undefined;
    const positions = this.#floating.concat(from.positions);
    meter?.step(1 + (positions.length >>> 3));
    const reached = new Set<Position>();
    for (const position of positions) {
      const { glob, at, next } = position;
      if (isStar(position)) reach(reached, position);
      else if (next !== undefined && glob.acceptsAt(at, code)) reach(reached, next);
    }
    const state = this.#stateOf(reached);
    this.#bytes += transitionBytes;
    from.next.set(code, state);
    return state;
  }

  #stateOf(reached: ReadonlySet<Position>): State {
    const positions = [...reached].sort((one, other) => one.id - other.id);
    const name = positions.map(({ id }) => id).join();
    const known = this.#states.get(name);
    if (known !== undefined) return known;
    this.#bytes += stateBytes + positionBytes * positions.length;
    const isAtLastStar = positions.some((each) => isStar(each) && each.next?.next === undefined);
    const state: State = {
      positions,
      isMatch: positions.some(({ next }) => next === undefined),
      isFinal: isAtLastStar || positions.length + this.#floating.length === 0,
      next: new Map(),
    };
    this.#states.set(name, state);
    return state;
  }
}

/** A star may match no byte, so the position after it is reached too. */
function reach(reached: Set<Position>, position: Position): void {
  reached.add(position);
  if (isStar(position) && position.next !== undefined) reached.add(position.next);
}

function isStar({ glob, at }: Position): boolean {
  return glob.isStarAt(at);
}
