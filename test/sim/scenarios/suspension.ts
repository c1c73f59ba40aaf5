import { Prng } from '../../harness/prng.ts';
import { check } from '../checkers/violation.ts';
import type { SimNode } from '../world/sim-node.ts';
import { Caller, QuietCluster } from './quiet-cluster.ts';

/*
 * A machine is suspended with releases in its sockets, and its clocks stand still. The workers take
 * their locks again through another node, with the same owner. Before that, the cluster meets all
 * that must not look like a suspension; `SimProcess` checks that in every run.
 */

/** The shortest suspension outlasts a timeout of one second, and the longest breaks the links. */
const suspensionsMs = [1_000, 1_600, 5_000, 20_000];
const ttlMs = 120_000;
const sessionTtlMs = 30_000;
const noNewerLease = "a suspended node's old commands end no newer lease";

/** @throws Violation */
export async function runSuspension(seed: number): Promise<void> {
  const prng = new Prng(seed);
  const cluster = await QuietCluster.start({ seed, nodeCount: 3, partitionCount: 1 });
  await imitate(cluster, prng);
  for (const ms of suspensionsMs) {
    const { leader, nodes } = cluster;
    const node = prng.oneIn(2) ? leader : prng.pick(nodes.filter((each) => each !== leader));
    await suspend(cluster, prng, { node, ms });
  }
  await cluster.finish();
}

/** Drift, a step of a wall clock, a restart, and a pause in which the clocks run on. */
async function imitate(cluster: QuietCluster, prng: Prng): Promise<void> {
  const { nodes } = cluster;
  for (const { clock } of nodes) clock.setRate(prng.pick([0.92, 1.08]));
  prng.pick(nodes).clock.wallOffsetMs += prng.pick([-1, 1]) * 3_600_000;
  const [restarted, paused] = [prng.pick(nodes), prng.pick(nodes)];
  cluster.crash(restarted);
  restarted.start();
  await cluster.wait(3_000);
  paused.process?.pause();
  await cluster.wait(8_000);
  paused.process?.resume();
  for (const { clock } of nodes) clock.setRate(1);
  await cluster.wait(5_000);
}

interface Suspension {
  readonly node: SimNode;
  readonly ms: number;
}

async function suspend(cluster: QuietCluster, prng: Prng, { node, ms }: Suspension): Promise<void> {
  const { scheduler } = cluster.world;
  const healthy = prng.pick(cluster.nodes.filter((each) => each !== node));
  const connect = () => new Caller(cluster, prng, node);
  const [holder, stays, leaves] = [connect(), connect(), connect()];
  const keyOf = (name: string): string => `${cluster.key}${ms}${name}`;
  const workers = new Map([
    [keyOf('stays'), stays],
    [keyOf('leaves'), leaves],
  ]);
  await holder.ask('KLOCK', keyOf('session'), 'holder', `${sessionTtlMs}`, 'SESSION');
  for (const [key, caller] of workers) await caller.ask('KLOCK', key, 'worker', `${ttlMs}`);
  await cluster.wait(prng.between(1, 1_000));

  const endMs = scheduler.nowMs + ms;
  node.process?.pause();
  node.clock.suspend();
  for (const [key, { socket }] of workers) socket.send(['KUNLOCK', key, 'worker'], () => {});
  await cluster.wait(ms - 50);
  leaves.socket.close();
  for (const key of workers.keys()) {
    const args = ['KLOCK', key, 'worker', `${ttlMs}`];
    await cluster.expect(healthy, args, 'integer', 'a majority has a leader');
  }
  await cluster.wait(Math.max(0, Math.ceil(endMs - scheduler.nowMs)));
  node.clock.resume(prng.oneIn(2));
  node.process?.resume();

  await cluster.wait(3_000);
  for (const key of workers.keys()) {
    await cluster.expect(healthy, ['GET', key], 'bulk', noNewerLease);
  }
  const isClosed = stays.socket.hasEnded && holder.socket.hasEnded;
  check(isClosed, 'a suspended node closes its connections', () => `after ${ms} ms`);
  const promised = 'a lock with SESSION lasts as long as the server has promised';
  await cluster.expect(healthy, ['GET', keyOf('session')], 'bulk', promised);
  // A new connection to the node works as usual.
  for (const key of workers.keys()) {
    await cluster.expect(node, ['KUNLOCK', key, 'worker'], 'integer', 'no lock is left behind');
  }
  await cluster.wait(sessionTtlMs);
  await cluster.expect(healthy, ['GET', keyOf('session')], 'null', 'no lock is left behind');
}
