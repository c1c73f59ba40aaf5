import { messageOf } from '../../src/base/errors.ts';
import type { HistoryEvent } from '../checker/history.ts';
import { Connection } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { commandOf, perform } from '../harness/lease-commands.ts';
import { partitionOfKey } from './checker.ts';
import type { Cluster, NodePlace } from './cluster.ts';

/**
 * After the last fault, every node must serve every key within this time. Recovery usually takes
 * two or three seconds, and the verdict reports it. The margin allows for overloaded machines.
 */
const recoveryMsMax = 60_000;
const replyMsMax = 6_000;
const pollMs = 50;

/**
 * Waits until every node replies to a read of every partition, which requires a leader and a
 * quorum.
 *
 * @throws Error if that takes too long
 */
export async function untilServed(cluster: Cluster, partitionCount: number): Promise<void> {
  const failure = await findUnserved(cluster.places, partitionCount, recoveryMsMax);
  if (failure === undefined) return;
  throw new Error(`not available ${recoveryMsMax} ms after the last fault: ${failure}`);
}

/** Like `untilServed`, but for the nodes that have to serve while a fault is still active. */
export async function untilServedBy(
  cluster: Cluster,
  nodeIds: readonly number[],
  msMax: number,
): Promise<void> {
  const places = cluster.places.filter(({ nodeId }) => nodeIds.includes(nodeId));
  const failure = await findUnserved(places, cluster.partitionCount, msMax);
  if (failure === undefined) return;
  throw new Error(`not available for ${msMax} ms, although a majority is healthy: ${failure}`);
}

async function findUnserved(
  places: readonly NodePlace[],
  partitionCount: number,
  msMax: number,
): Promise<string | undefined> {
  const startedAtMs = monotonicMs();
  const keys = keysOfPartitions('probe', partitionCount);
  for (const place of places) {
    for (;;) {
      const failure = await tryReads(place, keys);
      if (failure === '') break;
      if (monotonicMs() - startedAtMs > msMax) return `node ${place.nodeId}: ${failure}`;
      await elapse(pollMs);
    }
  }
  return undefined;
}

/** Acquires one last lock in each partition, to check its token. */
export async function grantLast(
  cluster: Cluster,
  partitionCount: number,
): Promise<readonly HistoryEvent[]> {
  const [place] = cluster.places;
  const connection = place && (await Connection.tryOpen(place, replyMsMax));
  if (connection === undefined) throw new Error('no connection for the last grants');
  try {
    const grants = keysOfPartitions('last', partitionCount).map((key) =>
      perform(connection, { kind: 'lock', key, owner: 'last', ttlMs: 600_000 }, replyMsMax),
    );
    return await Promise.all(grants);
  } finally {
    connection.close();
  }
}

/** Returns one key for each partition. */
export function keysOfPartitions(prefix: string, partitionCount: number): readonly string[] {
  const keys = new Map<number, string>();
  for (let number = 0; keys.size < partitionCount; number += 1) {
    const key = `${prefix}:${number}`;
    const partition = partitionOfKey(key, partitionCount);
    if (!keys.has(partition)) keys.set(partition, key);
  }
  return [...keys.values()];
}

/** Reads all keys through one node. Returns the error message, or an empty string on success. */
async function tryReads(place: NodePlace, keys: readonly string[]): Promise<string> {
  const connection = await Connection.tryOpen(place, 500);
  if (connection === undefined) return 'no connection';
  try {
    const replies = await Promise.all(
      keys.map((key) => connection.ask(commandOf({ kind: 'read', key }, 'own'), replyMsMax)),
    );
    const failed = replies.find((reply) => reply instanceof Error);
    return failed instanceof Error ? failed.message : '';
  } catch (failure) {
    return messageOf(failure);
  } finally {
    connection.close();
  }
}
