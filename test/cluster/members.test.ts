import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { timing } from '../../src/base/timing.ts';
import { protocolVersions } from '../../src/base/versions.ts';
import { Administration } from '../../src/cluster/administration.ts';
import { Cluster, type ClusterDependencies } from '../../src/cluster/cluster.ts';
import { memberDb, memberKey, membersOf, memberValue } from '../../src/cluster/member-record.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { NEVER } from '../../src/keyspace/lease.ts';
import { emptyStatus } from '../../src/node/status.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { StateSamples } from '../../src/partition/state-samples.ts';
import { NO_REPLICA, nodeOf, type ReplicaId, replicaOf } from '../../src/raft/types.ts';
import { OK, type Reply } from '../../src/resp/reply.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';

function recordOf(nodeIds: readonly number[]) {
  const committed = new CommittedState(limits.databaseCount);
  const keyspace = new Keyspace(committed, { leaseGuardPercent: 1 });
  let index = 0;
  const commit = (): void => {
    index += 1;
    keyspace.seal(index);
    keyspace.commit(index, 0);
  };
  for (const nodeId of nodeIds) {
    const value = memberValue({ role: 'voter', incarnation: 1, address: `host${nodeId}:1` });
    keyspace.put(memberDb, memberKey(nodeId), value, NEVER);
  }
  commit();
  return { committed, keyspace, commit };
}

interface Clock {
  readonly nowMs: number;
  /** The time of the last contact with every peer. Defaults to now. */
  readonly heardMs?: number;
}

function clusterOf(
  partitions: readonly Partition[],
  clock: Clock = { nowMs: 0 },
  more: Partial<ClusterDependencies> = {},
): Cluster {
  for (const partition of partitions) Object.assign(partition, { peerInterests: new Map() });
  for (const partition of partitions) Object.assign(partition, { samples: new StateSamples() });
  return new Cluster({
    clusterId: 'c0'.repeat(16),
    nodeId: 1,
    incarnation: 1,
    partitions,
    peers: new Map([[1, 'host1:1']]),
    memoryBytesMax: () => 2 ** 30,
    clientAddress: () => '',
    monotonicMs: () => clock.nowMs,
    lastHeardMs: () => clock.heardMs ?? clock.nowMs,
    diskTimes: () => emptyStatus.diskTimes,
    sendControl: () => true,
    catchUpWithMeta: (done) => done(),
    onPeers: () => undefined,
    onProgress: () => undefined,
    log: () => undefined,
    ...more,
  });
}

function hello(nodeId: number, incarnation: number): PeerHello {
  const who = { clusterId: 'c0'.repeat(16), nodeId, incarnation, protocolVersions };
  return { ...who, partitionCount: 1, peers: [], clientAddress: '' };
}

/** Brings up both links to a healthy peer. */
function connect(cluster: Cluster, peer: PeerHello): void {
  cluster.linkUp(peer, 'dialled');
  cluster.linkUp(peer, 'incoming');
  const reached = [1, 2, 3, 4, 5];
  cluster.health.receive(peer.nodeId, {
    disk: 'ok',
    diskPeakMs: 0,
    reached,
    laggards: new Map(),
    interest: 'nothing',
  });
}

/** The leader of the meta group, with the state that membership requests use. */
function leaderOfMeta(memberCount: number) {
  const ids = Array.from({ length: memberCount }, (_, at) => at + 1);
  const { committed, keyspace, commit } = recordOf(ids);
  const configuration = { voters: [], outgoing: [], learners: [] };
  // Membership requests use only these properties of a group.
  const raft = { self: replicaOf(1, 1), configuration, lastIndex: 1, progress: () => [] };
  const proposeConfiguration = () => undefined;
  const meta = { id: 0, ready: true, keyspace, raft, proposeConfiguration };
  const partitions = [meta as unknown as Partition];
  const cluster = clusterOf(partitions);
  const administration = new Administration({ cluster, partitions, monotonicMs: () => 0 });
  const roleOf = (nodeId: number) =>
    membersOf(committed).find((one) => one.nodeId === nodeId)?.role;
  const addressOf = (nodeId: number) =>
    membersOf(committed).find((one) => one.nodeId === nodeId)?.address;
  return { cluster, administration, commit, roleOf, addressOf };
}

