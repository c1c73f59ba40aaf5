import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { timing } from '../../src/base/timing.ts';
import { protocolVersions } from '../../src/base/versions.ts';
import { decodeControl } from '../../src/cluster/control-message.ts';
import { Health } from '../../src/cluster/health.ts';
import { findRelief, groupOf } from '../../src/cluster/leadership.ts';
import { DiskWatch } from '../../src/node/disk-watch.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { StateSamples } from '../../src/partition/state-samples.ts';
import { nodeOf, replicaOf } from '../../src/raft/types.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';

const ids = [1, 2, 3];

/** A node whose disk needs `writeMs` for each write of an endless series. */
class Member {
  readonly disk = new DiskWatch(timing.tickMs);
  readonly heardMs = new Map<number, number>();
  readonly partition: Partition;
  readonly health: Health;
  writeMs = 0;
  writingMs = 0;
  /** The last entry on its disk. */
  index = 0;
  sentCount = 0;
  tls = { reloadCount: 0, failures: new Map<number, string>() };
  overloadMs: number | undefined;
  usersFile: 'differs' | undefined;
  readonly reloadedIds: number[] = [];

  constructor(nodeId: number, trio: Trio) {
    const progress = () =>
      ids
        .filter((id) => id !== nodeId)
        .map((id) => ({ id: replicaOf(id, 1), matchIndex: trio.at(id).index }))
        .map((peer) => ({ ...peer, isActive: true, isCaughtUp: true }));
    const raft = Object.defineProperties(
      {
        self: replicaOf(nodeId, 1),
        leader: replicaOf(1, 1),
        isLeader: nodeId === 1,
        term: 1,
        configuration: { voters: ids.map((id) => replicaOf(id, 1)), outgoing: [], learners: [] },
        progress,
      },
      {
        lastIndex: { get: () => trio.lastIndex },
        durableIndex: { get: () => this.index },
        commitIndex: { get: () => ids.map((id) => trio.at(id).index).sort((a, b) => a - b)[1] },
      },
    );
    this.partition = {
      id: 0,
      ready: nodeId === 1,
      raft,
      peerInterests: new Map(),
      samples: new StateSamples(),
    } as unknown as Partition;
    this.health = new Health({
      nodeId,
      incarnation: 1,
      version: `1.0.${nodeId}`,
      partitions: [this.partition],
      monotonicMs: () => trio.nowMs,
      lastHeardMs: (id) => this.heardMs.get(id),
      tlsReport: () => this.tls,
      usersFileState: () => this.usersFile,
      overloadMs: () => this.overloadMs,
      onPeerReload: (id) => this.reloadedIds.push(id),
      diskTimes: () => this.disk.times,
      sendControl: (to, body) => {
        const message = decodeControl(body);
        this.sentCount += 1;
        if (message.kind === 'health') trio.at(to).health.receive(nodeId, message.report);
        return true;
      },
    });
  }
}

/** Three nodes in virtual time. Node 1 leads, and appends an entry in each tick. */
class Trio {
  nowMs = 0;
  lastIndex = 0;
  readonly #members = ids.map((id) => new Member(id, this));
  readonly #links = new Set<string>();

  constructor() {
    for (const from of ids) for (const to of ids) if (from !== to) this.link(from, to);
    this.pass(1_000);
  }

  at(nodeId: number): Member {
    return this.#members[nodeId - 1] as Member;
  }

  link(from: number, to: number): void {
    const helloOf = (nodeId: number) => ({ nodeId, incarnation: 1, protocolVersions }) as PeerHello;
    this.#links.add(`${from}>${to}`);
    this.at(to).health.linkUp(helloOf(from), 'incoming');
    this.at(from).health.linkUp(helloOf(to), 'dialled');
  }

  cut(from: number, to: number): void {
    this.#links.delete(`${from}>${to}`);
    this.at(to).health.linkDown(from, 'incoming');
    this.at(from).health.linkDown(to, 'dialled');
  }

