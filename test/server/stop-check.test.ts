import { expect, test } from 'vitest';
import type { ClusterGroup, ClusterNode } from '../../src/commands/server/cluster-view.ts';
import { findReasonToStay } from '../../src/server/stop-check.ts';

/** Asks node 1. Only the last partition has unreachable voters. */
function reasonWith(
  voters: number[],
  unreachable: number[],
  {
    brokenLink = [] as number[],
    learners = [] as number[],
    tlsFails = {} as Record<number, number[]>,
  } = {},
) {
  const unreachedBy = (nodeId: number) =>
    brokenLink.includes(nodeId) ? brokenLink.filter((id) => id !== nodeId) : [];
  const nodes = voters.map((nodeId) => ({
    nodeId,
    unreached: unreachedBy(nodeId),
    tlsFailures: new Map(tlsFails[nodeId]?.map((id) => [id, 'expired'])),
  }));
  const groups = [
    { voters, learners, unreachable: [] },
    { voters, learners, unreachable },
  ];
  return findReasonToStay({
    self: 1,
    nodes: () => nodes as unknown as ClusterNode[],
    groups: () => groups as unknown as ClusterGroup[],
  });
}

test.each([
  ['a healthy cluster', [1, 2, 3], []],
  ['five nodes of which one is down', [1, 2, 3, 4, 5], [4]],
  ['a cluster without a majority', [1, 2, 3], [2, 3]],
  ['a cluster in which it is the sick node', [1, 2, 3], [1]],
  ['a cluster in which it is a learner', [2, 3, 4], [4]],
  ['a cluster of one', [1], []],
  ['a cluster of two', [1, 2], []],
])('a node may leave %s', (_, voters, unreachable) => {
  expect(reasonWith(voters, unreachable)).toBeUndefined();
});

test.each([
  ['node 3', [1, 2, 3], [3]],
  ['node 2', [1, 2, 3, 4], [2]],
  ['nodes 2 and 5', [1, 2, 3, 4, 5], [2, 5]],
])('a node stays for the majority if it lacks %s of %j', (names, voters, unreachable) => {
  const reason = `the majority needs node 1, because ${names} can't vote`;
  expect(reasonWith(voters, unreachable)).toBe(reason);
});

test('a node stays if it is the only one that reaches a majority', () => {
  expect(reasonWith([1, 2, 3], [], { brokenLink: [2, 3] })).toContain("don't reach each other");
  expect(reasonWith([1, 2, 3, 4, 5], [], { brokenLink: [2, 3] })).toBeUndefined();
});

test('a node stays until a growing cluster can spare it', () => {
  expect(reasonWith([1, 2], [], { learners: [3] })).toContain("node 3 can't vote");
  expect(reasonWith([1], [], { learners: [2, 3] })).toContain("nodes 2 and 3 can't vote");
  expect(reasonWith([1], [], { learners: [2] })).toBeUndefined();
  expect(reasonWith([2, 3], [], { learners: [1] })).toBeUndefined();
  expect(reasonWith([1, 2, 3], [], { learners: [4] })).toBeUndefined();
});

test('a node stays if its certificates would keep it from a majority', () => {
  expect(reasonWith([1, 2, 3], [], { tlsFails: { 1: [2], 3: [1] } })).toBe(
    "node 1 couldn't rejoin, because new TLS connections fail from node 1 to 2, 3 to 1 (expired)",
  );
  expect(reasonWith([1, 2, 3], [], { tlsFails: { 3: [1, 2] } })).toBeUndefined();
});
