import { expect, test } from 'vitest';
import {
  clockCorrectionMs,
  compareClocks,
  findPeerTokenWarning,
} from '../../src/cluster/peer-clocks.ts';
import { nodeOf } from '../commands/server/cluster-server.ts';

const nodesOf = (offsets: readonly (number | undefined)[], warningIds: readonly number[] = []) =>
  offsets.map((clockOffsetMs, at) =>
    nodeOf(at + 1, { clockOffsetMs, hasTokenWarning: warningIds.includes(at + 1) }),
  );

test.each([
  { offsets: [], suspectIds: [] },
  { offsets: [0, undefined, undefined], suspectIds: [] },
  { offsets: [0, 1_000, -1_000], suspectIds: [] },
  { offsets: [0, 1_001, 0], suspectIds: [2] },
  { offsets: [0, 9_000, undefined], suspectIds: [1, 2] },
  { offsets: [0, 9_000, -9_000], suspectIds: [1, 2, 3] },
  { offsets: [0, 0, 0, -9_000], suspectIds: [4] },
  { offsets: [0, 0, 9_000, 9_000, 9_000], suspectIds: [1, 2] },
])('the offsets $offsets make the nodes $suspectIds suspect', ({ offsets, suspectIds }) => {
  const comparison = compareClocks(nodesOf(offsets));
  expect(comparison.suspectIds).toEqual(suspectIds);
  expect(comparison.warning !== undefined).toBe(suspectIds.length > 0);
});

test.each([
  { offsets: [0, 900, 900], previousMs: 0, correctionMs: 0 },
  { offsets: [0, 0, 9_000], previousMs: 0, correctionMs: 0 },
  { offsets: [0, 9_000, 9_100], previousMs: 0, correctionMs: 9_000 },
  { offsets: [0, 0, -9_000, -9_000, -9_000], previousMs: 0, correctionMs: -9_000 },
  // The measurements vary a little.
  { offsets: [0, 9_007, 9_012], previousMs: 9_000, correctionMs: 9_000 },
  // No majority.
  { offsets: [0, 9_000, undefined], previousMs: 0, correctionMs: 0 },
  { offsets: [0, 9_000, -9_000], previousMs: 0, correctionMs: 0 },
  { offsets: [0, 8_500, undefined], previousMs: 9_000, correctionMs: 8_500 },
  { offsets: [0, undefined, undefined], previousMs: 9_000, correctionMs: 9_000 },
  // NTP has moved the clock gradually.
  { offsets: [0, 800, undefined], previousMs: 1_100, correctionMs: 0 },
])(
  'the offsets $offsets change a correction of $previousMs ms to $correctionMs ms',
  ({ offsets, previousMs, correctionMs }) => {
    expect(clockCorrectionMs(nodesOf(offsets), { self: 1, previousMs })).toBe(correctionMs);
  },
);

test('the node with the wrong clock gives the same warning as the others', () => {
  const { warning } = compareClocks(nodesOf([0, 9_000, 9_000]));
  expect(warning).toContain('the clock of node 1 is 9s behind the time on nodes 2 and 3; see');
  expect(compareClocks(nodesOf([-9_000, 0, 0])).warning).toBe(warning);
});

test('without a majority, the warning trusts no clock', () => {
  expect(compareClocks(nodesOf([0, 9_000])).warning).toContain('any of these clocks may be wrong');
});

test('the token warning names a slow or unmeasured clock, but no correct one', () => {
  expect(findPeerTokenWarning(nodesOf([0, -9_000, 0], [2]), 1)).toContain('clock of node 2');
  expect(findPeerTokenWarning(nodesOf([0, undefined, 0], [2]), 1)).toContain('clock of node 2');
  expect(findPeerTokenWarning(nodesOf([0, -9_000, -9_000], [2, 3]), 1)).toMatch(/^tokens are \D+$/);
});