test('a cluster uses a new protocol version only after its last member has been upgraded', () => {
  const peers = new Map([1, 2, 3].map((nodeId) => [nodeId, `host${nodeId}:1`]));
  const cluster = clusterOf([], undefined, { peers });
  const { oldest, current } = protocolVersions;
  expect(cluster.protocolVersion).toBe(oldest);
  connect(cluster, { ...hello(2, 1), protocolVersions: { oldest: 1, current: current + 1 } });
  connect(cluster, { ...hello(3, 1), protocolVersions: { oldest: 1, current: oldest } });
  expect(cluster.protocolVersion).toBe(oldest);
  connect(cluster, hello(3, 1));
  expect(cluster.protocolVersion).toBe(current);
});

test('a cluster whose members are all upgraded stores no version, and still accepts 0.11.0', () => {
  const { keyspace, commit } = recordOf([1, 2]);
  const peers = new Map([1, 2].map((nodeId) => [nodeId, `host${nodeId}:1`]));
  const raft = { lastIndex: 1, transferring: true, configuration: { voters: [] } };
  const meta = { id: 0, ready: true, keyspace, raft } as unknown as Partition;
  const cluster = clusterOf([meta], undefined, { peers });
  connect(cluster, hello(2, 1));
  cluster.maintain();
  commit();
  expect(cluster.protocolVersion).toBe(17);
  expect(keyspace.find(memberDb, 'protocol-version')).toBeUndefined();
  expect(cluster.hello().protocolVersions).toEqual({ oldest: 16, current: 17 });
  connect(cluster, { ...hello(2, 1), protocolVersions: { oldest: 16, current: 16 } });
  expect(cluster.protocolVersion).toBe(16);
});

test('a restarted node soon gets its slots back, unless it was away for long', () => {
  const clock = { nowMs: 0 };
  const voters = [1, 2, 3].map((nodeId) => replicaOf(nodeId, 1));
  const [, second, third] = voters;
  const configuration = { voters, outgoing: [], learners: [] };
  const { keyspace } = recordOf([1, 2, 3]);
  const raft = { leader: third, configuration, lastIndex: 1 };
  const [meta, first, last] = [0, 1, 2].map(
    (id) => ({ id, keyspace, raft }) as unknown as Partition,
  );
  const clusters = [
    [meta, first, last],
    [meta, first],
  ].map((partitions) => clusterOf(partitions as Partition[], clock));
  const ownersAt = (nowMs: number) => {
    clock.nowMs = nowMs;
    for (const each of clusters) each.maintain();
    return clusters.map((each) => each.ownerOf(first as Partition));
  };
  for (const each of clusters) connect(each, hello(2, 1));
  // Node 2 may have led until node 1 started.
  expect(ownersAt(timing.acceptMs)).toEqual([2, 3]);
  expect(ownersAt(timing.leaderReturnMs)).toEqual([3, 3]);
  raft.leader = second;
  expect(ownersAt(20_000)).toEqual([2, 2]);
  raft.leader = NO_REPLICA;
  expect(ownersAt(21_000)).toEqual([2, 0]);
  for (const each of clusters) each.health.linkDown(2, 'dialled');
  raft.leader = third;
  expect(ownersAt(22_000)).toEqual([3, 3]);
  for (const each of clusters) connect(each, hello(2, 1));
  expect(ownersAt(22_000 + timing.acceptMs - 1)).toEqual([3, 3]);
  // With one partition, leadership doesn't return.
  expect(ownersAt(22_000 + timing.acceptMs)).toEqual([2, 3]);
  expect(ownersAt(20_000 + timing.leaderReturnMs)).toEqual([3, 3]);
});

