import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { timing } from '../../src/base/timing.ts';
import { decodeControl } from '../../src/cluster/control-message.ts';
import { PeerQuestions } from '../../src/cluster/peer-questions.ts';
import { countSubscribers } from '../../src/cluster/subscriber-counts.ts';
import { replicaOf } from '../../src/raft/types.ts';
import { array, bulk, integer, type Reply } from '../../src/resp/reply.ts';

const ids = [1, 2, 3];

/** Three nodes. Node n has 10^n subscribers of the channel `a`. */
function threeNodes() {
  const state = { nowMs: 0, down: new Set<number>(), inFlight: [] as [number, Buffer][] };
  const [leftOut, stopped] = [new Set<number>(), new Set<number>()];
  const isStopped = (id: number) => stopped.has(id);
  const health = {
    stateOf: (id: number) => (state.down.has(id) ? ('down' as const) : ('up' as const)),
  };
  const voters = ids.map((id) => replicaOf(id, 1));
  const nodes = ids.map((nodeId) => {
    const options = {
      nodeId,
      answerOf: (_topic: string, channels: readonly string[]) =>
        channels.map((channel) => (channel === 'a' ? 10 ** nodeId : 0)),
      monotonicMs: () => state.nowMs,
      sendControl: (to: number, body: Buffer) => state.inFlight.push([to, body]) > 0,
      onProgress: () => {},
    };
    return new PeerQuestions(options, {
      peers: new Map(ids.map((id) => [id, ''])),
      health,
    });
  });
  const pass = (ms: number) => {
    state.nowMs += ms;
    nodes[0]?.tick();
    for (let next = state.inFlight.shift(); next; next = state.inFlight.shift()) {
      const [node, message] = [nodes[next[0] - 1], decodeControl(next[1])];
      if (state.down.has(next[0])) continue;
      if (message.kind === 'question') node?.answer(message);
      if (message.kind === 'answer') node?.receive(message);
    }
  };
  const count = (...channels: string[]) => {
    const replies: Reply[] = [];
    const [questions] = nodes;
    const done = (reply: Reply) => replies.push(reply);
    if (questions) countSubscribers({ questions, leftOut, isStopped }, voters, channels, done);
    return replies;
  };
  return { state, pass, count, leftOut, stopped };
}

const countOf = (count: number) => [array([bulk('a'), integer(count)])];

test('the counts of all nodes are added up, by channel', () => {
  const { pass, count } = threeNodes();
  const replies = count('b', 'a');
  pass(0);
  expect(replies).toEqual([array([bulk('b'), integer(0), bulk('a'), integer(1_110)])]);
});

test('a lost question is repeated', () => {
  const { state, pass, count } = threeNodes();
  const replies = count('a');
  state.inFlight.pop();
  pass(0);
  expect(replies).toEqual([]);
  pass(timing.controlRetryMs);
  expect(replies).toEqual(countOf(1_110));
});

const failure = [{ kind: 'error', text: expect.stringMatching(/^CLUSTERDOWN/) }];

test.each([
  { outcome: 'is counted if it returns in time', returns: true, expected: countOf(1_110) },
  { outcome: 'makes the count fail', returns: false, expected: failure },
])('an unreachable node $outcome', ({ returns, expected }) => {
  const { state, pass, count } = threeNodes();
  state.down.add(3);
  const replies = count('a');
  pass(limits.leaderWaitMs / 2);
  if (returns) state.down.clear();
  pass(timing.controlRetryMs);
  pass(limits.leaderWaitMs);
  expect(replies).toMatchObject(expected);
});

test('after a timeout, counts fail without a wait until the node has been back', () => {
  const { state, pass, count } = threeNodes();
  const countWithin = (ms: number) => {
    const replies = count('a');
    pass(0);
    pass(ms);
    return replies;
  };
  state.down.add(3);
  expect(countWithin(limits.leaderWaitMs)).toMatchObject(failure);
  expect(countWithin(0)).toMatchObject(failure);
  state.down.clear();
  expect(countWithin(0)).toEqual(countOf(1_110));
  state.down.add(3);
  expect(countWithin(0)).toEqual([]);
});

test('the subscribers of a node that seems to have stopped do not count, and it is told so', () => {
  const { state, pass, count, leftOut, stopped } = threeNodes();
  state.down.add(3);
  stopped.add(3);
  const replies = count('a');
  pass(0);
  expect([replies, [...leftOut]]).toEqual([countOf(110), [3]]);
});

test('a node without a majority returns an error instead of its own count', () => {
  const { state, pass, count, stopped } = threeNodes();
  state.down.add(2).add(3);
  stopped.add(2).add(3);
  const replies = count('a');
  pass(limits.leaderWaitMs);
  expect(replies).toMatchObject(failure);
});

test('the channels that are being counted have a limit', () => {
  const { pass, count } = threeNodes();
  const long = 'x'.repeat(limits.peerQuestionBytesMax / 2);
  expect([count(long), count(long)]).toMatchObject([[], [{ kind: 'error' }]]);
  pass(0);
  expect(count(long)).toEqual([]);
});
