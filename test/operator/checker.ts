/** A lock that a client got. No lock is ever released or expires, so its holder keeps it. */
export interface Grant {
  readonly key: string;
  readonly token: number;
  readonly node: string;
  readonly sentMs: number;
  readonly doneMs: number;
}

/** A documented case in which the nodes forget the grants from `fromMs` to `untilMs`. */
export interface Loss {
  readonly kind: 'given up' | 'unnoticeable' | 'early vote';
  readonly fromMs: number;
  readonly untilMs: number;
}

export interface Violation {
  readonly kind: 'two holders' | 'token' | 'crash' | 'restart loop';
  readonly text: string;
}

export interface Verdict {
  /** The first violation of each kind. */
  readonly violations: readonly Violation[];
  /** The kinds of losses that explain a second holder or a token. */
  readonly excuses: ReadonlySet<Loss['kind']>;
}

/**
 * Compares every two grants. A loss excuses a pair only if it contains the earlier grant, and
 * precedes the later one. History that was given up excuses a second holder, but never a token.
 *
 * @param grants in the order of their replies
 */
export function checkGrants(grants: readonly Grant[], losses: readonly Loss[]): Verdict {
  const violations = new Map<Violation['kind'], Violation>();
  const excuses = new Set<Loss['kind']>();
  for (const [at, first] of grants.entries()) {
    const own = losses.filter((it) => first.doneMs >= it.fromMs && first.sentMs <= it.untilMs);
    for (const second of grants.slice(at + 1)) {
      for (const kind of conflictsOf(first, second)) {
        const excuse = own.find(
          (it) => second.doneMs >= it.untilMs && (kind !== 'token' || it.kind !== 'given up'),
        );
        if (excuse !== undefined) excuses.add(excuse.kind);
        else if (!violations.has(kind)) {
          violations.set(kind, { kind, text: `${textOf(first)}, then ${textOf(second)}` });
        }
      }
    }
  }
  return { violations: [...violations.values()], excuses };
}

function conflictsOf(first: Grant, second: Grant): readonly Violation['kind'][] {
  const isSmaller = second.token < first.token && second.sentMs > first.doneMs;
  return [
    ...(first.key === second.key ? (['two holders'] as const) : []),
    ...(isSmaller || second.token === first.token ? (['token'] as const) : []),
  ];
}

function textOf({ key, token, node, doneMs }: Grant): string {
  return `${node} granted ${key} with token ${token} at ${Math.round(doneMs)} ms`;
}
