import { limits } from '../../src/base/limits.ts';
import { FreezingCluster } from '../harness/freezing-cluster.ts';
import type { Answer, Client } from '../harness/small-client.ts';
import { SmallCluster } from '../harness/small-cluster.ts';
import { stateOf, take, talk, waitFor } from '../routing/wire.ts';
import { clientStories } from '../sim/real-client/stories.ts';
import { lateStories } from './late-stories.ts';
import { queueStories } from './queue-stories.ts';
import { assertReplies, assertSame } from './story-checks.ts';

/**
 * Races that the simulator's seeds reach too rarely to catch a mutant within minutes. Each story
 * throws if its rule is broken.
 */
export const stories = {
  'a pause before the first tick makes a write late': pauseBeforeFirstTick,
  'a late release that follows a late acquisition overtakes no rival': pauseTwice,
  'a cancellation that a deposed leader has lost still releases the grant': loseCancellation,
  'after a snapshot, an acquisition never gets LATE for a lock that it holds': skipReceipt,
  'a node that closes a connection ends its waits with an error': closeWhilePolling,
  ...lateStories,
  ...queueStories,
  ...clientStories,
} as const;

export type Story = keyof typeof stories;

function pauseBeforeFirstTick(): void {
  const cluster = new FreezingCluster();
  const delayed = cluster.node(3).open();
  cluster.freeze(3);
  cluster.lead(2).run(6_000);
  const newer = cluster.node(1).open().say('SET k new');
  cluster.run(100);
  const older = cluster.resume(3, () => delayed.say('SET k old'));
  cluster.run(1_500);
  assertReplies([newer, older], 'OK LATE');
}

function pauseTwice(): void {
  const acquisition = 'SET k a NX PX 60000';
  // In contrast to a release, a late extension counts against an older one.
  for (const [second, rivals, replies] of [
    ['DEL k', acquisition, '1 OK'],
    ['PEXPIRE k 90000', 'PEXPIRE k 10', '1 LATE'],
  ] as const) {
    const cluster = new FreezingCluster().lead(2).run(100);
    const [holder, rival] = [cluster.node(3).open(), cluster.node(3).open()];
    const pause = (...requests: (readonly [Client, string])[]): readonly Answer[] => {
      cluster.freeze(3);
      cluster.run(5_000);
      const answers = cluster.resume(3, () => requests.map(([client, line]) => client.say(line)));
      cluster.run(1_500);
      return answers;
    };
    assertReplies(pause([holder, acquisition]), 'OK');
    assertReplies(pause([holder, second], [rival, rivals]), replies);
  }
}

function loseCancellation(): void {
  const cluster = new SmallCluster().lead(1);
  const [holder, client] = [cluster.node(1).open(), cluster.node(1).open()];
  talk(holder, 'KLOCK a me 60000');
  talk(client, waitFor('a', 'x', 7));
  talk(holder, 'KUNLOCK a me');
  cluster.isolate(1);
  // A later write keeps the node from repeating the cancellation in the connection's order.
  client.say('KUNLOCK a x');
  client.say('INCR n');
  cluster.run(2 * limits.leaderWaitMs);
  assertSame(take(client).split(' ')[0], '-UNCERTAIN');
  assertSame(stateOf(cluster, 'a'), 'x +0');
  client.close();
  cluster.heal();
  cluster.run(2_000);
  assertSame(stateOf(cluster, 'a'), 'free');
}

function closeWhilePolling(): void {
  const cluster = new SmallCluster().lead(1);
  const client = cluster.node(2).open();
  talk(cluster.node(1).open(), 'KLOCK a me 60000');
  talk(client, waitFor('a', 'x', 7), 'KPOLL');
  client.connection.closeAfterReply();
  assertSame(talk(client).split(' ')[3], '-TRYAGAIN');
}

function skipReceipt(): void {
  for (const command of ['KLOCK', 'KMLOCK 1']) {
    const cluster = new FreezingCluster().lead(2).run(500);
    const client = cluster.node(3).open();
    // The first request starts the leader's roll calls.
    client.say('SET other x');
    cluster.run(100);
    // The first run of a wait that follows another command is an ordinary request.
    client.say('GET other');
    const answer = client.say(`${command} k me 60000 WAIT 9000 ASYNC 1`);
    cluster.node(3).endTurn();
    while (cluster.deliver(3, 2) || cluster.deliver(2, 1) || cluster.deliver(1, 2));
    // The node neither gets the leader's answer, nor finds the receipt in its log.
    const partition = cluster.node(3).partition(1);
    const { appliedIndex: index, appliedTerm: term, appliedTimeMs: timeMs } = partition;
    partition.replaceCommitted(partition.keyspace.committed, { index, term, timeMs });
    partition.onReceipt = () => undefined;
    cluster.isolate(3);
    const owner = cluster.node(1).open().say('GET k');
    cluster.run(600);
    client.connection.endInput();
    cluster.run(600);
    cluster.heal();
    cluster.run(2_000);
    assertReplies([owner, answer], 'me UNCERTAIN');
  }
}
