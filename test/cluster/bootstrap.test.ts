import { mkdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, test } from 'vitest';
import { protocolVersions } from '../../src/base/versions.ts';
import {
  Bootstrap,
  type BootstrapOptions,
  deleteFounding,
  type Entry,
  type Founding,
  findFounding,
  storeFounding,
} from '../../src/cluster/bootstrap.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';
import { Prng } from '../harness/prng.ts';
import { FailingDisk } from '../store/failing-disk.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';

const allPeers = new Map([1, 2, 3].map((nodeId) => [nodeId, `host${nodeId}:1`]));

/** Nodes in a single thread. They connect as soon as possible, without a network. */
class Hosts {
  readonly entries = new Map<number, Entry>();
  readonly #folder = temporaryFolder();
  readonly #running = new Map<number, Bootstrap>();
  #queue: (() => void)[] = [];

  constructor() {
    mkdirSync(this.#folder);
  }

  folderOf(nodeId: number): string {
    return path.join(this.#folder, `${nodeId}`);
  }

  start(nodeId: number, more: Partial<BootstrapOptions> = {}): Bootstrap {
    const node = new Bootstrap({
      folder: this.folderOf(nodeId),
      nodeId,
      clusterId: '',
      incarnation: 1,
      partitionCount: 0,
      peers: allPeers,
      log: () => undefined,
      ...more,
    });
    this.#running.set(nodeId, node);
    void node.result.then((entry) => this.entries.set(nodeId, entry));
    const isUp = (peer: number): boolean => this.#running.has(peer);
    node.begin({
      isUp,
      findLastError: (peer) => (isUp(peer) ? undefined : 'refused'),
      reconnect: () => this.#queue.push(() => this.#connect(nodeId)),
    });
    this.#connect(nodeId);
    return node;
  }

  kill(nodeId: number): void {
    this.#running.delete(nodeId);
    this.entries.delete(nodeId);
  }

  erase(nodeId: number): void {
    this.kill(nodeId);
    rmSync(this.folderOf(nodeId), { recursive: true, force: true });
  }

  /** Delivers all messages. */
  async settle(): Promise<void> {
    while (this.#queue.length > 0) {
      for (const act of this.#queue.splice(0)) act();
      await settlePromises();
    }
  }

  foundingIds(): readonly (string | undefined)[] {
    return [...allPeers.keys()].map((id) => findFounding(this.folderOf(id))?.clusterId);
  }

  #connect(nodeId: number): void {
    for (const [peer, other] of this.#running) {
      const node = this.#running.get(nodeId);
      if (peer === nodeId || node === undefined) continue;
      const [here, there] = [node.hello, other.hello];
      const refusals = [node.accept(there), other.accept(here)];
      if (refusals.some((refusal) => refusal !== undefined)) continue;
      this.#queue.push(() => {
        node.linked(there, true);
        other.linked(here, false);
      });
    }
  }
}

async function settlePromises(): Promise<void> {
  await new Promise((resolve) => setImmediate(resolve));
}

/** Connects two nodes immediately, with their current hellos. */
function exchange(left: Bootstrap | undefined, right: Bootstrap | undefined): void {
  if (left === undefined || right === undefined) throw new Error('a node is missing');
  const [here, there] = [left.hello, right.hello];
  left.linked(there, false);
  right.linked(here, false);
}

function memberHello(nodeId: number, clusterId: string): PeerHello {
  const who = { clusterId, nodeId, incarnation: 1, protocolVersions, partitionCount: 1 };
  return { ...who, peers: [], clientAddress: '' };
}

