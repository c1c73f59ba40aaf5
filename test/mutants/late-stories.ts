import { limits } from '../../src/base/limits.ts';
import { FreezingCluster } from '../harness/freezing-cluster.ts';
import type { Answer } from '../harness/small-client.ts';
import { assertReplies } from './story-checks.ts';

/** The races of the limit for late commands, and of the replies to dropped acquisitions. */
export const lateStories = {
  'a release is late after a second without a leader': waitForLeader,
  'a release is late if its own leader was cut off for a second': cutOffLeader,
  'a refusal does not end the wait for a leader': refuseMidway,
  'a pause of 0.7 s makes no command late': pauseBriefly,
  'a busy leader makes no command late': queueOnBusyLeader,
  'a release ignores the writes from before its client could move on': grantEarly,
  'a leader of the last release gets no date, and keeps its limit': meetLastRelease,
  'a late extension overtakes no release, unless it may be an acquisition': extendLate,
  'a dropped acquisition reads that the lock was taken': refuseTakenLock,
  'any other dropped command gets LATE': keepError,
} as const;

type Command = string | readonly string[];

type Fault = 'frozen' | 'stalled' | 'isolated';

interface Race {
  readonly fault: Fault;
  readonly before?: readonly Command[];
  /** Each has its own connection to node 3, which stays open. */
  readonly delayed: readonly Command[];
  /** These run through node 1, `atMs` after the start of the fault. */
  readonly meanwhile?: readonly Command[];
  readonly atMs?: number;
}

const faults: readonly Fault[] = ['frozen', 'stalled', 'isolated'];
const lock = 'SET k a NX PX 60000';
const rivalsTurn = ['SET k b NX PX 60000', 'DEL k'];

function waitForLeader(): void {
  for (const fault of faults) {
    assertReplies(race({ fault, delayed: ['DEL k'], meanwhile: [lock] }), 'LATE');
  }
}

function cutOffLeader(): void {
  const cluster = start();
  cluster.stall(2);
  const released = cluster.node(2).open().say('DEL k');
  const acquired = cluster.run(1_000).node(1).open().say(lock);
  cluster.run(200).heal();
  cluster.run(1_500);
  assertReplies([acquired, released], 'OK LATE');
}

function refuseMidway(): void {
  const cluster = start();
  const [old, node] = [cluster.node(2), cluster.node(3)];
  cluster.stall(3);
  const released = node.open().say('DEL k');
  cluster.run(250).leadOne(1, 1);
  for (const packet of cluster.link(3, 2).packets.splice(0)) old.receive(3, packet);
  const replies = cluster.link(2, 3).packets.splice(0);
  for (const packet of replies) if (packet.kind === 'reply') node.receive(2, packet);
  const acquired = cluster.run(500).node(1).open().say(lock);
  cluster.settle().heal();
  cluster.run(1_500);
  assertReplies([acquired, released], 'OK LATE');
}

function pauseBriefly(): void {
  const cluster = start();
  const [first, second] = [cluster.node(3).open(), cluster.node(3).open()];
  cluster.run(100).freeze(3);
  const answers = cluster.run(700).resume(3, () => [first.say(lock), second.say('DEL k')]);
  cluster.run(500);
  assertReplies(answers, 'OK 1');
}

/** Large replies fill the link, so the leader keeps a further read and the release after it. */
function queueOnBusyLeader(): void {
  const cluster = start();
  const value = 'x'.repeat(limits.smallReplyBytes * 16);
  send(cluster, 1, ['SET', 'large', value]);
  cluster.run(100).replyBytesMax = limits.smallReplyBytes;
  for (let bytes = 0; bytes <= limits.largeBytesInFlightMax; bytes += value.length) {
    send(cluster, 3, 'GET large');
  }
  const client = cluster.run(50).node(3).open();
  client.say('GET large');
  const released = client.say('DEL k');
  send(cluster.run(2_000), 1, lock);
  assertReplies([released], 'waits');
  cluster.run(50).replyBytesMax = Number.POSITIVE_INFINITY;
  cluster.run(1_000);
  assertReplies([released], '1');
}

function grantEarly(): void {
  for (const fault of faults) {
    assertReplies(race({ fault, delayed: ['DEL k'], meanwhile: [lock], atMs: 700 }), '1');
  }
}

function meetLastRelease(): void {
  for (const [fault, atMs, reply] of [
    ['frozen', 700, 'LATE'],
    ['stalled', 1_000, '1'],
  ] as const) {
    const cluster = start();
    cluster.lastReleaseIds.add(2);
    assertReplies(race({ fault, delayed: ['DEL k'], meanwhile: [lock], atMs }, cluster), reply);
  }
}

function extendLate(): void {
  const script = (text: string): Command => ['EVAL', text, '1', 'k'];
  const obtain = script("redis.call('set', KEYS[1], 'a', 'px', 90000) return 1");
  const extendAndStore = script(
    "redis.call('set', 'other', 1) return redis.call('pexpire', KEYS[1], 90000)",
  );
  for (const [delayed, replies] of [
    [['PEXPIRE k 90000', 'DEL k'], '1 1'],
    [['PEXPIRE k 90000', 'PEXPIRE k 10'], '1 LATE'],
    [['PEXPIRE k 10000', 'DEL k'], '1 LATE'],
    [[obtain, 'DEL k'], '1 LATE'],
    [[extendAndStore, 'DEL k'], '1 LATE'],
  ] as const) {
    assertReplies(race({ fault: 'frozen', before: [lock], delayed }), replies);
  }
}

