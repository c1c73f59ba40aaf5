import { describe, expect, test } from 'vitest';
import type { Member } from '../../src/cluster/member-record.ts';
import {
  type GroupView,
  type MembershipStep,
  nextMembership,
  peersToDial,
} from '../../src/cluster/membership.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { type ReplicaId, replicaOf } from '../../src/raft/types.ts';

const first = (nodeId: number): ReplicaId => replicaOf(nodeId, 1);

function member(nodeId: number, role: Member['role'] = 'voter', incarnation = 1): Member {
  return { nodeId, role, incarnation, address: `host${nodeId}:17379` };
}

const three = [first(1), first(2), first(3)];

interface Situation {
  readonly voters?: readonly ReplicaId[];
  readonly learners?: readonly ReplicaId[];
  readonly outgoing?: readonly ReplicaId[];
  /** The replicas that are unreachable or lag. All others are ready. */
  readonly unready?: readonly ReplicaId[];
}

/** Plans the next membership change of a group, which has three voters by default. */
function plan(members: readonly Member[], situation: Situation = {}): MembershipStep {
  const { voters = three, learners = [], outgoing = [], unready = [] } = situation;
  const recorded = new Map(members.map(({ nodeId, incarnation }) => [nodeId, incarnation]));
  const group: GroupView = {
    configuration: { voters, learners, outgoing },
    recordedIncarnationOf: (nodeId) => recorded.get(nodeId) || undefined,
    isReady: (id) => !unready.includes(id),
  };
  return nextMembership(group, members);
}

const nothing: MembershipStep = { next: undefined, waitsFor: [] };

describe('nextMembership', () => {
  test('proposes nothing while the group matches the recorded members', () => {
    expect(plan([member(1), member(2), member(3)])).toEqual(nothing);
  });

  test('proposes nothing without a record or during a joint change', () => {
    expect(plan([])).toEqual(nothing);
    expect(plan([member(1), member(2)], { outgoing: [first(1)] })).toEqual(nothing);
  });

  test('adds a new node as a learner, once its incarnation is recorded', () => {
    const founders = [member(1), member(2), member(3)];
    expect(plan([...founders, member(4, 'voter', 0)])).toEqual(nothing);
    expect(plan([...founders, member(4)], { unready: [first(4)] })).toEqual({
      next: { voters: three, learners: [first(4)] },
      waitsFor: [first(4)],
    });
  });

  test('promotes a learner only when it is ready', () => {
    const members = [member(1), member(2), member(3), member(4)];
    const learners = [first(4)];
    expect(plan(members, { learners, unready: [first(4)] })).toEqual({
      next: undefined,
      waitsFor: [first(4)],
    });
    expect(plan(members, { learners })).toEqual({
      next: { voters: [...three, first(4)], learners: [] },
      waitsFor: [],
    });
  });

  test('does not promote a member that should remain a learner', () => {
    const members = [member(1), member(2), member(3), member(4, 'learner')];
    expect(plan(members, { learners: [first(4)] })).toEqual(nothing);
  });

  test('treats a node that lost its data as a new replica; the old one votes until then', () => {
    const again = replicaOf(2, 2);
    const members = [member(1), member(2, 'voter', 2), member(3)];
    const learning = plan(members, { unready: [first(2), again] });
    expect(learning.next).toEqual({ voters: three, learners: [again] });
    expect(plan(members, { learners: [again], unready: [first(2)] }).next).toEqual({
      voters: [first(1), again, first(3)],
      learners: [],
    });
  });

  test('removes a learner of an earlier incarnation when the later one is recorded', () => {
    const members = [member(1), member(2), member(3), member(4, 'learner', 2)];
    const { next } = plan(members, { learners: [first(4)] });
    expect(next).toEqual({ voters: three, learners: [replicaOf(4, 2)] });
  });

  test('ignores a record of an older incarnation', () => {
    const voters = [first(1), replicaOf(2, 2), first(3)];
    expect(plan([member(1), member(2), member(3)], { voters })).toEqual(nothing);
  });

  test('does not remove a node while a majority of the remaining voters is not ready', () => {
    const members = [member(1), member(2), member(3, 'removed')];
    expect(plan(members, { unready: [first(2)] })).toEqual({
      next: undefined,
      waitsFor: [first(2)],
    });
    expect(plan(members).next).toEqual({ voters: [first(1), first(2)], learners: [] });
  });

  test('a learner is not promoted until a majority of the new voters is ready', () => {
    const members = [member(1), member(2), member(3), member(4)];
    const unready = [first(2), first(3)];
    const { next } = plan(members, { learners: [first(4)], unready });
    expect(next).toBeUndefined();
  });

  test('does not count the replica of a node that lost its data among the remaining voters', () => {
    const again = replicaOf(2, 2);
    const members = [member(1), member(2, 'voter', 2), member(3, 'removed')];
    // The old replica of node 2 is lost, and the new one still has to catch up.
    expect(plan(members, { unready: [first(2), again] })).toEqual({
      next: { voters: three, learners: [again] },
      waitsFor: [first(2), again],
    });
    expect(plan(members, { learners: [again], unready: [first(2)] }).next).toEqual({
      voters: [first(1), again],
      learners: [],
    });
  });

  test('removes a learner immediately', () => {
    const members = [member(1), member(2), member(3, 'removed')];
    const situation = { voters: [first(1), first(2)], learners: [first(3)], unready: [first(2)] };
    expect(plan(members, situation).next).toEqual({ voters: situation.voters, learners: [] });
  });

  test('never leaves a group without a voter', () => {
    const members = [member(1, 'removed'), member(2, 'learner')];
    expect(plan(members, { voters: [first(1)], learners: [first(2)] })).toEqual(nothing);
  });
});

