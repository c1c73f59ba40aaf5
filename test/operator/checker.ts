import { documentedFloorAt, shortTokenMax } from '../harness/token-floor.ts';

/** A lock that a client got. No lock is ever released, so its holder keeps it for `ttlMs`. */
export interface Grant {
  readonly key: string;
  readonly ttlMs: number;
  readonly token: number;
  readonly node: string;
  readonly sentMs: number;
  readonly doneMs: number;
}

/** A documented case in which the nodes forget the grants from `fromMs` to `untilMs`. */
export interface Loss {
  readonly kind: 'recovered' | 'given up' | 'unnoticeable' | 'early vote' | 'two copies';
  readonly fromMs: number;
  readonly untilMs: number;
}

/** A time in which the wall clock of some machine is wrong. */
export interface WrongClock {
  readonly offsetMs: number;
  /** Whether it shows a time that the server must ignore. */
  readonly isAbsurd: boolean;
  readonly fromMs: number;
  untilMs: number;
}

/** What the operator has done. */
export interface Actions {
  /** Whether the servers have clock-based tokens. */
  readonly hasClockTokens: boolean;
  /** The Unix time from which all other times count. */
  readonly startWallMs: number;
  readonly losses: readonly Loss[];
  readonly wrongClocks: readonly WrongClock[];
  /** The starts and commands that may have made tokens leap. */
  readonly leapTimesMs: readonly number[];
}

export interface Violation {
  readonly kind: Conflict | 'token ahead of the clock' | 'crash' | 'restart loop';
  readonly text: string;
}

type Conflict = 'two holders' | 'token';

type Excuse = Loss['kind'] | 'wrong clock' | 'leap with a wrong clock';

export interface Verdict {
  /** The first violation of each kind. */
  readonly violations: readonly Violation[];
  /** The conflicts that have occurred, each with the case that explains it. */
  readonly excuses: ReadonlySet<`${Conflict} (${Excuse})`>;
}

/** Tokens may be this far ahead of the clock, which covers the token ceiling and rounding. */
const leadMsMax = 1_000;
/** Tokens reach this only by a leap. */
const leapedTokenMin = 2 ** 40;

/**
 * Compares every two grants, and each token with the clock.
 *
 * @param grants in the order of their replies
 */
export function checkGrants(grants: readonly Grant[], actions: Actions): Verdict {
  const violations = new Map<Violation['kind'], Violation>();
  const excuses = new Set<`${Conflict} (${Excuse})`>();
  for (const [at, first] of grants.entries()) {
    const losses = actions.losses.filter((loss) => contains(loss, first));
    for (const second of grants.slice(at + 1)) {
      for (const kind of conflictsOf(first, second)) {
        const excuse = findExcuse(kind, { first, second }, { ...actions, losses });
        if (excuse !== undefined) excuses.add(`${kind} (${excuse})`);
        else if (!violations.has(kind)) {
          violations.set(kind, { kind, text: `${textOf(first)}, then ${textOf(second)}` });
        }
      }
    }
  }
  const ahead = grants.find((grant) => actions.hasClockTokens && isAheadOfClocks(grant, actions));
  const kind = 'token ahead of the clock';
  if (ahead !== undefined) violations.set(kind, { kind, text: textOf(ahead) });
  return { violations: [...violations.values()], excuses };
}

interface Pair {
  readonly first: Grant;
  readonly second: Grant;
}

/**
 * A loss explains a conflict only if it contains the first grant, and precedes the second one. It
 * excuses a second holder unless the server has to wait for the first, and a token only if nothing
 * promises a larger one.
 *
 * @param actions with the losses that contain the first grant
 */
function findExcuse(conflict: Conflict, pair: Pair, actions: Actions): Excuse | undefined {
  const { second } = pair;
  if (actions.losses.some((it) => it.kind === 'two copies' && contains(it, second))) {
    return 'two copies';
  }
  const kinds = actions.losses.filter((it) => second.doneMs >= it.untilMs).map((it) => it.kind);
  const unawaited = kinds.filter((it) => it !== 'recovered');
  if (conflict === 'two holders' || kinds.length === 0) return unawaited[0];
  const unnoticed = actions.hasClockTokens ? undefined : unawaited.find((it) => it !== 'given up');
  if (unnoticed !== undefined) return unnoticed;
  if (mayClockHaveGoneBack(pair, actions)) return 'wrong clock';
  const mayBeAhead = actions.hasClockTokens && followsWrongLeap(pair.first, actions);
  return mayBeAhead ? 'leap with a wrong clock' : undefined;
}

function mayClockHaveGoneBack({ first, second }: Pair, actions: Actions): boolean {
  return actions.wrongClocks.some((clock) => {
    // The first leap adds 2^40 whatever the clock shows. Later ones depend on earlier readings.
    if (!actions.hasClockTokens) {
      return first.token >= leapedTokenMin && clock.fromMs <= second.doneMs;
    }
    // A clock that was ahead leaves its tokens behind. Any other matters only at the second grant.
    const isAhead = clock.offsetMs > 0 && !clock.isAbsurd;
    return isAhead ? clock.fromMs <= first.doneMs : contains(clock, second);
  });
}

/** A leap adds 2^40 if the last tokens don't fit the clock, now or when they were saved. */
function followsWrongLeap({ doneMs }: Grant, { wrongClocks, leapTimesMs }: Actions): boolean {
  return wrongClocks.some(({ fromMs }) => leapTimesMs.some((ms) => fromMs <= ms && ms <= doneMs));
}

/** Such a token has lost its protection: it would repeat if all data were lost now. */
function isAheadOfClocks(grant: Grant, actions: Actions): boolean {
  const { token, doneMs } = grant;
  if (followsWrongLeap(grant, actions)) return token > shortTokenMax;
  const clocks = actions.wrongClocks.filter((it) => !it.isAbsurd && it.fromMs <= doneMs);
  const offsetMs = Math.max(0, ...clocks.map((it) => it.offsetMs));
  return token > documentedFloorAt(actions.startWallMs + doneMs + offsetMs + leadMsMax);
}

/** Returns whether the grant may have been made in this time. */
function contains({ fromMs, untilMs }: Loss | WrongClock, grant: Grant): boolean {
  return grant.doneMs >= fromMs && grant.sentMs <= untilMs;
}

function conflictsOf(first: Grant, second: Grant): readonly Conflict[] {
  const isSmaller = second.token < first.token && second.sentMs > first.doneMs;
  const overlaps = first.key === second.key && second.doneMs < first.sentMs + first.ttlMs;
  return [
    ...(overlaps ? (['two holders'] as const) : []),
    ...(isSmaller || second.token === first.token ? (['token'] as const) : []),
  ];
}

function textOf({ key, token, node, doneMs }: Grant): string {
  return `${node} granted ${key} with token ${token} at ${Math.round(doneMs)} ms`;
}
