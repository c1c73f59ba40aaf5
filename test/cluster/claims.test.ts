import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { protocolVersions } from '../../src/base/versions.ts';
import { Cluster } from '../../src/cluster/cluster.ts';
import { type ControlMessage, decodeControl } from '../../src/cluster/control-message.ts';
import {
  assignIncarnation,
  assignmentCountMax,
  findAssignment,
  membersOf,
  newClaim,
  recordFounders,
} from '../../src/cluster/member-record.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { emptyStatus } from '../../src/node/status.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { StateSamples } from '../../src/partition/state-samples.ts';
import { NO_REPLICA, replicaOf } from '../../src/raft/types.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';

const clusterId = 'c0'.repeat(16);
const peers = new Map([1, 2, 3].map((nodeId) => [nodeId, `host${nodeId}:1`]));

function helloOf(nodeId: number, more: Partial<PeerHello>): PeerHello {
  const who = {
    clusterId,
    nodeId,
    incarnation: 1,
    protocolVersions,
    partitionCount: 1,
  };
  return { ...who, peers: [], clientAddress: '', ...more };
}

/** Returns the introduction of a node without data that claims `incarnation`. */
function newcomer(nodeId: number, incarnation: number, claim: string): PeerHello {
  const waiting = { claim, mayFound: true, founding: '', tokensAbove: undefined };
  return helloOf(nodeId, { clusterId: '', incarnation, waiting });
}

interface Circumstances {
  readonly nodeId: number;
  readonly leads?: boolean;
  readonly hasEntries?: boolean;
}

/** The state of a node that handles introductions, including its meta group. */
class SeenNode {
  readonly committed = new CommittedState(limits.databaseCount);
  readonly keyspace = new Keyspace(this.committed, { leaseGuardPercent: 1 });
  readonly sent: { readonly nodeId: number; readonly message: ControlMessage }[] = [];
  readonly heardAtMs = new Map<number, number>();
  readonly cluster: Cluster;
  nowMs = 100_000;
  leader = replicaOf(1, 1);
  #index = 0;

  constructor({ nodeId, leads = false, hasEntries = true }: Circumstances) {
    const configuration = { voters: [], outgoing: [], learners: [] };
    const [lastIndex, self] = [hasEntries ? 1 : 0, replicaOf(nodeId, 1)];
    const seen = this;
    const raft = {
      self,
      configuration,
      lastIndex,
      transferring: false,
      progress: () => [],
      get leader() {
        return seen.leader;
      },
    };
    const { keyspace } = this;
    // Introductions and claims use only these properties of a group.
    const meta = {
      id: 0,
      ready: leads,
      keyspace,
      raft,
      samples: new StateSamples(),
    } as unknown as Partition;
    this.cluster = new Cluster({
      clusterId,
      nodeId,
      incarnation: 1,
      partitions: [meta],
      peers,
      memoryBytesMax: () => 2 ** 30,
      clientAddress: () => '',
      monotonicMs: () => this.nowMs,
      lastHeardMs: (id) => this.heardAtMs.get(id),
      diskTimes: () => emptyStatus.diskTimes,
      sendControl: (id, body) => this.sent.push({ nodeId: id, message: decodeControl(body) }) > 0,
      catchUpWithMeta: () => undefined,
      onPeers: () => undefined,
      onProgress: () => undefined,
      log: () => undefined,
    });
  }

