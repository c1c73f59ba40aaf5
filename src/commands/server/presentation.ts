import type { SessionContext } from '../context.ts';
import { clusterOf } from './cluster-view.ts';

/** The kinds of Redis server, as HELLO and INFO name them. */
export type RedisMode = 'standalone' | 'cluster' | 'sentinel';

/**
 * Returns the kind of Redis server that this node is to a connection. HELLO, INFO, CLUSTER and
 * CONFIG GET all ask here, so that they agree. The mode never changes how commands with keys run.
 */
export function modeOf({ server }: Pick<SessionContext, 'server' | 'session'>): RedisMode {
  return clusterOf(server).enabled && server.clusterEnabled !== 'no' ? 'cluster' : 'standalone';
}