test('adding a node that already votes does not remove its vote', () => {
  const { administration, commit, roleOf } = leaderOfMeta(3);
  administration.begin({ kind: 'add', nodeId: 2, address: 'host2:1' }, () => undefined);
  commit();
  expect(roleOf(2)).toBe('voter');
});

test('a reachable member keeps its address, whatever address a request names', () => {
  const { administration, cluster, commit, addressOf } = leaderOfMeta(3);
  const replies: Reply[] = [];
  const move = { nodeId: 2, address: 'mistyped:9' } as const;
  administration.begin({ kind: 'add', ...move }, (reply) => replies.push(reply));
  cluster.setMember({ kind: 'member', role: 'learner', ...move });
  commit();
  const text = 'ERR node 2 is already a member, at host2:1; stop it to move it';
  expect(replies).toMatchObject([{ kind: 'error', text }]);
  expect(addressOf(2)).toBe('host2:1');
});

test('the last voter cannot be removed, even if two removals arrive together', () => {
  const { cluster, commit, roleOf } = leaderOfMeta(2);
  cluster.setMember({ kind: 'member', nodeId: 1, role: 'removed', address: '' });
  cluster.setMember({ kind: 'member', nodeId: 2, role: 'removed', address: '' });
  commit();
  expect([1, 2].map(roleOf)).toEqual(['removed', 'voter']);
});

test('adding a node succeeds only once the node is recorded with the requested address', () => {
  const { committed, keyspace, commit } = recordOf([1, 2, 3]);
  const voters = [1, 2, 3].map((nodeId) => replicaOf(nodeId, 1));
  const configuration = { voters, outgoing: [], learners: [] };
  // Checking whether a change is complete uses only these properties of a group.
  const raft = { leader: voters[0], lastTerm: 1, term: 1, configuration };
  const partitions = [{ id: 0, ready: true, keyspace, raft } as unknown as Partition];
  // Node 2 is down, and is about to start with another address.
  const cluster = clusterOf(partitions, { nowMs: 2 * timing.silentMs, heardMs: 0 });
  const administration = new Administration({ cluster, partitions, monotonicMs: () => 0 });
  const replies: Reply[] = [];
  const answer = (reply: Reply): void => void replies.push(reply);
  cluster.setMember({ kind: 'member', nodeId: 3, role: 'removed', address: '' });
  commit();
  // The groups still include node 3. For node 2, only the address differs.
  administration.begin({ kind: 'add', nodeId: 3, address: 'host3:1' }, answer);
  administration.begin({ kind: 'add', nodeId: 2, address: 'host2:9' }, answer);
  expect(replies).toEqual([]);
  commit();
  administration.tick();
  expect(replies).toEqual([OK, OK]);
  expect(membersOf(committed).map(({ address }) => address)).toEqual([
    'host1:1',
    'host2:9',
    'host3:1',
  ]);
});

test('a removal is reported only once the last configuration is committed', () => {
  const { keyspace, commit } = recordOf([1, 2, 3]);
  const [before, voters] = [
    [1, 2, 3],
    [1, 2],
  ].map((ids) => ids.map((id) => replicaOf(id, 1)));
  const joint = { voters, outgoing: before, learners: [] };
  // Checking whether a change is complete uses only these properties of a group.
  const raft = {
    leader: replicaOf(1, 1),
    lastTerm: 1,
    term: 1,
    configuration: joint,
    changing: true,
  };
  const partitions = [{ id: 0, ready: true, keyspace, raft } as unknown as Partition];
  const cluster = clusterOf(partitions);
  const administration = new Administration({ cluster, partitions, monotonicMs: () => 0 });
  const replies: Reply[] = [];
  administration.begin({ kind: 'remove', nodeId: 3 }, (reply) => void replies.push(reply));
  commit();
  const repliesAfter = (change: Partial<typeof raft>): readonly Reply[] => {
    Object.assign(raft, change);
    administration.tick();
    return replies;
  };
  expect(repliesAfter({ changing: false })).toEqual([]);
  // A new leader could still replace this entry, and would then need the vote of node 3.
  expect(repliesAfter({ configuration: { ...joint, outgoing: [] }, changing: true })).toEqual([]);
  expect(repliesAfter({ changing: false })).toEqual([OK]);
});