describe('a new cluster', () => {
  test('is not created before an operator asks for it', async () => {
    const hosts = new Hosts();
    const nodes = [1, 2, 3].map((id) => hosts.start(id));
    await hosts.settle();
    expect(hosts.entries.size).toBe(0);
    expect(hosts.foundingIds()).toEqual([undefined, undefined, undefined]);
    expect(nodes[2]?.reasonToWait()).toBe('no cluster has been created yet');
  });

  test.each([1, 2])('is not created by a request that node %i has refused', async (id) => {
    const hosts = new Hosts();
    const nodes = [hosts.start(1), hosts.start(2)];
    nodes[id - 1]?.requestCluster(0);
    await hosts.settle();
    for (const node of nodes) node.linked(memberHello(3, 'old'), false);
    nodes[id - 1]?.requestCluster(1);
    await hosts.settle();
    const emptied = hosts.start(3);
    await hosts.settle();
    expect(hosts.foundingIds()).toEqual([undefined, undefined, undefined]);
    emptied.requestCluster(500);
    await hosts.settle();
    expect(hosts.entries.get(1)).toMatchObject({ founding: { tokensAbove: 500 } });
  });

  test('is created only after every node in --peers has replied', async () => {
    const hosts = new Hosts();
    hosts.start(1);
    const second = hosts.start(2);
    second.requestCluster(0);
    await hosts.settle();
    expect(hosts.foundingIds()).toEqual([undefined, undefined, undefined]);
    expect(second.reasonToWait()).toBe('waiting for node 3 at host3:1: not reachable (refused)');
    hosts.start(3);
    await hosts.settle();
    expect(hosts.entries.get(1)?.kind).toBe('founder');
    expect(new Set(hosts.foundingIds()).size).toBe(1);
  });

  test.each([1, 3])('is not created with node %i if that has --join yes', async (joiner) => {
    const hosts = new Hosts();
    const nodes = [1, 2, 3].map((id) => hosts.start(id, { onlyJoins: id === joiner }));
    for (const node of nodes) node.requestCluster(0);
    await hosts.settle();
    expect(hosts.foundingIds()).toEqual([undefined, undefined, undefined]);
    expect(nodes[1]?.reasonToWait()).toMatch(new RegExp(`node ${joiner} .*--join yes`));
    nodes[joiner - 1]?.linked(memberHello(2, 'existing'), true);
    expect(await nodes[joiner - 1]?.result).toMatchObject({ kind: 'joined' });
  });

  test.each([1, 3])('needs a request to start over if machine %i has held one', async (id) => {
    const hosts = new Hosts();
    const nodes = [1, 2, 3].map((each) => hosts.start(each, { wasMember: each === id }));
    await hosts.settle();
    for (const node of nodes) expect(node.advice).not.toContain('init');
    for (const node of nodes) node.requestCluster(0);
    await hosts.settle();
    expect(hosts.foundingIds()).toEqual([undefined, undefined, undefined]);
    expect(nodes[id - 1]?.hasLostCluster).toBe(true);
    nodes[id - 1]?.startOver();
    await hosts.settle();
    expect(hosts.entries.get(1)?.kind).toBe('founder');
    hosts.kill(id);
    expect(hosts.start(id, { wasMember: true }).hello.waiting?.founding).not.toBe('');
  });

  test('stays requested on all nodes while one is missing', async () => {
    const hosts = new Hosts();
    const [first, second] = [1, 2].map((id) => hosts.start(id));
    await hosts.settle();
    expect(second?.advice).toContain('run "fencepost cluster init"');
    first?.requestCluster(0);
    await hosts.settle();
    for (const node of [first, second]) {
      expect(node?.advice).toContain('will create the cluster as soon as all of them are ready');
    }
  });

  test('is created only once, even if several nodes are asked to create it', async () => {
    const hosts = new Hosts();
    for (const node of [1, 2, 3].map((id) => hosts.start(id))) node.requestCluster(77);
    await hosts.settle();
    expect(new Set(hosts.foundingIds()).size).toBe(1);
    expect(findFounding(hosts.folderOf(3))?.tokensAbove).toBe(77);
  });

  test('starts on the node with the lowest id, then on the others', async () => {
    const hosts = new Hosts();
    const [, second] = [1, 2, 3].map((id) => hosts.start(id));
    second?.requestCluster(0);
    await hosts.settle();
    expect([...hosts.entries.keys()]).toEqual([1]);
    const [clusterId = ''] = hosts.foundingIds();
    second?.linked(memberHello(1, clusterId), false);
    await second?.result;
    expect(hosts.entries.get(2)).toMatchObject({ kind: 'founder', founding: { clusterId } });
  });

  test('keeps its id if the creator restarts before the cluster has started', async () => {
    const hosts = new Hosts();
    hosts.start(1).requestCluster(0);
    hosts.start(2);
    hosts.start(3);
    while (hosts.foundingIds()[0] === undefined) await hosts.settle();
    const [clusterId] = hosts.foundingIds();
    hosts.kill(1);
    hosts.erase(3);
    hosts.start(3);
    await hosts.settle();
    hosts.start(1);
    await hosts.settle();
    expect(hosts.foundingIds()).toEqual([clusterId, clusterId, clusterId]);
    expect(hosts.entries.get(1)?.kind).toBe('founder');
  });

  test('replaces a cluster whose creator lost its data before any other node started', async () => {
    const hosts = new Hosts();
    const [first] = [1, 2, 3].map((id) => hosts.start(id));
    first?.requestCluster(5);
    await hosts.settle();
    const [before] = hosts.foundingIds();
    hosts.erase(1);
    hosts.start(1);
    await hosts.settle();
    expect(findFounding(hosts.folderOf(1))?.tokensAbove).toBe(5);
    const after = new Set(hosts.foundingIds());
    expect(after.size).toBe(1);
    expect(after).not.toContain(before);
  });

  test('starts only once all nodes have its record, even if one lost it again', async () => {
    const hosts = new Hosts();
    const [first, second, third] = [1, 2, 3].map((id) => hosts.start(id));
    await hosts.settle();
    first?.requestCluster(0);
    exchange(first, second);
    exchange(first, second);
    hosts.erase(2);
    exchange(first, hosts.start(2));
    exchange(first, third);
    exchange(first, third);
    await settlePromises();
    expect(hosts.entries.size).toBe(0);
    await hosts.settle();
    expect(hosts.entries.get(1)?.kind).toBe('founder');
  });

  test('is not replaced on a node that has decided to start it', async () => {
    const hosts = new Hosts();
    const [first, , third] = [1, 2, 3].map((id) => hosts.start(id));
    first?.requestCluster(0);
    await hosts.settle();
    const [clusterId = ''] = hosts.foundingIds();
    third?.linked(memberHello(1, clusterId), false);
    // The peer port of node 3 stays open for a moment, in which the creator returns without data.
    hosts.erase(1);
    hosts.start(1);
    await hosts.settle();
    expect(hosts.foundingIds()[0]).not.toBe(clusterId);
    expect(hosts.foundingIds()[2]).toBe(clusterId);
    expect([...hosts.entries.keys()]).toEqual([3]);
  });

  test('grants the highest tokens that were requested before it started', async () => {
    const hosts = new Hosts();
    const [first] = [1, 2, 3].map((id) => hosts.start(id));
    await hosts.settle();
    first?.requestCluster(0);
    first?.requestCluster(5_000_000);
    await hosts.settle();
    expect(hosts.entries.get(1)).toMatchObject({ founding: { tokensAbove: 5_000_000 } });
    expect(new Set(hosts.foundingIds()).size).toBe(1);
  });

  test.each([true, false])(
    'waits for members outside --peers (there is one: %s)',
    async (isGrown) => {
      const hosts = new Hosts();
      const [first] = [1, 2, 3].map((id) => hosts.start(id, { waitsForMembers: true }));
      first?.requestCluster(0);
      await hosts.settle();
      expect(hosts.foundingIds()).toEqual([undefined, undefined, undefined]);
      if (isGrown) first?.linked(memberHello(4, 'c1'.repeat(16)), false);
      first?.allowCreation();
      await hosts.settle();
      expect(hosts.entries.has(1)).toBe(!isGrown);
    },
  );

  test('rejects nodes with different settings and names the difference', async () => {
    const hosts = new Hosts();
    const first = hosts.start(1);
    hosts.start(2);
    hosts.start(3, { partitionCount: 4 });
    first.requestCluster(0);
    await hosts.settle();
    expect(hosts.foundingIds()).toEqual([undefined, undefined, undefined]);
    expect(first.reasonToWait()).toContain('--partitions is 4 there, 1 here');
  });

  test('is not created while a node belongs to a cluster or has damaged data', async () => {
    for (const isDamaged of [false, true]) {
      const hosts = new Hosts();
      const [first] = [1, 2, 3].map((id) => {
        return hosts.start(id, { clusterId: isDamaged && id === 2 ? 'c0'.repeat(16) : '' });
      });
      await hosts.settle();
      if (!isDamaged) first?.linked(memberHello(3, 'c1'.repeat(16)), false);
      first?.requestCluster(0);
      await hosts.settle();
      expect(hosts.foundingIds()).toEqual([undefined, undefined, undefined]);
    }
  });
});

