import { type Effect, isNote } from '../keyspace/effect.ts';

/** In ascending order. The position is part of the peer protocol. */
export const interests = ['nothing', 'messages', 'changes'] as const;

/**
 * The entries that the clients of a node wait for. Subscribers wait for `messages`. With key events
 * or tracked keys, they wait for all `changes`.
 */
export type Interest = (typeof interests)[number];

/** A node that hasn't reported its interest yet may have subscribers. */
export const UNKNOWN_INTEREST: Interest = 'messages';

export function awaits(interest: Interest, effects: readonly Effect[]): boolean {
  return interest === 'changes' || (interest === 'messages' && effects.some(isMessage));
}

function isMessage(effect: Effect): boolean {
  return (effect.kind === 'publish' || effect.kind === 'spublish') && !isNote(effect);
}