test('a removal that an operator has cancelled is not requested again', () => {
  const { committed, keyspace, commit } = recordOf([1, 2, 3]);
  const voters = [1, 2, 3].map((nodeId) => replicaOf(nodeId, 1));
  const configuration = { voters, outgoing: [], learners: [] };
  // Checking whether a change is complete uses only these properties of a group.
  const raft = { leader: voters[0], lastTerm: 1, term: 1, configuration };
  const partitions = [{ id: 0, ready: true, keyspace, raft } as unknown as Partition];
  const clock = { nowMs: 0 };
  const cluster = clusterOf(partitions, clock);
  const administration = new Administration({
    cluster,
    partitions,
    monotonicMs: () => clock.nowMs,
  });
  const replies: string[] = [];
  const begin = (name: string, change: Parameters<Administration['begin']>[0]): void => {
    const answer = (reply: Reply): void => {
      replies.push(`${name}: ${reply === OK ? 'OK' : JSON.stringify(reply)}`);
    };
    administration.begin(change, answer);
    commit();
    clock.nowMs += 2_000;
    administration.tick();
    commit();
  };
  // The leaders wait with the removal, because another node is down.
  begin('remove', { kind: 'remove', nodeId: 2 });
  begin('again', { kind: 'remove', nodeId: 2 });
  expect(replies).toEqual([]);
  begin('add', { kind: 'add', nodeId: 2, address: 'host2:1' });
  begin('promote', { kind: 'promote', nodeId: 2 });
  expect(replies).toEqual([
    expect.stringMatching(/^remove: .*a later change/),
    expect.stringMatching(/^again: .*a later change/),
    'add: OK',
    'promote: OK',
  ]);
  expect(membersOf(committed)[1]).toMatchObject({ nodeId: 2, role: 'voter' });
});

/**
 * Node 1 leads this partition and is its first leader. Both other nodes have been reachable for a
 * long time.
 */
function leaderOfOne(id: number) {
  const clock = { nowMs: 0 };
  const { keyspace } = recordOf([1, 2, 3]);
  const voters = [1, 2, 3].map((nodeId) => replicaOf(nodeId, 1));
  const configuration = { voters, outgoing: [], learners: [] };
  const progress = voters.slice(1).map((each) => {
    return { id: each, state: 'replicate', isActive: true, isCaughtUp: true };
  });
  const targets: number[] = [];
  const raft = {
    self: voters[0],
    leader: voters[0],
    configuration,
    progress: () => progress,
    transferLeadership: (to: ReplicaId) => targets.push(nodeOf(to)),
  };
  // A leadership transfer uses only these properties of a group.
  const other = { id: 0, ready: false, keyspace, raft };
  const led = { id, ready: true, keyspace, raft, proposeConfiguration: () => undefined };
  const partitions = [...Array(id).fill(other), led] as unknown as Partition[];
  const cluster = clusterOf(partitions, clock);
  for (const nodeId of [2, 3]) connect(cluster, hello(nodeId, 1));
  clock.nowMs = timing.steadyMs;
  return { cluster, partitions, targets, raft, clock };
}

test('an operator moves leadership to a node once, not again after it has moved back', () => {
  // By default, node 1 should lead this partition.
  const { cluster, targets } = leaderOfOne(3);
  cluster.transfer(3, 2);
  // The first transfer failed and the second one succeeded. Later, the leadership moved back.
  for (let look = 0; look < 3; look += 1) cluster.maintain();
  expect(targets).toEqual([2, 2]);
});