function refuseTakenLock(): void {
  const delayed = [lock, 'set k a nx', 'SETNX k a', 'KLOCK k a 60000', 'KLOCK k a 60000 session'];
  for (const fault of faults) {
    assertReplies(race({ fault, delayed, meanwhile: rivalsTurn }), 'null null 0 null null');
  }
  assertReplies([acquireDuringRelease('b')], 'null');
}

/** The release of this owner shares the turn of the late acquisition, so it isn't committed yet. */
function acquireDuringRelease(owner: string): Answer {
  const cluster = start();
  const [leader, node] = [cluster.node(2), cluster.node(3)];
  cluster.stall(3);
  const refused = node.open().say(lock);
  send(cluster.run(1_000), 1, `SET k ${owner}`);
  cluster.run(100);
  for (const each of cluster.nodes) each.holdsWrites = true;
  leader.open().say('DEL k');
  cluster.heal();
  cluster.run(200);
  for (const each of cluster.nodes) {
    each.holdsWrites = false;
    each.sync();
  }
  cluster.run(200);
  return refused;
}

function keepError(): void {
  const assertLate = (steps: Omit<Race, 'fault'>): void =>
    assertReplies(race({ fault: 'frozen', ...steps }), steps.delayed.map(() => 'LATE').join(' '));
  const script = ['EVAL', "return redis.call('set', KEYS[1], 'a', 'nx')", '1', 'k'];
  const others = ['SET k a NX GET', 'SET k a', 'MSETNX k a', 'KMLOCK 1 k a 60000', script];
  assertLate({
    delayed: [...others, 'KLOCK k a 60000 GET', 'KLOCK k a 60000 QUEUE 0'],
    meanwhile: rivalsTurn,
  });
  // No other owner has held the lock during the delay.
  assertLate({ delayed: [lock], meanwhile: [lock, 'DEL k'] });
  assertLate({ delayed: ['SET k 0 NX EX 60'], meanwhile: ['INCR k', 'DEL k'] });
  assertLate({ before: rivalsTurn, delayed: [lock], meanwhile: ['INCR k', 'DEL k'] });
  // The rival's turn is over before the request arrives, but the node hasn't heard of that.
  const cluster = start();
  const client = cluster.node(3).open();
  cluster.stall(3);
  for (const command of rivalsTurn) send(cluster.run(100), 1, command);
  cluster.run(300);
  const abandoned = client.say(lock);
  client.connection.endInput();
  cluster.run(500).heal();
  cluster.run(1_000);
  assertReplies([abandoned], 'LATE');
  keepErrorAfterFailover();
  keepErrorInPipeline();
  // The owner holds the lock.
  assertReplies([acquireDuringRelease('a')], 'LATE');
  assertLate({ delayed: ['KLOCK k a 60000'], meanwhile: [...rivalsTurn, 'KLOCK k a 60000'] });
}

/** After a connection has read that the lock is free, nil would take it back in time. */
function keepErrorInPipeline(): void {
  const cluster = start();
  const client = cluster.node(3).open();
  cluster.stall(3);
  const answers = [lock, lock, 'EXISTS k', lock].map((line) => client.say(line));
  cluster.run(1_000);
  for (const command of rivalsTurn) send(cluster, 1, command);
  cluster.run(100).heal();
  cluster.run(1_000);
  assertReplies(answers, 'null null 0 LATE');
}

/** The rival's turn is over before the request arrives, but the next leader learns that later. */
function keepErrorAfterFailover(): void {
  const cluster = start();
  const client = cluster.node(3).open();
  cluster.stall(3);
  send(cluster, 1, 'SET k b NX PX 60000');
  cluster.run(100).node(1).holdsWrites = true;
  cluster.node(2).open().say('DEL k');
  cluster.run(100).kill(2);
  cluster.node(1).holdsWrites = false;
  cluster.node(1).sync();
  const abandoned = client.say(lock);
  client.connection.endInput();
  cluster.run(1_000).heal();
  cluster.lead(1).run(1_000);
  assertReplies([abandoned], 'LATE');
}

/** Node 2 leads. The clock of node 3 has another origin, as that of a real process does. */
function start(): FreezingCluster {
  const cluster = new FreezingCluster();
  cluster.node(3).clock.micros += 3_600_000_000;
  cluster.lead(2).run(1_000);
  // The first request starts the leader's roll calls.
  send(cluster, 3, 'GET k');
  return cluster.run(500);
}

/** Returns the replies to the delayed commands. The fault ends after 1.1 s. */
function race(steps: Race, cluster = start()): readonly Answer[] {
  const { fault, before = [], delayed, meanwhile = [], atMs = 1_000 } = steps;
  const run = (commands: readonly Command[]): void => {
    for (const command of commands) {
      send(cluster, 1, command);
      cluster.settle();
    }
  };
  run(before);
  const clients = delayed.map((command) => [cluster.node(3).open(), command] as const);
  const sendAll = () => clients.map(([client, command]) => client.run(...wordsOf(command)));
  cluster.run(100);
  if (fault === 'frozen') cluster.freeze(3);
  else if (fault === 'stalled') cluster.stall(3);
  else cluster.isolate(3);
  const sent = fault === 'frozen' ? undefined : sendAll();
  cluster.run(atMs);
  run(meanwhile);
  cluster.run(1_100 - atMs).heal();
  const answers = sent ?? cluster.resume(3, sendAll);
  cluster.run(1_500);
  return answers;
}

function send(cluster: FreezingCluster, nodeId: number, command: Command): void {
  const client = cluster.node(nodeId).open();
  client.run(...wordsOf(command));
}

function wordsOf(command: Command): readonly string[] {
  return typeof command === 'string' ? command.split(' ') : command;
}
