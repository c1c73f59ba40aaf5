import type { ByteString } from '../base/byte-string.ts';
import { type ErrorReply, error } from '../resp/reply.ts';

/*
 * Versions: Redisson 4.8 as a cluster client, and its locks. No fixed version is known.
 * Shown by: compat/java/java.foreign.test.ts
 * Tested in: test/commands/server/cluster.test.ts, test/policies/late/lateness.commit.test.ts,
 *   test/policies/recovery/period.test.ts
 */

/**
 * A cluster's reply to PUBSUB SHARDNUMSUB. Redisson uses shard channels only if a cluster supports
 * that command, and loses some of those subscriptions when a node fails and several others take
 * over its slots.
 */
export const NO_SHARD_COUNTS: ErrorReply = error(
  "ERR PUBSUB SHARDNUMSUB isn't supported in a cluster; try PUBSUB SHARDCHANNELS",
);

/**
 * Returns whether the key stores the expiry of a reader's hold. The read lock has one
 * such key for each hold, in addition to its hash.
 */
export function timesRead(key: ByteString): boolean {
  return /:rwlock_timeout:\d+$/.test(key);
}

/**
 * Returns whether the key stores the reply to an unlock, so that a retry gets the same one. The
 * script sets it only if it is free, which looks like the acquisition of a lock.
 */
export function storesReply(key: ByteString): boolean {
  return key.includes('redisson_unlock_latch');
}
