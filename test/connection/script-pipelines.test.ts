import { createHash } from 'node:crypto';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { type Answer, type Client, plainReply } from '../harness/small-client.ts';
import { type Packet, SmallCluster } from '../harness/small-cluster.ts';

const source = 'return(7)';
const sha1 = createHash('sha1').update(source).digest('hex');
const [LOAD, EXISTS, FLUSH] = [`SCRIPT LOAD ${source}`, `SCRIPT EXISTS ${sha1}`, 'SCRIPT FLUSH'];
const [EVAL, EVALSHA] = [`EVAL ${source} 0`, `EVALSHA ${sha1} 0`];
const NOSCRIPT = expect.stringMatching(/^NOSCRIPT /);
/** Goes to the leader of partition 0, so that the replica may answer the commands after it. */
const CHECK = 'SCRIPT EXISTS other';

let cluster: SmallCluster;

beforeEach(() => {
  vi.useFakeTimers();
  cluster = new SmallCluster().lead(1);
});

afterEach(() => vi.useRealTimers());

/** Sends the commands while a write is in flight, so that all arrive before the first one runs. */
function pipeline(client: Client, lines: readonly string[]): readonly Answer[] {
  client.say('SET first 1');
  return lines.map((line) => client.say(line));
}

function repliesOn(id: number, ...lines: readonly string[]): readonly unknown[] {
  const answers = pipeline(cluster.node(id).open(), lines);
  exchange();
  return answers.map(plainReply);
}

/** Lets each node read all its packets in one turn, as from a socket, for a few ticks. */
function exchange(isHeld: (to: number, packet: Packet) => boolean = () => false): void {
  for (let round = 1; round <= 90; round += 1) {
    if (round % 30 === 0) cluster.tick();
    for (const node of cluster.nodes) {
      node.runPass(() => {
        for (const from of cluster.ids) {
          const link = cluster.link(from, node.id);
          const due = link.packets.filter((packet) => !isHeld(node.id, packet));
          link.packets = link.packets.filter((packet) => isHeld(node.id, packet));
          for (const packet of due) node.receive(from, packet);
        }
      });
      node.endTurn();
    }
  }
}

/** The replica of partition 0 on node 3 stays as it is. */
function exchangeWithStaleReplica(): void {
  exchange((to, packet) => to === 3 && packet.kind === 'raft' && packet.partition === 0);
}

describe.each([
  { role: 'the leader', id: 1, dataLeader: 1 },
  { role: 'a follower', id: 3, dataLeader: 1 },
  { role: 'the leader of partition 0 only', id: 1, dataLeader: 2 },
  { role: 'the leader of the keys only', id: 2, dataLeader: 2 },
  { role: 'a follower of two leaders', id: 3, dataLeader: 2 },
])('on $role', ({ id, dataLeader }) => {
  beforeEach(() => void cluster.leadOne(dataLeader, 1));

  test.each([
    ['SCRIPT LOAD', LOAD, sha1],
    ['SCRIPT EXISTS', EXISTS, [1]],
  ])('200 writes, each after %s, need only a few commits', (_, line, reply) => {
    const raft = cluster.node(dataLeader).raft(1);
    const before = raft.lastIndex;
    const pairs = Array.from({ length: 200 }, (_, at) => at + 1);
    const replies = repliesOn(id, LOAD, ...pairs.flatMap(() => [line, 'INCR n']));
    expect(replies).toEqual([sha1, ...pairs.flatMap((count) => [reply, count])]);
    expect(raft.lastIndex - before).toBeLessThan(10);
  });

  test.each<[string, readonly string[], readonly unknown[]]>([
    ['a load after a flush', [FLUSH, LOAD, EVALSHA], ['OK', sha1, 7]],
    ['a question after a flush', [FLUSH, EXISTS, EVALSHA], ['OK', [0], NOSCRIPT]],
    ['a question before a flush', [EXISTS, FLUSH, EXISTS], [[1], 'OK', [0]]],
    ['a load before a flush', [LOAD, FLUSH, EXISTS], [sha1, 'OK', [0]]],
    ['a question after EVAL', [FLUSH, EXISTS, EVAL, EXISTS], ['OK', [0], 7, [1]]],
    ['a question about two scripts', [`${EXISTS} other`], [[1, 0]]],
  ])('%s gets the replies of Redis', (_, lines, replies) => {
    repliesOn(1, LOAD);
    expect(repliesOn(id, CHECK, ...lines)).toEqual([[0], ...replies]);
  });

  test('after a load is acknowledged, EVALSHA works on every node', () => {
    const answers = pipeline(cluster.node(id).open(), [LOAD, LOAD]);
    cluster.settle();
    expect(answers.map(plainReply)).toEqual([sha1, sha1]);
    for (const other of cluster.ids) expect(repliesOn(other, EVALSHA)).toEqual([7]);
  });
});

