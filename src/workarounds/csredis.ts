import type { ByteString } from '../base/byte-string.ts';

/*
 * Versions: CSRedisCore. No version without this habit is known; 3.8.807 was tried.
 * Shown by: no test with the real library; its option `testcluster=false` turns the habit off
 * Tested in: test/commands/server/presentation.test.ts
 *
 * The library asks every server for the map of its cluster, and opens a second pool to each master
 * in the reply. That pool has no valid login if the user has a name, and it bypasses Sentinels and
 * load balancers. So nodes recognize the handshake, and show it a standalone server.
 *
 * The library doesn't send its name, and clients that need the map begin in almost the same way:
 * FreeRedis sends CLIENT ID, PING, PING and CLUSTER NODES. So the order and the letter case count.
 */

/** The last request of a connection that may still be the library's, or one of two final states. */
export type Handshake = 'started' | Step | 'CSRedisCore' | 'other';

/** The requests before `cluster nodes`, in their order. Only the last one is always sent. */
const steps = ['AUTH', 'SELECT', 'CLIENT SETNAME', 'PING'] as const;

type Step = (typeof steps)[number];

/** Returns the state of a connection after this request. */
export function nextStep(last: Handshake, args: readonly ByteString[]): Handshake {
  if (last === 'CSRedisCore' || last === 'other') return last;
  const [name, argument] = args;
  if (last === 'PING') return name === 'cluster' && argument === 'nodes' ? 'CSRedisCore' : 'other';
  if (name === 'PING' && argument !== undefined) return 'other';
  const request = name === 'CLIENT' ? `${name} ${argument}` : name;
  const remaining = last === 'started' ? steps : steps.slice(steps.indexOf(last) + 1);
  return remaining.find((step) => step === request) ?? 'other';
}

/** Returns the kind of server that the library must see. Undefined for other libraries. */
export function findMode(handshake: Handshake | undefined): 'standalone' | undefined {
  return handshake === 'CSRedisCore' ? 'standalone' : undefined;
}