  /** Returns the nodes to which the leader wanted to hand over in that time. */
  pass(ms: number): readonly number[] {
    const reliefs = new Set<number>();
    for (const endMs = this.nowMs + ms; this.nowMs < endMs;) {
      this.nowMs += timing.tickMs;
      this.lastIndex += 1;
      for (const id of ids) this.#tick(id);
      if (this.nowMs % timing.healthMs !== 0) continue;
      for (const { health } of this.#members) health.check({ isPeriodic: true });
      const relief = findRelief(groupOf(this.at(1).partition), this.at(1).health);
      if (relief !== undefined) reliefs.add(nodeOf(relief.to));
    }
    return [...reliefs];
  }

  /** Returns the state of one node as each node sees it. */
  statesOf(nodeId: number): readonly string[] {
    return this.#members.map(({ health }) => health.stateOf(nodeId));
  }

  get served(): readonly boolean[] {
    return this.#members.map(({ health, partition }) => health.serves(partition));
  }

  #tick(id: number): void {
    const member = this.at(id);
    member.disk.tick(true);
    member.writingMs += timing.tickMs;
    if (member.writingMs >= member.writeMs) {
      member.disk.noteCompleted();
      const isFed = id === 1 || (this.#links.has(`1>${id}`) && this.#links.has(`${id}>1`));
      if (isFed) member.index = this.lastIndex - member.writingMs / timing.tickMs + 1;
      member.writingMs = 0;
    }
    for (const other of ids) {
      const isLinked = this.#links.has(`${id}>${other}`) || this.#links.has(`${other}>${id}`);
      if (isLinked) member.heardMs.set(other, this.nowMs);
    }
  }
}

const never = Number.POSITIVE_INFINITY;

test('a healthy cluster sends no reports after the first ones', () => {
  const trio = new Trio();
  const { sentCount } = trio.at(2);
  expect(trio.pass(60_000)).toEqual([]);
  expect([trio.statesOf(3), trio.at(2).sentCount]).toEqual([['up', 'up', 'up'], sentCount]);
});

test('a peer is not up before its report has arrived', () => {
  const trio = new Trio();
  trio.cut(2, 1);
  trio.at(1).health.linkUp({ nodeId: 2 } as PeerHello, 'incoming');
  expect(trio.at(1).health.stateOf(2)).toBe('connecting');
});

describe('disks', () => {
  test.each([300, 1_700, never])('a leader whose writes take %d ms hands over', (writeMs) => {
    const trio = new Trio();
    trio.at(1).writeMs = writeMs;
    expect(trio.pass(2_500)).toHaveLength(1);
    expect(trio.statesOf(1).join()).toMatch(/^(\w+-disk,?){3}$/);
    expect(trio.served).toEqual([true, true, true]);
  });

  test('a single slow write causes no handover', () => {
    const trio = new Trio();
    trio.at(1).writeMs = 1_500;
    expect(trio.pass(1_500)).toEqual([]);
    trio.at(1).writeMs = 0;
    expect(trio.pass(10_000)).toEqual([]);
  });

  test.each([250, 700, 1_700, 5_000, never])(
    'disks that all need %d ms cause no handover, neither at first nor when they recover',
    (writeMs) => {
      const trio = new Trio();
      for (const id of ids) trio.at(id).writeMs = writeMs;
      expect(trio.pass(30_000)).toEqual([]);
      for (const id of ids) trio.at(id).writeMs = 0;
      expect(trio.pass(30_000)).toEqual([]);
    },
  );

  test.each([200, 350, 700])(
    'disks that all need %d ms cause no handover if the followers have nothing to write at first',
    (writeMs) => {
      const trio = new Trio();
      trio.at(1).writeMs = writeMs;
      expect(trio.pass(1_000)).toEqual([]);
      expect(trio.statesOf(1)).toEqual(['up', 'up', 'up']);
      for (const id of ids) trio.at(id).writeMs = writeMs;
      expect(trio.pass(30_000)).toEqual([]);
    },
  );

  test('a leader whose disk has stalled still hands over when that write completes', () => {
    const trio = new Trio();
    trio.at(1).writeMs = timing.diskStallMs + 100;
    expect(trio.pass(timing.diskStallMs)).toHaveLength(1);
    expect(trio.pass(timing.healthMs)).toHaveLength(1);
  });

  test('equally slow disks leave every node up while commands get through', () => {
    const trio = new Trio();
    for (const id of ids) trio.at(id).writeMs = 1_700;
    for (let count = 0; count < 80; count += 1) {
      trio.pass(timing.healthMs);
      expect([trio.statesOf(2), trio.served[2]]).toEqual([['up', 'up', 'up'], true]);
    }
  });

  test('a leader with a slow disk stays if an election would need its vote', () => {
    const trio = new Trio();
    for (const id of [1, 2]) trio.at(id).writeMs = 1_000;
    trio.pass(2_000);
    expect([trio.pass(30_000), trio.statesOf(1)[2]]).toEqual([[], 'slow-disk']);
  });

  test('a leader with a slow disk stays if it is the only link between the others', () => {
    const trio = new Trio();
    trio.cut(2, 3);
    trio.cut(3, 2);
    trio.pass(2_000);
    trio.at(1).writeMs = never;
    expect(trio.pass(10_000)).toEqual([]);
  });

  test('a disk has recovered only after some seconds of quick writes', () => {
    const trio = new Trio();
    trio.at(2).writeMs = 500;
    trio.pass(5_000);
    trio.at(2).writeMs = 0;
    trio.pass(timing.diskPeriodMs - 500);
    expect(trio.statesOf(2)).toEqual(['slow-disk', 'slow-disk', 'slow-disk']);
    trio.pass(2 * timing.diskPeriodMs);
    expect(trio.statesOf(2)).toEqual(['up', 'up', 'up']);
  });

  test('no node is served while a majority of the disks hangs', () => {
    const trio = new Trio();
    for (const id of [2, 3]) trio.at(id).writeMs = never;
    trio.pass(limits.leaderWaitMs + 2 * timing.healthMs);
    expect(trio.served).toEqual([false, false, false]);
  });
});

describe('links', () => {
  test('a node that cannot dial is one-way for all others, and is not served', () => {
    const trio = new Trio();
    for (const to of [1, 2]) trio.cut(3, to);
    expect(trio.statesOf(3)).toEqual(['connecting', 'connecting', 'up']);
    expect(trio.pass(10_000)).toEqual([]);
    expect(trio.statesOf(3).slice(0, 2)).toEqual(['one-way', 'one-way']);
    expect(trio.served).toEqual([true, true, false]);
  });

  test('a leader that misses a follower hands over to a node that reaches both', () => {
    const trio = new Trio();
    trio.cut(1, 3);
    trio.cut(3, 1);
    expect(trio.pass(1_500)).toEqual([]);
    expect(trio.pass(1_000)).toEqual([2]);
    expect(ids.map((id) => trio.at(2).health.unreachedBy(id))).toEqual([[3], [], [1]]);
  });

  test('a follower that receives no entries lags, as every node knows', () => {
    const trio = new Trio();
    Object.defineProperty(trio.at(3), 'index', { get: () => 1, set: () => undefined });
    trio.pass(timing.lagMs + timing.healthMs);
    expect(trio.statesOf(3)).toEqual(['lagging', 'lagging', 'lagging']);
    const { health, partition } = trio.at(2);
    const counted = ids.map((id) => health.acknowledges(partition, replicaOf(id, 1)));
    expect(counted).toEqual([true, true, false]);
  });

  test('a peer is steady only once both links have lasted for some time', () => {
    const trio = new Trio();
    trio.cut(2, 1);
    trio.link(2, 1);
    const isSteady = (): boolean => trio.at(1).health.isSteady(2, timing.steadyMs);
    trio.pass(timing.steadyMs - timing.tickMs);
    expect(isSteady()).toBe(false);
    trio.pass(timing.tickMs);
    expect(isSteady()).toBe(true);
  });
});

test('a node reports its first subscriber at once, and the loss of its last one later', () => {
  const trio = new Trio();
  const { partition, health } = trio.at(2);
  const { peerInterests } = trio.at(1).partition;
  for (const interest of ['messages', 'nothing']) {
    Object.assign(partition, { interest });
    health.checkInterest();
    expect(peerInterests.get(2)).toBe('messages');
  }
  trio.pass(timing.healthMs);
  expect(peerInterests.get(2)).toBe('nothing');
});

test("a node's version is known only while it is connected", () => {
  const trio = new Trio();
  const versions = () => ids.map((id) => trio.at(1).health.findVersion(id));
  expect(versions()).toEqual(['1.0.1', '1.0.2', '1.0.3']);
  trio.cut(1, 3);
  expect(versions()).toEqual(['1.0.1', '1.0.2', undefined]);
  trio.link(1, 3);
  expect(versions()).toEqual(['1.0.1', '1.0.2', '1.0.3']);
  expect(ids.map((id) => trio.at(2).health.hasTokenWarning(id))).toEqual([false, false, false]);
});

test("peers learn of a node's reload once, and of its TLS failures and users file", () => {
  const trio = new Trio();
  const { health, reloadedIds } = trio.at(1);
  const failures = new Map([[3, 'expired']]);
  trio.at(2).tls = { reloadCount: 1, failures };
  trio.pass(500);
  trio.at(2).usersFile = 'differs';
  trio.pass(500);
  expect([health.findTlsFailures(2), health.findUsersFileState(2)]).toEqual([failures, 'differs']);
  expect(reloadedIds).toEqual([2]);
});

test('peers learn of an overload, which changes no state and moves no leader', () => {
  const trio = new Trio();
  for (const overloadMs of [19_000, undefined]) {
    trio.at(1).overloadMs = overloadMs;
    expect([trio.pass(5_000), trio.statesOf(1)]).toEqual([[], ['up', 'up', 'up']]);
    expect(trio.at(2).health.findOverloadMs(1)).toBe(overloadMs);
  }
});
