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