describe('peersToDial', () => {
  /** `peersToDial` uses only the configuration of a group. */
  const partitionOf = (voters: readonly ReplicaId[], learners: readonly ReplicaId[] = []) =>
    ({ raft: { configuration: { voters, outgoing: [], learners } } }) as unknown as Partition;
  const dialled = (
    members: readonly Member[],
    known: readonly number[],
    ...partitions: readonly Partition[]
  ): readonly number[] => {
    const addresses = new Map(known.map((nodeId) => [nodeId, `host${nodeId}:17379`]));
    const callers = new Map<number, string>();
    const options = { members, known: addresses, callers, partitions, isBehind: false };
    return [...peersToDial(options).keys()].sort();
  };

  test('are those on record', () => {
    expect(
      dialled(
        three.map((_, at) => member(at + 1)),
        [1, 2, 3, 9],
        partitionOf(three),
      ),
    ).toEqual([1, 2, 3]);
  });

  test("includes the group's current members if the record is outdated", () => {
    const members = [member(1), member(2), member(3)];
    const groups = [partitionOf([first(3), first(4)], [first(5)]), partitionOf(three)];
    expect(dialled(members, [1, 3, 4, 5], ...groups)).toEqual([1, 2, 3, 4, 5]);
  });

  test('uses the last known addresses if the record is outdated', () => {
    const known = new Map([[2, 'elsewhere:1']]);
    const callers = new Map<number, string>();
    const options = { members: [member(1), member(2)], known, callers, partitions: [] };
    const peers = peersToDial({ ...options, isBehind: true });
    expect([...peers]).toEqual([
      [2, 'elsewhere:1'],
      [1, 'host1:17379'],
    ]);
    expect(peersToDial({ ...options, isBehind: false }).get(2)).toBe('host2:17379');
  });

  test('includes callers that are newer than the record', () => {
    const [known, callers] = [new Map([[2, 'host2:1']]), new Map([[7, 'host7:1']])];
    const dial = (members: readonly Member[], isBehind: boolean) => [
      ...peersToDial({ members, known, callers, partitions: [], isBehind }).keys(),
    ];
    expect(dial([], true)).toEqual([2, 7]);
    expect(dial([member(1), member(2)], false)).toEqual([1, 2, 7]);
  });

  test('includes removed nodes only as long as a group counts them as members', () => {
    const members = [member(1), member(2), member(3, 'removed')];
    expect(dialled(members, [1, 2, 3], partitionOf(three))).toEqual([1, 2, 3]);
    expect(dialled(members, [1, 2, 3], partitionOf(three.slice(0, 2)))).toEqual([1, 2]);
    // The removed node may lead this group, and then has to send its log to this node.
    expect(dialled(members, [1, 2, 3], partitionOf([]))).toEqual([1, 2, 3]);
  });
});
