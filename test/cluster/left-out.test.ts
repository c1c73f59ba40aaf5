import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { timing } from '../../src/base/timing.ts';
import { decodeControl } from '../../src/cluster/control-message.ts';
import { LeftOutNodes } from '../../src/cluster/left-out.ts';

function setUp() {
  const state = { nowMs: 0, isDown: true };
  const sent: unknown[] = [];
  const sendControl = (_to: number, body: Buffer) => sent.push(decodeControl(body)) > 0;
  const nodes = new LeftOutNodes(
    { nodeId: 1, monotonicMs: () => state.nowMs, sendControl },
    {
      health: { stateOf: () => (state.isDown ? 'down' : 'up'), isSteady: () => !state.isDown },
    },
  );
  const pass = (ms: number) => {
    state.nowMs += ms;
    nodes.tick();
    return sent.splice(0);
  };
  return { state, nodes, pass };
}

test('a node is told when it is back, and again after a new link, until a link has lasted', () => {
  const { state, nodes, pass } = setUp();
  nodes.add(2, ['a']);
  nodes.add(2, ['b', 'a']);
  expect(pass(10_000)).toEqual([]);
  state.isDown = false;
  expect(pass(50)).toEqual([{ kind: 'left-out', nodeId: 1, ageMs: 50, channels: ['a', 'b'] }]);
  expect(pass(50)).toEqual([]);
  nodes.linkUp(2);
  expect(pass(50)).toMatchObject([{ ageMs: 150 }]);
  pass(timing.steadyMs);
  nodes.linkUp(2);
  expect(pass(50)).toEqual([]);
});

test('too many channels stand for all subscribers', () => {
  const { state, nodes, pass } = setUp();
  nodes.add(2, ['x'.repeat(limits.peerQuestionBytesMax)]);
  nodes.add(2, ['a']);
  state.isDown = false;
  expect(pass(50)).toMatchObject([{ channels: [] }]);
});
