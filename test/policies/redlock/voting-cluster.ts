import { limits } from '../../../src/base/limits.ts';
import { FreezingCluster } from '../../harness/freezing-cluster.ts';
import { plainReply } from '../../harness/small-client.ts';

export const owner = 'a:random%owner-1';
export const rival = 'a-random-owner-2';

export const ifOwner = (then: string, otherwise = '0'): string =>
  `if redis.call('get', KEYS[1]) == ARGV[1] then ${then} end return ${otherwise}`;
const releaseScript = ifOwner("return redis.call('del', KEYS[1])");
const extendScript = ifOwner("return redis.call('pexpire', KEYS[1], ARGV[2])");

/** A cluster on which all keys but `plain` have unique owners. Node 2 leads. */
export function start(nodeCount = 3) {
  const cluster = new FreezingCluster({ nodeCount }).lead(2);
  cluster.uniqueOwners = (key) => key !== 'plain';
  const ask = (id: number, ...args: string[]): unknown => {
    const outcome = cluster
      .node(id)
      .open()
      .run(...args);
    cluster.settle();
    return plainReply(outcome);
  };
  const through = (ids: readonly number[], ...args: string[]) => ids.map((id) => ask(id, ...args));
  return {
    cluster,
    ask,
    through,
    acquire: (ids: readonly number[], { value = owner, ttlMs = 10_000 } = {}) =>
      through(ids, 'SET', 'k', value, 'NX', 'PX', `${ttlMs}`),
    extend: (ids: readonly number[], ttlMs = 10_000) =>
      through(ids, 'EVAL', extendScript, '1', 'k', owner, `${ttlMs}`),
    release: (ids: readonly number[], value = owner) =>
      through(ids, 'EVAL', releaseScript, '1', 'k', value),
    holder: () => ask(1, 'GET', 'k'),
    recordCount: () => cluster.node(1).partition(1).keyspace.committed.size(limits.databaseCount),
  };
}
