import { EtcdClient } from './etcd-client.ts';
import type { LoadResult } from './load-result.ts';
import { type PairJob, PairNames, runPairs } from './pair-load.ts';

export interface EtcdJob extends PairJob {
  /** The ports of the cluster's nodes. Clients are spread across them. */
  readonly ports: readonly number[];
  /** The number of the first client. Concurrent load processes need distinct keys. */
  readonly firstClient?: number;
}

/** Longer than any measurement, so that clients don't have to renew their leases. */
const leaseTtlSeconds = 120;

/**
 * Benchmarks etcd's locks. As in etcd's own client library, each client uses one lease for all its
 * locks, so a pair is a lock and an unlock, without a lease grant.
 */
export async function runEtcd({ ports, firstClient = 0, ...job }: EtcdJob): Promise<LoadResult> {
  const run = Math.floor(Math.random() * 2 ** 32) + 1;
  return await runPairs(job, async (at) => {
    const number = firstClient + at;
    const client = await EtcdClient.open(ports[number % ports.length] ?? 0);
    const leaseId = run * 1_024 + number;
    await client.grantLease(leaseId, leaseTtlSeconds);
    const names = new PairNames(number);
    let held: Buffer = Buffer.alloc(0);
    return {
      acquire: async () => {
        held = await client.lock(names.next().key, leaseId);
      },
      release: async () => await client.unlock(held),
      close: async () => client.close(),
    };
  });
}
