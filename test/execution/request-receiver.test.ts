import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import type { Execution } from '../../src/execution/execution.ts';
import {
  decodeResponse,
  type PeerPort,
  type RequestSequence,
} from '../../src/execution/forwarding-protocol.ts';
import type { PartitionMap } from '../../src/execution/partition-map.ts';
import { RequestReceiver } from '../../src/execution/request-receiver.ts';
import type { ScriptGate } from '../../src/execution/script-gate.ts';
import { WaitClock } from '../../src/partition/log-clock.ts';
import { Outcome } from '../../src/partition/outcome.ts';
import { integer } from '../../src/resp/reply.ts';
import { plainReply, SmallCluster, tickMs } from '../routing/small-cluster.ts';
import { StillClock, turnBy } from '../scheduler/turn-clock.ts';

/** A leader in term 7 whose commands wait until the test releases their outcomes. */
function leader() {
  const answers: string[] = [];
  const outcomes: Outcome[] = [];
  const turn = turnBy(new StillClock());
  const clock = new WaitClock();
  const raft = { isLeader: true, term: 7 };
  const context = {
    partition: { id: 1, servingTerm: 7, raft },
    queue: { dropNode: () => undefined },
  };
  const meta = { partition: { scriptsIndex: 0 } };
  const cluster = {
    leaderOf: () => 1,
    sendReply: (_nodeId: number, body: Buffer) => answers.push(decodeResponse(body).answer.kind),
  };
  const execution = {
    run: () => {
      const outcome = new Outcome(integer(1), 1);
      outcomes.push(outcome);
      return outcome;
    },
    forgetNode: () => undefined,
  };
  // The cast is safe: the receiver uses only these properties of its dependencies.
  const receiver = new RequestReceiver({
    cluster: cluster as unknown as PeerPort,
    partitions: { all: [meta, context], meta, get: () => context } as unknown as PartitionMap,
    execution: execution as unknown as Execution,
    gate: { mayRun: () => true } as unknown as ScriptGate,
    turn,
    clock,
  });
  const ask = (id: number, isSlow = false, sequence?: RequestSequence): Outcome | undefined => {
    const work = { kind: 'unwatch', watchId: 1 } as const;
    receiver.receive(2, {
      startId: 'one',
      id,
      partition: 1,
      term: 7,
      isSlow,
      scriptsIndex: 0,
      sequence,
      work,
    });
    return outcomes.at(-1);
  };
  return { ask, answers, clock, outcomes, receiver, turn };
}

test('a slow request runs at the end of the turn, and does not delay later ones', () => {
  const { ask, outcomes, turn } = leader();
  ask(1, true);
  expect(outcomes.length).toBe(0);
  ask(2)?.release();
  expect(outcomes.length).toBe(1);
  turn.runWaiting();
  expect(outcomes.length).toBe(2);
});

test('a slow request without a receipt does not run after its link has broken', () => {
  const { ask, outcomes, receiver, turn } = leader();
  ask(1, true);
  receiver.linkDown(2);
  ask(2, true);
  turn.runWaiting();
  expect(outcomes.length).toBe(1);
});

test.each([
  ['still runs after its link has broken', { oldestId: 1, isFence: false }, 2],
  ['does not run after a fence', { oldestId: 1, isFence: true }, 1],
  ['does not run once its node has given it up', { oldestId: 2, isFence: false }, 1],
])('a slow request with a receipt %s', (_, next, count) => {
  const { ask, outcomes, receiver, turn } = leader();
  ask(1, true, { previousId: 0, oldestId: 1, isFence: false });
  receiver.linkDown(2);
  ask(2, false, { previousId: 0, ...next });
  turn.runWaiting();
  expect(outcomes.length).toBe(count);
});

test('a slow request that has waited too long is refused', () => {
  const { ask, answers, clock, outcomes, receiver, turn } = leader();
  ask(1, true);
  clock.nowMs = limits.leaderWaitMs;
  ask(2, true);
  receiver.tick();
  turn.runWaiting();
  turn.runWaiting();
  expect(answers).toEqual(['done']);
  expect(outcomes.length).toBe(1);
});

test('a request that takes too long gets no reply, and the leader remains the leader', () => {
  const { ask, answers } = leader();
  ask(1)?.lose('late', 'no majority replied in time');
  expect(answers).toEqual([]);
  ask(2)?.release();
  expect(answers).toEqual(['done']);
});

test('a dropped request runs again while the leader keeps its term', () => {
  const { ask, answers, outcomes, receiver } = leader();
  ask(1)?.lose('dropped', 'the leader was lost');
  expect([answers, outcomes.length]).toEqual([[], 1]);
  receiver.pump();
  outcomes[1]?.release();
  expect(answers).toEqual(['done']);
});

test('a request whose entry may be lost is reported as lost', () => {
  const { ask, answers } = leader();
  ask(1)?.lose('unknown', 'the leader was lost');
  expect(answers).toEqual(['lost']);
});

describe('a reply that is too large for a link', () => {
  test('becomes an error, and all other requests get their replies', () => {
    const cluster = new SmallCluster().lead(1);
    const value = 'v'.repeat(limits.peerPieceBytesMax);
    cluster.node(1).open().run('SET', 'large', value);
    cluster.settle();
    cluster.replyBytesMax = limits.peerPieceBytesMax;
    const lines = ['APPEND k 1', 'GET large', 'GET k', 'GETSET large small', 'GET large'];
    const outcomes = lines.map((line) => cluster.node(2).open().say(line));
    cluster.settle();
    const tooLarge = expect.stringMatching(/^ERR the command ran, but its reply is too large/);
    expect(outcomes.map(plainReply)).toEqual([1, tooLarge, '1', tooLarge, 'small']);
  });

  test('is recovered like any other if the link is down', () => {
    const cluster = new SmallCluster().lead(1);
    cluster.replyBytesMax = 0;
    const outcome = cluster.node(2).open().say('APPEND k 1');
    cluster.settle();
    cluster.replyBytesMax = Number.POSITIVE_INFINITY;
    cluster.run(4 * tickMs);
    expect(plainReply(outcome)).toBe(1);
  });
});
