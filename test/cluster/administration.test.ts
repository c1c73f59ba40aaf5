import { expect, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { Administration } from '../../src/cluster/administration.ts';
import type { Cluster } from '../../src/cluster/cluster.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { nodeOf, type ReplicaId, replicaOf } from '../../src/raft/types.ts';
import { shownReply } from '../harness/small-client.ts';

type Change = Parameters<Administration['begin']>[0];

/** Node 1 of a cluster whose node 3 has diverged. Only the test changes the member record. */
function open(ids = [1, 2, 3]) {
  const state = { nowMs: 0, incarnation: 1, downId: 0, disputedIds: [] as number[] };
  const serves = vi.fn(() => true);
  const members = ids.map((nodeId) => ({ nodeId, role: 'voter', address: `host${nodeId}:1` }));
  const voters = ids.map((id) => replicaOf(id, 1));
  const configuration = { voters, outgoing: [], learners: [] };
  const raft = { leader: voters[0], term: 1, lastTerm: 1, configuration };
  const send = vi.fn();
  const cluster = {
    nodeId: 1,
    members,
    comparison: state,
    health: {
      incarnationOf: () => state.incarnation,
      stateOf: (id: number) => (id === 3 ? 'diverged' : 'up'),
      serves,
      acknowledges: (_: Partition, id: ReplicaId) => nodeOf(id) !== state.downId,
    },
    findLastError: () => 'connection refused',
    setMember: send,
    replace: send,
    transfer: send,
  };
  const administration = new Administration({
    cluster: cluster as unknown as Cluster,
    partitions: [{ id: 0, raft } as unknown as Partition],
    monotonicMs: () => state.nowMs,
  });
  const replies: unknown[] = [];
  return {
    state,
    serves,
    send,
    replies,
    begin: (change: Change) =>
      administration.begin(change, (reply) => replies.push(shownReply(reply))),
    recordRemoval: (id: number) => Object.assign(members[id - 1] ?? {}, { role: 'removed' }),
    stop: () => administration.stop(),
    wait: (ms: number = limits.clusterChangeMs) => {
      state.nowMs += ms;
      administration.tick();
    },
  };
}

test.each<[Change, RegExp]>([
  [{ kind: 'remove', nodeId: 1 }, /cannot remove itself/],
  [{ kind: 'remove', nodeId: 9 }, /not a member/],
  [{ kind: 'promote', nodeId: 9 }, /not a member/],
  [{ kind: 'replace', nodeId: 2 }, /only a diverged node/],
  [{ kind: 'add', nodeId: 4, address: 'host2:1' }, /the address of node 2/],
  [{ kind: 'transfer', nodeId: 2, partition: 7 }, /no partition 7/],
  [{ kind: 'transfer', nodeId: 9, partition: 'all' }, /not a voter/],
  [{ kind: 'transfer', nodeId: 3, partition: 0 }, /cannot lead/],
])('%j is refused, and reaches no leader', (change, reason) => {
  const { begin, wait, replies, send } = open();
  begin(change);
  wait(1_000);
  expect(replies).toEqual([expect.stringMatching(reason)]);
  expect(send).not.toHaveBeenCalled();
});

test('the removal of the last voter is refused', () => {
  const { begin, replies } = open([2]);
  begin({ kind: 'remove', nodeId: 2 });
  expect(replies).toEqual([expect.stringMatching(/last voter/)]);
});

test('the number of pending changes is limited', () => {
  const { begin, replies, send } = open();
  for (let at = 0; at <= limits.clusterChangesMax; at += 1) begin({ kind: 'remove', nodeId: 2 });
  expect(replies).toEqual([expect.stringMatching(/too many/)]);
  expect(send).toHaveBeenCalledTimes(limits.clusterChangesMax);
});

test('a removal is sent again only until it is recorded', () => {
  const { begin, wait, recordRemoval, send } = open();
  begin({ kind: 'remove', nodeId: 2 });
  wait(1_000);
  recordRemoval(2);
  wait(1_000);
  expect(send).toHaveBeenCalledTimes(2);
});

test.each([{ downId: 2 }, { disputedIds: [1, 2] }])(
  'a diverged node is no longer told to give up its data once the others have %j',
  (trouble) => {
    const { begin, wait, state, replies, send } = open();
    begin({ kind: 'replace', nodeId: 3 });
    Object.assign(state, trouble);
    wait(1_000);
    wait();
    expect(send.mock.calls).toEqual([[3, 1]]);
    expect(replies).toEqual([expect.stringMatching(/not taken effect.*connection refused/)]);
  },
);

test('a replacement waits while a partition changes its leader', () => {
  const { begin, wait, serves, replies, send } = open();
  serves.mockReturnValue(false);
  begin({ kind: 'replace', nodeId: 3 });
  wait(1_000);
  expect([replies, send.mock.calls]).toEqual([[], []]);
  serves.mockReturnValue(true);
  wait(1_000);
  expect([replies, send.mock.calls]).toEqual([[], [[3, 1]]]);
});

test('a replacement that finds no leader names that cause', () => {
  const { begin, wait, serves, replies } = open();
  serves.mockReturnValue(false);
  begin({ kind: 'replace', nodeId: 3 });
  wait();
  expect(replies).toEqual([expect.stringMatching(/not taken effect.*no working leader/)]);
});

test("a replacement succeeds with the node's next incarnation, and never addresses that", () => {
  const { begin, wait, state, replies, send } = open();
  begin({ kind: 'replace', nodeId: 3 });
  expect(replies).toEqual([]);
  state.incarnation = 2;
  wait(1_000);
  expect([replies, send.mock.calls]).toEqual([['OK'], [[3, 1]]]);
});

test.each([
  ['wait', /continues automatically/],
  ['stop', /the cluster completes the change/],
] as const)('after a %s, only a recorded removal is said to continue', (end, promise) => {
  const node = open();
  for (const nodeId of [2, 3]) node.begin({ kind: 'remove', nodeId });
  node.recordRemoval(2);
  node[end]();
  const [recorded, lost] = node.replies;
  expect(recorded).toMatch(promise);
  expect(lost).not.toMatch(promise);
  expect(lost).toMatch(/^ERR .*repeat the command/);
});
