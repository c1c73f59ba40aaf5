import { messageOf } from '../../src/base/errors.ts';
import { type BusyJob, runBusyKlock, runBusyZooKeeper } from './busy-load.ts';
import { type EtcdJob, runEtcd } from './etcd-load.ts';
import { type FillJob, runFill } from './fill.ts';
import { type HttpJob, runHttp } from './http-load.ts';
import { type LoadJob, runLoad } from './load.ts';
import type { LoadResult } from './load-result.ts';
import { type QuorumJob, runQuorum } from './quorum-load.ts';
import { runZooKeeper, type ZooKeeperJob } from './zookeeper-load.ts';

/*
 * The load generator. It is a separate process, apart from the servers and the one that prints the
 * report. It runs for the whole benchmark, so its code is already compiled when the first
 * measurement starts.
 */

/** A request for one measurement. `kind` selects how the clients acquire locks. */
export type LoadRequest =
  | { readonly kind: 'load'; readonly job: LoadJob }
  | { readonly kind: 'quorum'; readonly job: QuorumJob }
  | { readonly kind: 'http'; readonly job: HttpJob }
  | { readonly kind: 'busy-klock' | 'busy-zookeeper'; readonly job: BusyJob }
  | { readonly kind: 'etcd'; readonly job: EtcdJob }
  | { readonly kind: 'zookeeper'; readonly job: ZooKeeperJob };

export type Request = LoadRequest | { readonly kind: 'fill'; readonly job: FillJob };

export type Answer =
  | { readonly kind: 'result'; readonly result: LoadResult }
  | { readonly kind: 'filled' }
  | { readonly kind: 'failed'; readonly message: string };

process.on('message', (request: Request) => {
  void answer(request).then((reply) => process.send?.(reply));
});
process.on('disconnect', () => process.exit(0));

/** Never rejects. Errors are returned in the answer. */
async function answer(request: Request): Promise<Answer> {
  try {
    if (request.kind !== 'fill') return { kind: 'result', result: await measure(request) };
    await runFill(request.job);
    return { kind: 'filled' };
  } catch (error) {
    return { kind: 'failed', message: messageOf(error) };
  }
}

async function measure(request: LoadRequest): Promise<LoadResult> {
  switch (request.kind) {
    case 'load':
      return await runLoad(request.job);
    case 'quorum':
      return await runQuorum(request.job);
    case 'http':
      return await runHttp(request.job);
    case 'busy-klock':
      return await runBusyKlock(request.job);
    case 'busy-zookeeper':
      return await runBusyZooKeeper(request.job);
    case 'etcd':
      return await runEtcd(request.job);
    case 'zookeeper':
      return await runZooKeeper(request.job);
  }
}
