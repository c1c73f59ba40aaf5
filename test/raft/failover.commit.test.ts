import { describe, expect, test } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { Prng } from '../harness/prng.ts';
import { Cluster, type ClusterOptions, type Node } from '../sim/core/cluster.ts';

const { tickMs, electionTimeoutTicks, heartbeatTicks } = timing;
const seeds = Array.from({ length: 300 }, (_, at) => at + 1);

/**
 * A group with the product's timeouts, in virtual time. Node 1 leads at first. Each node ticks at
 * its own phase, and a message or a write takes up to 3 ms.
 */
class Group {
  readonly cluster: Cluster;
  readonly followers: readonly Node[];
  readonly prng: Prng;
  readonly #phases: readonly number[];
  /** Calls that are due at a time, in order. */
  readonly #due = new Map<number, (() => void)[]>();
  readonly #arrivalMs = new Map<string, number>();
  readonly #writing = new Set<Node>();
  #isLeaderSilent = false;
  #nowMs = 0;

  constructor(options: ClusterOptions & { readonly seed: number }, isInStep = false) {
    this.prng = new Prng(options.seed);
    this.cluster = new Cluster({ ...options, electionTimeoutTicks, heartbeatTicks });
    this.followers = this.cluster.nodes.slice(1);
    this.#phases = this.cluster.nodes.map(() => (isInStep ? 0 : this.prng.below(tickMs)));
    this.cluster.campaign(this.cluster.node(1));
    this.cluster.settle();
    this.run(200 + this.prng.below(150));
  }

  /** The followers that lead, with their terms. */
  get newLeaders(): readonly (readonly [number, number])[] {
    return this.followers.flatMap(({ id, raft }) => (raft?.isLeader ? [[id, raft.term]] : []));
  }

  /** Appends an entry that reaches only these followers. */
  replicateOnlyTo(ids: readonly number[]): void {
    const { cluster } = this;
    cluster.propose(cluster.node(1), Buffer.from('x'));
    cluster.network = cluster.network.filter(({ from, to }) => from !== 1 || ids.includes(to));
  }

  /** Appends an entry that reaches random followers. */
  replicateToSome(): void {
    this.replicateOnlyTo(this.followers.filter(() => this.prng.oneIn(2)).map(({ id }) => id));
  }

  /** Stops the leader. Its messages in flight still arrive. */
  freezeLeader(): void {
    this.#isLeaderSilent = true;
  }

  /** Stops the leader. Each follower notices within 10 ms, after the leader's last message. */
  killLeader(rotation = 0): void {
    this.freezeLeader();
    for (const { raft } of this.followers) {
      this.#after(5 + this.prng.below(6), () => raft?.suspectLeader(rotation));
    }
  }

  /** Returns the time until every follower has applied an entry of a new leader. */
  failoverMs(): number {
    const sinceMs = this.#nowMs;
    const hasApplied = ({ log, appliedIndex }: Node): boolean =>
      log.some(({ index, term }) => index === appliedIndex && term > 1);
    while (!this.followers.every(hasApplied) && this.#nowMs - sinceMs < 5_000) this.run(1);
    return this.#nowMs - sinceMs;
  }

  run(ms: number): void {
    const { cluster } = this;
    for (const endMs = this.#nowMs + ms; this.#nowMs < endMs;) {
      this.#startWork();
      this.#nowMs += 1;
      for (const act of this.#due.get(this.#nowMs) ?? []) act();
      for (const [at, node] of cluster.nodes.entries()) {
        if (this.#runs(node.id) && this.#nowMs % tickMs === this.#phases[at]) cluster.tick(node);
      }
    }
  }

  #runs(id: number): boolean {
    return id !== 1 || !this.#isLeaderSilent;
  }

  #startWork(): void {
    const { cluster, prng } = this;
    for (const packet of cluster.network.splice(0)) {
      const link = `${packet.from}>${packet.to}`;
      const atMs = Math.max(this.#arrivalMs.get(link) ?? 0, this.#nowMs + prng.between(1, 3));
      this.#arrivalMs.set(link, atMs);
      this.#after(atMs - this.#nowMs, () => this.#runs(packet.to) && cluster.deliver(packet));
    }
    for (const node of cluster.nodes) {
      if (node.writes.length === 0 || this.#writing.has(node) || !this.#runs(node.id)) continue;
      this.#writing.add(node);
      this.#after(prng.between(1, 3), () => {
        this.#writing.delete(node);
        cluster.save(node);
      });
    }
  }

  #after(ms: number, act: () => void): void {
    const atMs = this.#nowMs + ms;
    this.#due.set(atMs, [...(this.#due.get(atMs) ?? []), act]);
  }
}