describe.each([1, 2])('a replica that has missed a flush, while node %i has the keys', (leader) => {
  test.each<[string, readonly string[], readonly unknown[]]>([
    ['SCRIPT LOAD', [LOAD, EVALSHA], [sha1, 7]],
    ['SCRIPT EXISTS', [EXISTS, EXISTS], [[0], [0]]],
    ['SCRIPT LOAD after a check', [CHECK, LOAD, EVALSHA], [[0], sha1, 7]],
    ['SCRIPT EXISTS after a check', [CHECK, EXISTS], [[0], [0]]],
    // With two leaders, no node on the path of this EVAL has to know of the flush.
    ['SCRIPT EXISTS after EVAL', [EVAL, EXISTS], [7, [leader === 1 ? 1 : 0]]],
  ])('does not answer %s', (_, lines, replies) => {
    cluster.leadOne(leader, 1);
    const client = cluster.node(3).open();
    pipeline(client, [LOAD, LOAD, LOAD]);
    cluster.run(200);
    const flush = cluster.node(1).open().say(FLUSH);
    exchangeWithStaleReplica();
    expect(plainReply(flush)).toBe('OK');

    const answers = pipeline(client, lines);
    exchangeWithStaleReplica();
    expect(cluster.node(3).partition(0).keyspace.findScript(sha1)).toBe(source);
    expect(answers.map(plainReply)).toEqual(replies);
  });
});

test.each([1, 3])('on node %i, a load follows a flush in an earlier transaction', (id) => {
  repliesOn(1, LOAD);
  const replies = repliesOn(id, LOAD, 'MULTI', FLUSH, 'EXEC', LOAD, EVALSHA);
  expect(replies.slice(-3)).toEqual([['OK'], sha1, 7]);
});

test('a question after a wait sees a flush that was acknowledged during the wait', () => {
  repliesOn(1, LOAD);
  const answers = pipeline(cluster.node(3).open(), [LOAD, 'BLPOP jobs 0', EXISTS]);
  cluster.run(200);
  for (const line of [FLUSH, 'LPUSH jobs a']) {
    cluster.node(1).open().say(line);
    exchangeWithStaleReplica();
  }
  expect(answers.map(plainReply)).toEqual([sha1, ['jobs', 'a'], [0]]);
});

test('the leader does not acknowledge a load before the script is committed', () => {
  const [check, load] = pipeline(cluster.node(1).open(), [CHECK, LOAD]);
  const deliverOne = (): boolean =>
    cluster.ids.some((from) => cluster.ids.some((to) => cluster.deliver(from, to)));
  cluster.node(1).endTurn();
  while (check?.request === undefined) expect(deliverOne()).toBe(true);
  cluster.node(1).open().say(EVAL);
  cluster.node(1).endTurn();
  while (load?.isDone !== true) expect(deliverOne()).toBe(true);
  expect(cluster.node(1).partition(0).keyspace.hasUncommitted).toBe(false);
});

test.each([1, 3])('without a leader, a known script closes its connection to node %i', (id) => {
  const client = cluster.node(id).open();
  pipeline(client, [LOAD, LOAD]);
  cluster.run(200);
  client.received = '';
  cluster.isolate(id);
  for (const line of ['GET k', LOAD, 'PING', LOAD]) client.say(line);
  cluster.run(4 * limits.leaderWaitMs);
  vi.runAllTimers();
  cluster.settle();
  expect(client.isOpen).toBe(false);
  expect(client.received).toMatch(/^-CLUSTERDOWN [^\n]*\n$/);
});
