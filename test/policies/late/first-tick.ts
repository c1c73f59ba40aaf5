import { FreezingCluster } from '../../harness/freezing-cluster.ts';
import { plainReply } from '../../harness/small-client.ts';

/**
 * Freezes a node before its first tick, with a write in its socket. The simulator's seeds almost
 * never hit that window, so a mutant uses this story too.
 *
 * @throws Error if that write overwrites a newer one
 */
export async function runFirstTick(seed: number): Promise<void> {
  const cluster = new FreezingCluster({ seed });
  const delayed = cluster.node(3).open();
  cluster.freeze(3);
  cluster.lead(2).run(6_000);
  const newer = cluster.node(1).open().say('SET k new');
  cluster.run(100);
  const older = cluster.resume(3, () => delayed.say('SET k old'));
  cluster.run(1_500);
  const replies = [newer, older].map((answer) => `${plainReply(answer)}`.split(' ')[0]).join();
  if (replies === 'OK,LATE') return;
  throw new Error(`a late command never overwrites a newer write: the replies are ${replies}`);
}