test('a node that finds a member of another cluster joins that cluster', async () => {
  const hosts = new Hosts();
  const nodes = [1, 2, 3].map((id) => hosts.start(id));
  nodes[0]?.requestCluster(0);
  await hosts.settle();
  hosts.kill(2);
  const member = memberHello(2, 'c1'.repeat(16));
  nodes[2]?.linked(member, true);
  await hosts.settle();
  // The link was established with a founding record, so the member has not accepted a claim.
  expect(hosts.entries.has(3)).toBe(false);
  expect(hosts.foundingIds()[2]).toBeUndefined();
  nodes[2]?.linked(member, true);
  await nodes[2]?.result;
  expect(hosts.entries.get(3)).toMatchObject({ kind: 'joined', incarnation: 1 });
});

test('a node whose incarnation is in use reconnects with the next one', async () => {
  const hosts = new Hosts();
  const node = hosts.start(3);
  const refusal = { code: 'USED_INCARNATION', text: 'in use', usedIncarnation: 4 };
  node.refused(1, { ...refusal, proven: false });
  expect(node.hello.incarnation).toBe(1);
  node.refused(1, { ...refusal, proven: true });
  expect(node.hello.incarnation).toBe(5);
  node.refused(2, { ...refusal, usedIncarnation: 2, proven: true });
  expect(node.hello.incarnation).toBe(5);
  node.linked(memberHello(1, 'c1'.repeat(16)), true);
  await node.result;
  expect(hosts.entries.get(3)).toMatchObject({ kind: 'joined', incarnation: 5 });
});