test('a leader counts the losses that it saw as a follower, and its failed transfers', () => {
  // By default, node 3 should lead this partition.
  const { cluster, targets, raft, clock } = leaderOfOne(2);
  for (const nodeId of [3, 2, 3, 1]) {
    raft.leader = replicaOf(nodeId, 1);
    cluster.checkHealth();
  }
  const transferCountAfter = (ms: number): number => {
    clock.nowMs += ms;
    cluster.maintain();
    cluster.checkHealth();
    return targets.length;
  };
  expect([11_999, 1, 47_999, 1].map(transferCountAfter)).toEqual([0, 1, 1, 2]);
});

test('an operator who wants a leader to stay can pin it with a transfer to itself', () => {
  // By default, node 2 should lead this partition.
  const { cluster, partitions, targets } = leaderOfOne(1);
  const administration = new Administration({ cluster, partitions, monotonicMs: () => 0 });
  const replies: Reply[] = [];
  const stay = { kind: 'transfer', partition: 1, nodeId: 1 } as const;
  administration.begin(stay, (reply) => replies.push(reply));
  cluster.maintain();
  expect([replies, targets]).toEqual([[OK], []]);
});

test('a node dials callers that are newer than its record', () => {
  const { keyspace, commit } = recordOf([1, 2, 3]);
  const voters = [1, 2].map((nodeId) => replicaOf(nodeId, 1));
  const configuration = { voters, outgoing: [], learners: [] };
  const raft = { self: voters[0], leader: voters[1], configuration, lastIndex: 1 };
  // Applying the record uses only these properties of a group.
  const meta = { id: 0, ready: false, keyspace, raft, appliedIndex: 1 } as unknown as Partition;
  const cluster = clusterOf([meta]);
  const record = (incarnation: number): void => {
    const value = memberValue({ role: 'removed', incarnation, address: 'host3:1' });
    keyspace.put(memberDb, memberKey(3), value, NEVER);
    commit();
    cluster.maintain();
  };
  record(1);
  expect([...cluster.peers.keys()]).toEqual([1, 2]);
  for (const nodeId of [3, 7]) {
    const peers = [{ nodeId, address: `host${nodeId}:1` }];
    cluster.linkUp({ ...hello(nodeId, 2), peers }, 'incoming');
  }
  cluster.maintain();
  // Node 2 is reachable, but only the leader can update the record.
  expect([...cluster.peers.keys()]).toEqual([1, 2, 3, 7]);
  record(2);
  expect([...cluster.peers.keys()]).toEqual([1, 2, 7]);
});

test('a repeated promotion does not add a removed node again', () => {
  const { cluster, commit, roleOf } = leaderOfMeta(3);
  cluster.setMember({ kind: 'member', nodeId: 3, role: 'removed', address: '' });
  commit();
  cluster.setMember({ kind: 'member', nodeId: 3, role: 'voter', address: '' });
  commit();
  expect(roleOf(3)).toBe('removed');
  cluster.setMember({ kind: 'member', nodeId: 3, role: 'learner', address: '' });
  commit();
  expect(roleOf(3)).toBe('learner');
});

test('the number of members is limited to what an introduction can list', () => {
  const { administration, cluster, commit, roleOf } = leaderOfMeta(limits.peerCountMax);
  const replies: Reply[] = [];
  const add = { kind: 'add', nodeId: 99, address: 'host99:1' } as const;
  administration.begin(add, (reply) => replies.push(reply));
  expect(replies).toMatchObject([{ kind: 'error', text: 'ERR a cluster has at most 64 nodes' }]);
  cluster.setMember({ kind: 'member', nodeId: 99, role: 'learner', address: 'host99:1' });
  commit();
  expect(roleOf(99)).toBeUndefined();
});