const shapes = [
  { voterCount: 3, learnerCount: 0 },
  { voterCount: 3, learnerCount: 2 },
  { voterCount: 5, learnerCount: 0 },
];

describe.each(shapes)('with %j', (shape) => {
  /** Returns the sorted failover times. In half of the runs, all nodes tick at the same moment. */
  function timesAfter(fault: (group: Group) => void): readonly number[] {
    const times = seeds.map((seed) => {
      const group = new Group({ ...shape, seed }, seed % 2 === 0);
      group.replicateToSome();
      fault(group);
      return group.failoverMs();
    });
    return times.sort((left, right) => left - right);
  }

  test('a crashed leader is replaced within 200 ms, whichever logs are behind', () => {
    const times = timesAfter((group) => group.killLeader(group.prng.below(4)));
    expect(times[times.length >> 1]).toBeLessThan(100);
    expect(times.at(-1)).toBeLessThan(200);
  });

  test('a silent leader is replaced after half a second, and within a second', () => {
    const times = timesAfter((group) => group.freezeLeader());
    expect(times[0]).toBeGreaterThan(350);
    expect(times.at(-1)).toBeLessThan(1_000);
  });

  test('a false alarm at a minority starts no election', () => {
    for (const seed of seeds.slice(0, 20)) {
      const group = new Group({ ...shape, seed });
      const minority = group.followers.slice(0, shape.voterCount >> 1);
      const learners = group.followers.slice(shape.voterCount - 1);
      for (let alarm = 0; alarm < 10; alarm += 1) {
        for (const { raft } of [...minority, ...learners]) raft?.suspectLeader(alarm);
        group.run(200);
      }
      expect(group.cluster.nodes.map(({ raft }) => raft?.term)).not.toContain(2);
    }
  });
});

test('the rotation spreads the groups of a crashed leader over all other voters', () => {
  const winners = [0, 1, 2, 3].flatMap((rotation) => {
    const group = new Group({ voterCount: 5, seed: 1 }, true);
    group.killLeader(rotation);
    group.failoverMs();
    return group.newLeaders;
  });
  expect(winners.map(([id]) => id).sort()).toEqual([2, 3, 4, 5]);
});

test('a heartbeat after a false alarm restores the whole election timeout', () => {
  const group = new Group({ voterCount: 3, seed: 1 });
  const { cluster } = group;
  for (const { raft } of group.followers) raft?.suspectLeader();
  // The ids in this cluster all belong to node 0.
  cluster.raft(1).sendHeartbeatTo(0);
  cluster.pump(cluster.node(1));
  cluster.settle();
  group.freezeLeader();
  expect(group.failoverMs()).toBeGreaterThan(500);
});

test('of two simultaneous pre-candidates, only one becomes a candidate', () => {
  const group = new Group({ voterCount: 3, seed: 1 });
  group.freezeLeader();
  group.run(10);
  for (const node of group.followers) group.cluster.campaign(node);
  expect(group.failoverMs()).toBeLessThan(tickMs);
  expect(group.newLeaders).toEqual([[2, 2]]);
});

test('a split vote is repeated within a few ticks', () => {
  const group = new Group({ voterCount: 3, seed: 1 });
  group.freezeLeader();
  group.run(10);
  for (const { id, raft } of group.followers) {
    const from = group.cluster.node(1).id;
    raft?.step(from, { kind: 'timeout-now', term: raft.term });
    group.cluster.pump(group.cluster.node(id));
  }
  expect(group.failoverMs()).toBeLessThan(200);
  expect(group.newLeaders).toEqual([[2, 3]]);
});

test('all followers apply the no-op of a new leader without waiting for a tick', () => {
  const cluster = new Cluster({ voterCount: 5, learnerCount: 1 });
  cluster.campaign(cluster.node(1));
  cluster.settle();
  expect(cluster.nodes.map(({ appliedIndex }) => appliedIndex)).toEqual([1, 1, 1, 1, 1, 1]);
});
