import { type Client, plainReply } from '../harness/small-client.ts';
import type { SmallCluster } from '../harness/small-cluster.ts';

/** Sends a pipeline, lets the cluster come to rest, and returns the result of `take`. */
export function talk(client: Client, ...lines: readonly string[]): string {
  for (const line of lines) client.say(line);
  client.node.cluster.settle();
  return take(client);
}

/** Returns the bytes that have arrived since the last call, with spaces instead of line ends. */
export function take(client: Client): string {
  const { received } = client;
  client.received = '';
  return received.replaceAll('\r\n', ' ').trim();
}

/** Returns the command that waits for a minute without blocking its connection. */
export function waitFor(key: string, owner: string, id: number): string {
  return `KLOCK ${key} ${owner} 60000 WAIT 60000 ASYNC ${id}`;
}

/** Returns the first holder and the number of waiters according to KGET, or `free`. */
export function stateOf(cluster: SmallCluster, key: string): string {
  const answer = cluster.node(3).open().say(`KGET ${key}`);
  cluster.settle();
  const lock = plainReply(answer);
  if (lock === null) return 'free';
  const { owner, waiters } = Object(lock);
  return `${owner} +${waiters}`;
}
