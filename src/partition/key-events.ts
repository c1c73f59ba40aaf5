import type { ByteString } from '../base/byte-string.ts';
import { assertNever } from '../base/errors.ts';
import { type AppliedKeyEffect, keyOf } from '../keyspace/effect.ts';
import { type Lease, NEVER, type ValueType } from '../keyspace/lease.ts';

/*
 * Keyspace notifications (redis.io/docs/latest/develop/pubsub/keyspace-notifications).
 *
 * They are derived from committed effects, so every replica sends the same events, whichever node
 * ran the command. An effect contains what changed, not the command that changed it. Events
 * therefore have fewer names than in Redis: INCR, for example, causes `set`.
 */

/** The event classes that `A` stands for. Fencepost has no events of the last three. */
const classesOfA = 'g$lshzxetd';

/** The other flags. Fencepost has no `m` events, which report reads of missing keys. */
const otherFlags = 'nKEm';

/**
 * Returns the flags of `notify-keyspace-events` in the order of Redis, or undefined if one is
 * unknown. Unlike Redis 7.0, keeps an `n` after `A`.
 */
export function findCanonicalFlags(text: string): string | undefined {
  const flags = new Set(text.replaceAll('A', classesOfA));
  const inOrder = [...classesOfA, ...otherFlags].filter((flag) => flags.has(flag));
  if (inOrder.length < flags.size) return undefined;
  return inOrder.join('').replace(classesOfA, 'A');
}

/**
 * Returns the flags with `A` replaced by its classes, for `publishKeyEvents`. Returns '' if they
 * select no channel, so that callers can skip the work.
 */
export function expandFlags(flags: string): string {
  return /[KE]/.test(flags) ? flags.replace('A', classesOfA) : '';
}

/** The class and the name of the event for a new value. */
const valueEvents: Readonly<Record<ValueType, readonly [flag: string, event: string]>> = {
  string: ['$', 'set'],
  hash: ['h', 'hset'],
  list: ['l', 'rpush'],
  set: ['s', 'sadd'],
  zset: ['z', 'zadd'],
  holders: ['$', 'set'],
};

/** A committed change of a key. `LockHistory` follows the same changes. */
export interface KeyChange {
  readonly effect: AppliedKeyEffect;
  /** The key's lease before the effect. */
  readonly previous: Lease | undefined;
}

/**
 * Publishes the events of a committed effect.
 *
 * @param flags as returned by `expandFlags`
 */
export function publishKeyEvents(
  { effect, previous }: KeyChange,
  flags: string,
  publish: (channel: ByteString, message: ByteString) => void,
): void {
  const { db, key } = keyOf(effect);
  const notify = (flag: string, event: string): void => {
    if (!flags.includes(flag)) return;
    if (flags.includes('K')) publish(`__keyspace@${db}__:${key}`, event);
    if (flags.includes('E')) publish(`__keyevent@${db}__:${event}`, key);
  };
  switch (effect.kind) {
    case 'put': {
      const { type, expiresAtMs } = effect.lease;
      if (previous === undefined) notify('n', 'new');
      notify(...valueEvents[type]);
      const isKept = expiresAtMs === previous?.expiresAtMs;
      if (expiresAtMs !== NEVER && !isKept) notify('g', 'expire');
      return;
    }
    case 'set-expiry':
      if (effect.lease.expiresAtMs !== NEVER) notify('g', 'expire');
      else if (previous?.expiresAtMs !== NEVER) notify('g', 'persist');
      return;
    case 'delete':
      return notify('g', 'del');
    case 'expire':
      return notify('x', 'expired');
    default:
      return assertNever(effect);
  }
}