test('a replica becomes a member only after its incarnation is recorded', () => {
  const { committed, keyspace, commit } = recordOf([1, 2, 3]);
  const proposed: unknown[] = [];
  const voters = [1, 2, 3].map((nodeId) => replicaOf(nodeId, 1));
  const configuration = { voters, outgoing: [], learners: [] };
  const follower = { state: 'replicate', isActive: true, isLearner: false, matchIndex: 9 };
  const progress = voters.slice(1).map((id) => ({ ...follower, id, nextIndex: 10 }));
  const raft = {
    self: voters[0],
    leader: voters[0],
    configuration,
    lastIndex: 9,
    progress: () => progress,
  };
  const meta = { id: 0, ready: false, keyspace, raft };
  const group = {
    id: 1,
    ready: true,
    keyspace,
    raft,
    proposeConfiguration: (next: unknown) => void proposed.push(next),
  };
  // `maintain()` uses only these properties of a group.
  const partitions = [meta, group].map((each) => each as unknown as Partition);
  const cluster = clusterOf(partitions);
  connect(cluster, hello(3, 2));
  cluster.maintain();
  expect(proposed).toEqual([]);
  const value = memberValue({ role: 'voter', incarnation: 2, address: 'host3:1' });
  keyspace.put(memberDb, memberKey(3), value, NEVER);
  commit();
  expect(membersOf(committed)[2]?.incarnation).toBe(2);
  cluster.maintain();
  expect(proposed).toEqual([{ voters, learners: [replicaOf(3, 2)] }]);
});

test('a node is not removed if one of the other two has just lost its data', () => {
  const { keyspace, commit } = recordOf([1, 2, 3]);
  const voters = [1, 2, 3].map((nodeId) => replicaOf(nodeId, 1));
  const proposed: unknown[] = [];
  // The leader learned less than an election timeout ago that node 2 lost its replica.
  const progress = voters.slice(1).map((id) => ({ id, isActive: true, isCaughtUp: true }));
  const raft = {
    self: voters[0],
    isLeader: true,
    progress: () => progress,
    configuration: { voters, outgoing: [], learners: [] },
  };
  const proposeConfiguration = (next: unknown) => void proposed.push(next);
  // `maintain()` uses only these properties of a group.
  const meta = { id: 0, ready: true, keyspace, raft, proposeConfiguration } as unknown as Partition;
  const cluster = clusterOf([meta]);
  for (const nodeId of [2, 3]) connect(cluster, hello(nodeId, 1));
  cluster.setMember({ kind: 'member', nodeId: 3, role: 'removed', address: '' });
  commit();
  cluster.health.linkDown(2, 'dialled');
  cluster.maintain();
  expect([proposed, cluster.reasonsToWait(meta)]).toEqual([[], ['node 2 is unreachable']]);
  connect(cluster, hello(2, 2));
  cluster.maintain();
  expect([proposed, cluster.reasonsToWait(meta)]).toEqual([[], ['node 2 lost its data']]);
});

test('adding a node before the founders are recorded fails, and can be retried', () => {
  const { cluster, commit, roleOf } = leaderOfMeta(0);
  const add = { kind: 'member', nodeId: 4, role: 'learner', address: 'host4:1' } as const;
  cluster.setMember(add);
  commit();
  expect(roleOf(4)).toBeUndefined();
  cluster.maintain();
  commit();
  cluster.setMember(add);
  commit();
  expect(roleOf(1)).toBe('voter');
  expect(roleOf(4)).toBe('learner');
});

test('outdated information about a node does not revert a change in flight', () => {
  const { cluster, commit, roleOf } = leaderOfMeta(3);
  connect(cluster, hello(3, 2));
  cluster.setMember({ kind: 'member', nodeId: 3, role: 'removed', address: '' });
  cluster.maintain();
  commit();
  expect(roleOf(3)).toBe('removed');
});
