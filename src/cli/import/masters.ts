import { exitCodes } from '../exit-codes.ts';
import {
  addressOf,
  askInfo,
  askMasters,
  askRedis,
  describeMaster,
  findRole,
  type Info,
  isClusterNode,
  RedisFailure,
  type RedisServer,
} from '../operate/redis-servers.ts';
import { hasFieldExpiry } from './source.ts';

/* Decides which servers an import reads, and whether their scan can have missed keys. */

export interface Master {
  readonly server: RedisServer;
  readonly info: Info;
  /** Its slots in Redis Cluster, as CLUSTER NODES lists them; otherwise empty. */
  readonly slots: string;
}

/**
 * Returns the given server, or all masters of its Redis Cluster.
 *
 * @throws RedisFailure unless they have the current value of every key
 */
export async function listMasters(given: RedisServer): Promise<readonly Master[]> {
  const info = await askInfo(given);
  const isCluster = isClusterNode(info) && !info.has('fencepost_version');
  return await Promise.all((isCluster ? await askMasters(given, info) : [given]).map(examine));
}

/** @throws RedisFailure if a server has changed so that its scan may be incomplete */
export async function confirmMasters(masters: readonly Master[]): Promise<void> {
  for (const before of masters) {
    const after = await examine(before.server);
    const address = addressOf(before.server);
    if (after.slots !== before.slots || after.info.get('run_id') !== before.info.get('run_id')) {
      throw refusal(`${address} has restarted, or its slots have changed`);
    }
    if (hasFieldExpiry(after.info) && !hasFieldExpiry(before.info)) {
      throw refusal(`hash fields on ${address} got an expiry, which their copies may lack`);
    }
  }
}

async function examine(server: RedisServer): Promise<Master> {
  const info = await askInfo(server);
  const problem = findProblem(info);
  if (problem !== undefined) throw refusal(`${addressOf(server)} ${problem}`);
  const nodes = isClusterNode(info) ? String(await askRedis(server, ['CLUSTER', 'NODES'])) : '';
  const slots = /myself.* (?:dis)?connected(.*)/.exec(nodes)?.[1] ?? '';
  // A key that moves from an unscanned master to a scanned one would be missed.
  if (slots.includes('[')) throw refusal(`${addressOf(server)} is migrating a slot; wait for that`);
  return { server, info, slots };
}

function findProblem(info: Info): string | undefined {
  if (info.has('fencepost_version')) {
    return 'is Fencepost, but the source must be Redis. To copy its data, use backup and restore';
  }
  const role = findRole(info);
  if (role === undefined) return "doesn't say in INFO whether it is a master";
  if (role === 'master') return undefined;
  const kind = role === 'replica' ? 'a replica, whose counters may lag' : 'a Sentinel';
  return `is ${kind}. Import from ${describeMaster(info)}`;
}

function refusal(message: string): RedisFailure {
  return new RedisFailure(message, exitCodes.failed);
}
