import type { HistoryEvent, OperationOutcome } from './history.ts';

/** What is known about a lease. */
export interface HeldLease {
  readonly owner: string;
  /** Undefined until a reply contains the token. */
  readonly token: number | undefined;
  /** The server must not expire the lease before this time. */
  readonly heldUntilMs: number;
  /** The latest possible expiry. */
  readonly endsByMs: number;
}

/** A possible state of a key. */
export interface KeyState {
  readonly lease: HeldLease | undefined;
  /** Every later token for this key, including the current lease's, must be larger than this. */
  readonly tokenFloor: number;
}

export const freeKey: KeyState = { lease: undefined, tokenFloor: 0 };

/**
 * Replies contain whole milliseconds, and the clocks of server and client may round differently.
 */
const roundingMs = 2;

/**
 * After a start, log time stands still for two election timeouts, so that clients can extend their
 * leases before they expire (design/time.md). Leases can last longer by this time.
 */
export const startGraceMs = 2_500;

/**
 * Returns the possible states after the event, or none if the event is impossible in `state`. A
 * lease that has reached its expiry may still exist for some time.
 */
export function statesAfter(state: KeyState, event: HistoryEvent): readonly KeyState[] {
  const ended = endedState(state, event);
  const next = ifHeld(state, event);
  return ended === undefined ? next : [...next, ...ifHeld(ended, event)];
}

/** Returns the state after the lease has expired, or undefined if it can't have expired yet. */
function endedState(state: KeyState, event: HistoryEvent): KeyState | undefined {
  if (state.lease === undefined || state.lease.heldUntilMs > event.answeredAtMs) return undefined;
  return freed(state);
}

function ifHeld(state: KeyState, event: HistoryEvent): readonly KeyState[] {
  const { operation, outcome } = event;
  switch (operation.kind) {
    case 'set':
      return state.lease === undefined
        ? granted(state, event, operation)
        : refusal(state, outcome, true);
    case 'lock':
      return lock(state, event, operation);
    case 'extend': {
      const { lease } = state;
      if (lease?.owner !== operation.owner) return refusal(state, outcome, true);
      return confirmed(state, lease, event, endOf(event, operation.ttlMs));
    }
    case 'move': {
      const { lease } = state;
      if (lease === undefined) return refusal(state, outcome, true);
      return confirmed(state, lease, event, endOf(event, operation.ttlMs));
    }
    case 'release':
      if (state.lease?.owner !== operation.owner) return refusal(state, outcome, true);
      return outcome.kind === 'no' ? [] : [freed(state)];
    case 'delete':
      if (state.lease === undefined) return refusal(state, outcome, true);
      return outcome.kind === 'no' ? [] : [freed(state)];
    case 'read':
      return read(state, event);
  }
}

interface End {
  readonly heldUntilMs: number;
  readonly endsByMs: number;
}

interface Acquisition {
  readonly owner: string;
  readonly ttlMs: number;
}

function lock(state: KeyState, event: HistoryEvent, operation: Acquisition): readonly KeyState[] {
  const { lease } = state;
  if (lease === undefined) return granted(state, event, operation);
  if (lease.owner !== operation.owner) return refusal(state, event.outcome, true);
  const end = endOf(event, operation.ttlMs);
  return confirmed(state, lease, event, {
    heldUntilMs: Math.max(lease.heldUntilMs, end.heldUntilMs),
    endsByMs: Math.max(lease.endsByMs, end.endsByMs),
  });
}

function granted(state: KeyState, event: HistoryEvent, to: Acquisition): readonly KeyState[] {
  const { outcome } = event;
  if (outcome.kind === 'no' || outcome.kind === 'held') return [];
  const token = outcome.kind === 'yes' ? outcome.token : undefined;
  if (token !== undefined && token <= state.tokenFloor) return [];
  const lease = { owner: to.owner, token, ...endOf(event, to.ttlMs) };
  return [{ lease, tokenFloor: state.tokenFloor }];
}

/** Handles operations that keep the lease and change its expiry. */
function confirmed(
  state: KeyState,
  lease: HeldLease,
  { outcome }: HistoryEvent,
  end: End,
): readonly KeyState[] {
  if (outcome.kind === 'no' || outcome.kind === 'held') return [];
  const shown = outcome.kind === 'yes' ? outcome.token : undefined;
  const token = tokenAfter(state, lease, shown);
  return token === 'impossible' ? [] : [{ ...state, lease: { ...lease, token, ...end } }];
}

function read(state: KeyState, event: HistoryEvent): readonly KeyState[] {
  const { outcome } = event;
  const { lease } = state;
  if (outcome.kind !== 'held') return refusal(state, outcome, lease === undefined);
  if (lease === undefined || lease.owner !== outcome.owner) return [];
  const token = tokenAfter(state, lease, outcome.token);
  if (token === 'impossible') return [];
  if (event.answeredAtMs + outcome.ttlMs + roundingMs < lease.heldUntilMs) return [];
  if (event.sentAtMs + outcome.ttlMs - roundingMs > lease.endsByMs) return [];
  return [{ ...state, lease: { ...lease, token } }];
}

function tokenAfter(
  { tokenFloor }: KeyState,
  { token }: HeldLease,
  shown: number | undefined,
): number | undefined | 'impossible' {
  if (shown === undefined || shown === token) return token;
  return token === undefined && shown > tokenFloor ? shown : 'impossible';
}

/**
 * Returns the unchanged state if that explains the outcome: it is unknown or, if `allowed`, a
 * refusal.
 */
function refusal(
  state: KeyState,
  outcome: OperationOutcome,
  allowed: boolean,
): readonly KeyState[] {
  return outcome.kind === 'unknown' || (outcome.kind === 'no' && allowed) ? [state] : [];
}

function freed({ lease, tokenFloor }: KeyState): KeyState {
  return { lease: undefined, tokenFloor: lease?.token ?? tokenFloor + 1 };
}

/**
 * Returns the earliest and latest possible expiry. The operation took effect at some time between
 * request and reply.
 */
function endOf({ sentAtMs, answeredAtMs }: HistoryEvent, ttlMs: number): End {
  return { heldUntilMs: sentAtMs + ttlMs, endsByMs: answeredAtMs + ttlMs + startGraceMs };
}