test('a node reports why it has no cluster, for example a different secret', async () => {
  const node = new Hosts().start(2);
  const text = 'the two nodes do not have the same cluster secret';
  node.refused(1, { code: 'secret', text, proven: false });
  expect(node.reasonToWait()).toContain(`node 1 at host1:1: ${text}`);
});

test('a node names the cluster that it joins, and the remedy if that is gone', async () => {
  const hosts = new Hosts();
  const [first] = [1, 2, 3].map((id) => hosts.start(id));
  first?.linked(memberHello(4, 'c1'.repeat(16)), false);
  await hosts.settle();
  expect(first?.reasonToWait()).toContain('joining the cluster of node 4: ');
  expect(first?.advice).toMatch(/^if that cluster no longer exists, restart this node;.*recover/);
});

test('a node that has lost its data is reported as such, not as unreachable', async () => {
  const hosts = new Hosts();
  const first = hosts.start(1);
  hosts.start(2);
  hosts.start(3, { clusterId: 'c1'.repeat(16) });
  await hosts.settle();
  const state = 'belongs to a cluster, but has lost its data (or has --join yes)';
  expect(first.reasonToWait()).toBe(`waiting for node 3 at host3:1: ${state}`);
});

describe('the founding record', () => {
  const founding: Founding = {
    clusterId: 'f0'.repeat(16),
    partitionCount: 4,
    tokensAbove: 2 ** 50,
    peers: new Map([[1, 'höst:1']]),
  };
  const seeds = Array.from({ length: 30 }, (_, seed) => seed);

  test('is either complete or absent after a power loss', () => {
    const found = seeds.map((seed) => {
      const machine = new FailingDisk(new Prng(seed));
      const { folder, disk } = machine.start();
      disk.mkdirSync(folder);
      machine.failCall = machine.calls + 1 + (seed % 7);
      let isStored = true;
      try {
        storeFounding(folder, founding, disk);
      } catch {
        isStored = false;
      }
      machine.crash();
      const after = findFounding(folder, disk);
      if (isStored || after !== undefined) expect(after).toEqual(founding);
      return after !== undefined;
    });
    expect(new Set(found).size).toBe(2);
  });

  test('does not reappear after it was deleted', () => {
    for (const seed of seeds) {
      const machine = new FailingDisk(new Prng(seed));
      const { folder, disk } = machine.start();
      disk.mkdirSync(folder);
      storeFounding(folder, founding, disk);
      deleteFounding(folder, disk);
      machine.crash();
      expect(findFounding(folder, disk)).toBeUndefined();
    }
  });
});
