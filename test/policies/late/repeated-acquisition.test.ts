import { expect, test } from 'vitest';
import { plainReply } from '../../harness/small-client.ts';
import { start } from './delays.ts';

test.each(['KLOCK k me 60000 WAIT 9000 ASYNC 1', 'KMLOCK 1 k me 60000 WAIT 9000 ASYNC 1'])(
  'after a snapshot, %s never gets LATE for a lock that it holds',
  (line) => {
    const { cluster, ask } = start();
    cluster.run(500);
    const client = cluster.node(3).open();
    // The first request starts the leader's roll calls.
    client.say('SET other x');
    cluster.run(100);
    // The first run of a wait that follows another command is an ordinary request.
    const [, answer] = [client.say('GET other'), client.say(line)];
    cluster.node(3).endTurn();
    while (cluster.deliver(3, 2) || cluster.deliver(2, 1) || cluster.deliver(1, 2));
    // The node neither gets the leader's answer, nor finds the receipt in its log.
    const partition = cluster.node(3).partition(1);
    const { appliedIndex: index, appliedTerm: term, appliedTimeMs: timeMs } = partition;
    partition.replaceCommitted(partition.keyspace.committed, { index, term, timeMs });
    partition.onReceipt = () => undefined;
    cluster.isolate(3);
    expect(ask('GET k')).toBe('me');
    cluster.run(600);
    client.connection.endInput();
    cluster.run(600);
    cluster.heal();
    cluster.run(2_000);
    expect(plainReply(answer)).toEqual(expect.stringMatching(/^UNCERTAIN /));
  },
);