  /** Commits executed entries on this node and on all nodes that are not partitioned away. */
  commit(): void {
    this.#index += 1;
    this.keyspace.seal(this.#index);
    this.keyspace.commit(this.#index, 0);
  }

  /** Records every node with incarnation 1. */
  found(): void {
    recordFounders(
      this.keyspace,
      [...peers].map(([nodeId, address]) => ({ nodeId, address })),
    );
    this.commit();
  }

  /** Returns the reason why a node's introduction is rejected. */
  check(hello: PeerHello): string | undefined {
    return this.cluster.accept(hello)?.code;
  }
}

describe('an incarnation', () => {
  test('is granted by the leader of the meta group once the grant is committed', () => {
    const leader = new SeenNode({ nodeId: 1, leads: true });
    leader.found();
    const hello = newcomer(3, 2, newClaim());
    expect(leader.check(hello)).toBe('NOT_GRANTED');
    leader.cluster.tick();
    expect(leader.check(hello)).toBe('NOT_GRANTED');
    leader.commit();
    expect(leader.check(hello)).toBeUndefined();
    expect(leader.check(newcomer(3, 2, newClaim()))).toBe('USED_INCARNATION');
  });

  test('is not granted again by a lagging peer after the node lost its data folder', () => {
    // This peer was partitioned away when node 3 returned as incarnation 2, voted, and lost its
    // data again.
    const behind = new SeenNode({ nodeId: 2 });
    behind.found();
    const hello = newcomer(3, 2, newClaim());
    for (let attempt = 0; attempt < 3; attempt += 1) {
      expect(behind.check(hello)).toBe('NOT_GRANTED');
      behind.cluster.tick();
    }
    expect(behind.sent.map(({ nodeId }) => nodeId)).toEqual([1, 1, 1]);
    const leader = new SeenNode({ nodeId: 1, leads: true });
    leader.found();
    assignIncarnation(leader.keyspace, { nodeId: 3, incarnation: 2, claim: newClaim() });
    leader.commit();
    for (const { message } of behind.sent) leader.cluster.control(message);
    leader.commit();
    expect(leader.check(hello)).toBe('USED_INCARNATION');
    expect(findAssignment(leader.committed, 3)?.incarnation).toBe(2);
  });

  test('is not granted while its node is reachable', () => {
    const leader = new SeenNode({ nodeId: 1, leads: true });
    leader.found();
    const hello = newcomer(3, 2, newClaim());
    leader.heardAtMs.set(3, leader.nowMs);
    for (const expected of ['NOT_GRANTED', undefined]) {
      leader.check(hello);
      leader.cluster.tick();
      leader.commit();
      expect(leader.check(hello)).toBe(expected);
      leader.nowMs += 5_000;
    }
  });

  test('is not granted to two nodes that claim it at the same time', () => {
    const leader = new SeenNode({ nodeId: 1, leads: true });
    leader.found();
    const claims = [newClaim(), newClaim()];
    for (const claim of claims) {
      leader.cluster.control({ kind: 'claim', nodeId: 3, incarnation: 2, claim });
    }
    leader.commit();
    const checked = claims.map((claim) => leader.check(newcomer(3, 2, claim)));
    expect(checked).toEqual([undefined, 'USED_INCARNATION']);
  });

  test('is not granted before the founders are recorded', () => {
    const leader = new SeenNode({ nodeId: 1, leads: true });
    leader.cluster.control({ kind: 'claim', nodeId: 3, incarnation: 1, claim: newClaim() });
    leader.commit();
    expect(findAssignment(leader.committed, 3)).toBeUndefined();
  });

  test('is granted to a limited number of nodes that are not members', () => {
    const leader = new SeenNode({ nodeId: 1, leads: true });
    leader.found();
    for (let nodeId = 4; nodeId < assignmentCountMax + 9; nodeId += 1) {
      assignIncarnation(leader.keyspace, { nodeId, incarnation: 1, claim: newClaim() });
      leader.commit();
    }
    expect(findAssignment(leader.committed, assignmentCountMax)).toBeDefined();
    expect(findAssignment(leader.committed, assignmentCountMax + 1)).toBeUndefined();
    expect(membersOf(leader.committed)).toHaveLength(3);
  });
});

test('incarnation 1 is reserved for every founder, reachable or not', () => {
  const leader = new SeenNode({ nodeId: 1, leads: true });
  leader.cluster.linkUp(helloOf(2, {}), 'dialled');
  // The node has only announced itself, and may still stop before it creates its data folder.
  leader.cluster.linkUp(newcomer(3, 1, newClaim()), 'dialled');
  leader.cluster.maintain();
  leader.commit();
  expect(membersOf(leader.committed).map(({ incarnation }) => incarnation)).toEqual([1, 1, 0]);
  expect([1, 2, 3].map((nodeId) => leader.check(newcomer(nodeId, 1, newClaim())))).toEqual([
    'SAME_NODE',
    'USED_INCARNATION',
    'USED_INCARNATION',
  ]);
  // The founder that has not connected yet has a data folder, but has never followed a leader.
  expect(leader.check(helloOf(3, {}))).toBeUndefined();
});

test('a member that has not found its leader does not accept nodes without data', () => {
  const node = new SeenNode({ nodeId: 2 });
  node.leader = NO_REPLICA;
  node.nowMs += 600_000;
  node.cluster.tick();
  expect(node.check(newcomer(3, 1, newClaim()))).toBe('NOT_READY');
});
