import { Prng } from '../../harness/prng.ts';
import { check } from '../checkers/violation.ts';
import type { SimNode } from '../world/sim-node.ts';
import { Caller, QuietCluster } from './quiet-cluster.ts';

/*
 * Holders and waiters leave in each possible way. A holder whose connection breaks doesn't notice,
 * and works for as long as the replies have promised. Any other departure leaves no lock behind.
 */

/** The time for the messages of a release, and for the ticks that notice an expiry. */
const slackMs = 700;

/** @throws Violation */
export async function runDepartures(seed: number): Promise<void> {
  const prng = new Prng(seed);
  const cluster = await QuietCluster.start({ seed, nodeCount: 3, partitionCount: 1 });
  for (const hasHeartbeats of [false, true]) {
    for (const extendsItself of [false, true]) {
      for (const end of ['break', 'QUIT'] as const) {
        await holdAndLeave(cluster, prng, { hasHeartbeats, extendsItself, end });
      }
    }
  }
  for (let count = 0; count < 4; count += 1) await leaveBeforeToken(cluster, prng);
  await cancelWait(cluster, prng);
  await releaseEarlierJob(cluster, prng);
  await cluster.finish();
}

interface Holder {
  readonly hasHeartbeats: boolean;
  readonly extendsItself: boolean;
  readonly end: 'break' | 'QUIT';
}

async function holdAndLeave(cluster: QuietCluster, prng: Prng, holder: Holder): Promise<void> {
  const { key, world } = cluster;
  const caller = new Caller(cluster, prng);
  const ttlMs = prng.between(1_500, 3_000);
  const options = holder.hasHeartbeats ? ['SESSION', 'HEARTBEAT'] : ['SESSION'];
  await caller.ask('KLOCK', key, 'holder', `${ttlMs}`, ...options);
  let trustedUntilMs = 0;
  if (holder.extendsItself) {
    const askedMs = Math.ceil(ttlMs * prng.pick([0.1, 1, 4, 4]));
    trustedUntilMs = world.scheduler.nowMs + askedMs;
    await caller.ask('KEXTEND', key, 'holder', `${askedMs}`);
  }
  const promised = 'a lock with SESSION lasts as long as the server has promised';
  const describe = () => `${JSON.stringify(holder)} at ${world.scheduler.nowMs}`;
  for (let count = prng.between(3, 7); count > 0; count -= 1) {
    await cluster.wait(Math.floor(ttlMs / 3));
    const sentMs = world.scheduler.nowMs;
    const reply = await caller.ask('PTTL', key);
    const leftMs = reply?.kind === 'integer' ? Number(reply.value) : 0;
    check(leftMs > 0, promised, describe);
    if (holder.hasHeartbeats) trustedUntilMs = Math.max(trustedUntilMs, sentMs + leftMs);
  }
  if (holder.end === 'QUIT') await caller.ask('QUIT');
  caller.socket.close();
  const trustedMs = holder.end === 'QUIT' ? 0 : trustedUntilMs - world.scheduler.nowMs;
  if (trustedMs <= 0) return await expectFree(cluster, slackMs);
  await cluster.wait(Math.max(0, Math.floor(trustedMs) - 20));
  await cluster.expect(cluster.leader, ['GET', key], 'bulk', promised);
  await expectFree(cluster, ttlMs + slackMs);
}

async function expectFree(cluster: QuietCluster, afterMs: number): Promise<void> {
  await cluster.wait(afterMs);
  await cluster.expect(cluster.leader, ['GET', cluster.key], 'null', 'no lock is left behind');
}

/** After a FIN, the node still writes the token, and so must keep the lock. */
async function leaveBeforeToken(cluster: QuietCluster, prng: Prng): Promise<void> {
  const { socket } = new Caller(cluster, prng, pickFollower(cluster, prng));
  const ttlMs = 2_000;
  const args = ['KLOCK', cluster.key, 'holder', `${ttlMs}`, 'SESSION', 'HEARTBEAT'];
  const request = socket.send(args, () => {});
  socket.closeAfterSending();
  await cluster.wait(slackMs);
  await expectFree(cluster, request.isAnswered ? ttlMs : 0);
}

async function cancelWait(cluster: QuietCluster, prng: Prng): Promise<void> {
  const { leader, nodes } = cluster;
  // On the earlier key, a lease of this owner has expired, so the doctor would suspect its release.
  const key = `${cluster.key}cancelled`;
  await cluster.ask(leader, ['KLOCK', key, 'holder', '60000']);
  await new Caller(cluster, prng).ask('KLOCK', key, 'waiter', '60000', 'WAIT', '60000');
  await cluster.ask(prng.pick(nodes), ['KUNLOCK', key, 'waiter']);
  await cluster.ask(leader, ['KUNLOCK', key, 'holder']);
  await cluster.expect(leader, ['GET', key], 'null', "a release ends its owner's wait");
}

/** An owner already waits for its next job when the release of its earlier job arrives. */
async function releaseEarlierJob(cluster: QuietCluster, prng: Prng): Promise<void> {
  const { leader, nodes } = cluster;
  const [key, other] = [`${cluster.key}earlier`, `${cluster.key}other`];
  await cluster.ask(leader, ['KLOCK', key, 'worker', '60000']);
  await cluster.ask(leader, ['KLOCK', other, 'holder', '60000']);
  const wait = ['KMLOCK', '2', key, other, 'worker', '60000', 'WAIT', '60000'];
  await new Caller(cluster, prng).ask(...wait);
  await cluster.ask(prng.pick(nodes), ['KUNLOCK', key, 'worker']);
  await cluster.ask(leader, ['KUNLOCK', other, 'holder']);
  const kept = 'a release that frees a lease ends no wait';
  await cluster.expect(leader, ['GET', other], 'bulk', kept);
}

function pickFollower({ nodes, leader }: QuietCluster, prng: Prng): SimNode {
  return prng.pick(nodes.filter((node) => node !== leader));
}
