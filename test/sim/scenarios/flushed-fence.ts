import { Prng } from '../../harness/prng.ts';
import { check } from '../checkers/violation.ts';
import { QuietCluster } from './quiet-cluster.ts';

/*
 * A flush ends a lease, and its holder then asks KFENCE for a resource, which may be in another
 * partition than the lock. The resource's leader may have changed since the flush.
 */

/** @throws Violation */
export async function runFlushedFence(seed: number): Promise<void> {
  const prng = new Prng(seed);
  const options = { seed, nodeCount: 3, partitionCount: 3, hasClockTokens: true };
  const cluster = await QuietCluster.start(options);
  const { nodes, world } = cluster;
  // As with NTP, the wall clocks agree.
  const { wallMs } = cluster.leader.clock;
  for (const { clock } of nodes) clock.wallOffsetMs += wallMs + 2_000_000 - clock.wallMs;
  const ask = async (...args: readonly string[]): Promise<string> => {
    await cluster.wait(2);
    const reply = await cluster.ask(prng.pick(nodes), args);
    return reply?.kind === 'integer' ? `${reply.value}` : JSON.stringify(reply);
  };
  const resources = world.probeKeys();
  for (const key of resources) {
    const token = await ask('KLOCK', key, 'holder', '60000');
    const reply = await ask('KFENCE', prng.pick(resources), token);
    check(reply === '1', 'KFENCE accepts the newest token', () => `${token}: ${reply}`);
    await ask(prng.pick(['FLUSHDB', 'FLUSHALL']));
    const restarted = prng.pick(nodes);
    cluster.crash(restarted);
    restarted.start();
    await cluster.wait(5_000);
    for (const resource of resources) {
      const again = await ask('KFENCE', resource, token);
      check(again === '0', 'KFENCE rejects the tokens from before a flush', () => again);
    }
  }
  await cluster.finish();
}
