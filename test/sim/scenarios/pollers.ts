import type { Reply } from '../../../src/resp/reply.ts';
import { Prng } from '../../harness/prng.ts';
import { check } from '../checkers/violation.ts';
import { SimSocket } from '../world/sim-socket.ts';
import { QuietCluster } from './quiet-cluster.ts';

/*
 * Some workers wait in the queue of a busy lock, and others poll for it and leave at any moment.
 * `QueueChecker` checks each turn.
 */

const runMs = 15_000;
const starvationMs = 35_000;

interface Worker {
  /** Undefined for a worker that waits in the queue. */
  readonly intervalMs: number | undefined;
  readonly endMs: number;
  jobCount: number;
}

/** @throws Violation */
export async function runPollers(seed: number): Promise<void> {
  const prng = new Prng(seed);
  const cluster = await QuietCluster.start({ seed, nodeCount: 3, partitionCount: 1 });
  const { nowMs } = cluster.world.scheduler;
  const waiters = Array.from({ length: prng.between(2, 4) }, (): Worker => {
    return { intervalMs: undefined, endMs: nowMs + runMs, jobCount: 0 };
  });
  const pollers = Array.from({ length: prng.between(1, 3) }, (): Worker => {
    const endMs = nowMs + prng.between(5_000, 10_000);
    return { intervalMs: prng.pick([10, 10, 100, 1_000]), endMs, jobCount: 0 };
  });
  for (const worker of [...waiters, ...pollers]) start(cluster, prng, worker);
  await cluster.wait(runMs + 1_000);
  for (const side of [waiters, pollers]) {
    const hasWorked = side.some(({ jobCount }) => jobCount > 0);
    check(hasWorked, 'waiters and pollers both get a busy lock', () => JSON.stringify(side));
  }
  await cluster.expect(cluster.leader, ['GET', cluster.key], 'null', 'no lock is left behind');
  await cluster.finish();
}

/** A poller asks too rarely to get a turn. The doctor reports that later than a short seed ends. */
export async function runRarePoller(seed: number): Promise<void> {
  const prng = new Prng(seed);
  const cluster = await QuietCluster.start({ seed, nodeCount: 3, partitionCount: 1 });
  const endMs = cluster.world.scheduler.nowMs + starvationMs;
  for (const intervalMs of [undefined, undefined, undefined, 8_000]) {
    start(cluster, prng, { intervalMs, endMs, jobCount: 0 });
  }
  await cluster.wait(starvationMs);
  await cluster.finish();
}

function start({ world, nodes, key }: QuietCluster, prng: Prng, worker: Worker): void {
  const { scheduler } = world;
  const node = prng.pick(nodes);
  const findProcess = () => node.process;
  const socket = new SimSocket({ scheduler, prng, delayMicrosMax: 300, findProcess, events: {} });
  const noteRequest = world.findings.watch(undefined);
  const { intervalMs } = worker;
  const attempt = (): void => {
    if (scheduler.nowMs >= worker.endMs) return;
    const owner = `worker-${prng.between(0, 1e9)}`;
    const wait = intervalMs === undefined ? ['WAIT', '30000'] : [];
    const request = socket.send(['KLOCK', key, owner, '30000', ...wait], (reply: Reply) => {
      if (reply.kind !== 'integer') return void scheduler.after(1_000 * (intervalMs ?? 0), attempt);
      worker.jobCount += 1;
      const release = (): unknown => socket.send(['KUNLOCK', key, owner], attempt);
      scheduler.after(prng.between(50_000, 150_000), release);
    });
    noteRequest(request);
  };
  // The queue forms first.
  scheduler.after(intervalMs === undefined ? 0 : 500_000, attempt);
}
