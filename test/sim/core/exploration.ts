import { assert } from '../../../src/base/errors.ts';
import { limits } from '../../../src/base/limits.ts';
import { indexOf } from '../../../src/raft/types.ts';
import { Prng } from '../../harness/prng.ts';
import { Checker, type RunCounts, Violation } from './checker.ts';
import { Cluster, type Node } from './cluster.ts';

export interface ExplorationOptions {
  readonly seed: number;
  readonly voterCount: number;
  readonly learnerCount?: number;
  /**
   * The number of nodes that aren't members at the start. If it isn't 0, the configuration changes
   * during the run.
   */
  readonly spareCount?: number;
  readonly steps: number;
}

/**
 * Runs one seed. First, random events test safety. Then the faults end, and the group must make
 * progress within a limited number of ticks (liveness).
 *
 * @throws Violation or AssertionError if a property is violated
 */
export function explore(options: ExplorationOptions): RunCounts {
  return new Exploration(options).run();
}

/** Larger than the limit for one AppendEntries, so that some messages carry a single entry. */
const largeBytes = limits.appendBytesMax + 1;
const sharedPayload = Buffer.alloc(largeBytes + 100_000);
const networkPacketsMax = 400;

class Exploration {
  readonly #prng: Prng;
  readonly #cluster: Cluster;
  readonly #checker = new Checker();
  readonly #steps: number;
  /** Cut links, as `from * 100 + to`. */
  readonly #cutLinks = new Set<number>();
  /** Nodes with a paused process: they receive nothing and their clocks stop. */
  readonly #paused = new Set<Node>();
  /** A node with a stalled disk. */
  #stalled: Node | undefined;
  // The fault rates are drawn once per run, because calm and chaotic runs find different bugs.
  readonly #dropOneIn: number;
  readonly #doubleOneIn: number;
  readonly #shuffleOneIn: number;
  readonly #crashOneIn: number;
  readonly #bounceOneIn: number;
  readonly #cutOneIn: number;
  readonly #campaignOneIn: number;
  readonly #saveOneIn: number;
  readonly #largeOneIn: number;
  readonly #deliveriesMax: number;
  readonly #changeOneIn: number;
  readonly #transferOneIn: number;
  readonly #streamOneIn: number;
  /** Whether a cut link delays its packets instead of dropping them. */
  readonly #cutHolds: boolean;
  #proposed = 0;

  constructor(options: ExplorationOptions) {
    const { seed, voterCount, learnerCount = 0, spareCount = 0, steps } = options;
    const prng = new Prng(seed);
    this.#prng = prng;
    this.#steps = steps;
    this.#dropOneIn = prng.pick([5, 30, 1000]);
    this.#doubleOneIn = prng.pick([5, 30, 1000]);
    this.#shuffleOneIn = prng.pick([2, 10, 1000]);
    this.#crashOneIn = prng.pick([20, 60, 300]);
    this.#bounceOneIn = prng.pick([10, 100, 1000]);
    this.#cutOneIn = prng.pick([10, 30, 100]);
    this.#campaignOneIn = prng.pick([4, 20, 100]);
    this.#saveOneIn = prng.pick([1, 2, 4]);
    this.#largeOneIn = prng.pick([1, 2, 50]);
    this.#deliveriesMax = voterCount * prng.pick([1, 3, 10]);
    this.#cutHolds = prng.oneIn(2);
    this.#changeOneIn = spareCount > 0 ? prng.pick([5, 20, 60]) : 0;
    this.#transferOneIn = prng.pick([20, 100, 1000]);
    this.#streamOneIn = prng.pick([1, 4, 10]);
    this.#cluster = new Cluster({
      voterCount,
      learnerCount,
      spareCount,
      seed,
      electionTimeoutTicks: prng.pick([3, 6]),
      heartbeatTicks: prng.pick([1, 2]),
      observer: this.#checker,
    });
    this.#checker.cluster = this.#cluster;
  }

  run(): RunCounts {
    for (let step = 0; step < this.#steps; step += 1) this.#act();
    this.#heal();
    return this.#checker.counts;
  }

  /** Performs one random event: ticks, disk writes, deliveries, client requests or faults. */
  #act(): void {
    const prng = this.#prng;
    for (const node of this.#cluster.nodes) {
      if (this.#isRunning(node) && prng.oneIn(3)) this.#cluster.tick(node);
      const completes = node !== this.#stalled && prng.oneIn(this.#saveOneIn);
      if (this.#isRunning(node) && completes) this.#cluster.save(node);
    }
    const deliveries = prng.below(this.#deliveriesMax + 1);
    for (let count = 0; count < deliveries; count += 1) this.#deliverOne();
    const node = prng.pick(this.#cluster.nodes);
    if (node.raft !== undefined) this.#ask(node);
    if (prng.oneIn(this.#streamOneIn)) this.#endStream();
    if (this.#changeOneIn > 0 && prng.oneIn(this.#changeOneIn)) this.#changeMembers();
    if (prng.oneIn(this.#transferOneIn)) this.#transfer();
    if (prng.oneIn(this.#cutOneIn)) this.#cutOrJoinLinks();
    if (prng.oneIn(this.#cutOneIn)) this.#pauseOrResume();
    if (prng.oneIn(this.#cutOneIn)) this.#stallOrRecover();
    if (prng.oneIn(this.#crashOneIn)) this.#crash(this.#victim());
    if (prng.oneIn(this.#campaignOneIn)) this.#campaign();
    if (prng.oneIn(this.#bounceOneIn)) this.#bounce(prng.pick(this.#cluster.nodes));
    if (prng.oneIn(10)) this.#restart(prng.pick(this.#cluster.nodes));
  }

  /** Randomly proposes an entry, starts a read, or compacts the log. */
  #ask(node: Node): void {
    const action = this.#prng.below(20);
    if (action < 6) this.#propose(node);
    else if (action < 12) this.#read(node);
    else if (action < 14) this.#compact(node);
  }

  /** Picks a node, preferably a leader, because leaders have the most to lose. */
  #victim(): Node {
    const { nodes } = this.#cluster;
    const leader = nodes.find((node) => node.raft?.role === 'leader');
    return leader !== undefined && this.#prng.oneIn(2) ? leader : this.#prng.pick(nodes);
  }

  /** Starts an election on one node, or on all at once to split the votes. */
  #campaign(): void {
    const { nodes } = this.#cluster;
    const candidates = this.#prng.oneIn(3) ? nodes : [this.#prng.pick(nodes)];
    for (const node of candidates) if (this.#isRunning(node)) this.#cluster.campaign(node);
  }

  #isRunning(node: Node): boolean {
    return node.raft !== undefined && !this.#paused.has(node);
  }

  /** Delivers a packet, possibly out of order or twice, or drops it. */
  #deliverOne(): void {
    const { network } = this.#cluster;
    if (network.length === 0) return;
    const at = this.#prng.oneIn(this.#shuffleOneIn) ? this.#prng.below(network.length) : 0;
    const packet = network[at];
    assert(packet !== undefined, 'the packet is in the network');
    const isCut = this.#cutLinks.has(packet.from * 100 + packet.to);
    const isHeld = this.#paused.has(this.#cluster.node(packet.to)) || (isCut && this.#cutHolds);
    const isFull = network.length > networkPacketsMax;
    const isDoubled = this.#prng.oneIn(this.#doubleOneIn);
    network.splice(at, 1);
    // Move the packet to the back of the queue, so that it doesn't delay packets on working links.
    if ((isHeld || isDoubled) && !isFull) network.push(packet);
    if (isHeld || isCut || this.#prng.oneIn(this.#dropOneIn)) return;
    this.#cluster.deliver(packet);
  }

  /** Proposes an entry, and returns whether the node accepted it. */
  #propose(node: Node): boolean {
    this.#proposed += 1;
    // Proposals differ only in length, so that they can share their bytes.
    const size = (this.#prng.oneIn(this.#largeOneIn) ? largeBytes : 0) + this.#proposed;
    return this.#cluster.propose(node, sharedPayload.subarray(0, size)) !== undefined;
  }

  #read(node: Node): void {
    // Record the read before the core starts its round. Otherwise the checker could also expect
    // entries that are committed later.
    const { raft } = node;
    const id = raft?.readIndex();
    if (id === undefined) return;
    this.#checker.readAsked(node, id);
    this.#cluster.pump(node);
  }

  /** Compacts the log up to a random applied index. Other nodes may then need a snapshot. */
  #compact(node: Node): void {
    const count = node.appliedIndex - node.disk.base.index;
    if (count <= 0) return;
    this.#cluster.compact(node, indexOf(node.disk.base.index + 1 + this.#prng.below(count)));
    this.#checker.counts.compactions += 1;
  }

  /** Proposes random members to a random node, preferably a leader. */
  #changeMembers(): void {
    const { nodes } = this.#cluster;
    const node = this.#victim();
    if (node.raft === undefined) return;
    const voters = nodes.filter(() => this.#prng.oneIn(2)).map(({ id }) => id);
    if (voters.length === 0) return;
    const others = nodes.map(({ id }) => id).filter((id) => !voters.includes(id));
    const learners = others.filter(() => this.#prng.oneIn(3));
    const old = node.raft.configuration.voters;
    // Sometimes change only the learners.
    this.#cluster.change(
      node,
      this.#prng.oneIn(3)
        ? { voters: old, learners: nodes.map(({ id }) => id).filter((id) => !old.includes(id)) }
        : { voters, learners },
    );
  }

  #transfer(): void {
    const node = this.#victim();
    if (node.raft === undefined) return;
    const { id } = this.#prng.pick(this.#cluster.nodes);
    if (id !== node.id && this.#cluster.transfer(node, id)) this.#checker.counts.transfers += 1;
  }

  /** Delivers or drops a random snapshot in flight. */
  #endStream(): void {
    const { streams } = this.#cluster;
    if (streams.length === 0) return;
    const at = this.#prng.below(streams.length);
    const stream = streams[at];
    assert(stream !== undefined, 'the snapshot is in flight');
    const { from, request } = stream;
    const to = this.#cluster.node(request.to);
    if (this.#paused.has(to) || this.#paused.has(from)) return;
    // Sometimes keep the snapshot in flight, so that it arrives again later.
    if (!this.#prng.oneIn(3)) streams.splice(at, 1);
    const isCut = this.#cutLinks.has(from.id * 100 + to.id);
    if (isCut || this.#prng.oneIn(4)) this.#cluster.failStream(stream);
    else this.#cluster.finishStream(stream);
  }

  #cutOrJoinLinks(): void {
    if (this.#prng.oneIn(2)) {
      this.#cutLinks.clear();
      return;
    }
    const { nodes } = this.#cluster;
    const isOneAlone = this.#prng.oneIn(2);
    const half = nodes.filter(() => this.#prng.oneIn(2));
    const inside = new Set(isOneAlone ? [this.#victim()] : half);
    const isOneWay = this.#prng.oneIn(4);
    for (const from of nodes) {
      for (const to of nodes) {
        if (inside.has(from) === inside.has(to)) continue;
        if (isOneWay && inside.has(from)) continue;
        this.#cutLinks.add(from.id * 100 + to.id);
      }
    }
  }

  #pauseOrResume(): void {
    if (this.#paused.size > 0) this.#paused.clear();
    else this.#paused.add(this.#victim());
  }

  #stallOrRecover(): void {
    this.#stalled = this.#stalled === undefined ? this.#victim() : undefined;
  }

  /** Crashes a node. Its pending writes are lost, except possibly the oldest ones. */
  #crash(node: Node): void {
    if (node.raft === undefined) return;
    this.#cluster.crash(node, this.#prng.below(node.writes.length + 1));
    this.#checker.counts.crashes += 1;
  }

  /** Crashes a node and restarts it immediately, so that it still receives messages in flight. */
  #bounce(node: Node): void {
    this.#crash(node);
    this.#restart(node);
  }

  #restart(node: Node): void {
    if (node.raft === undefined) this.#cluster.restart(node);
  }

  /** Ends all faults. A leader must emerge, and all members must apply all committed entries. */
  #heal(): void {
    const cluster = this.#cluster;
    this.#cutLinks.clear();
    this.#paused.clear();
    this.#stalled = undefined;
    for (const node of cluster.nodes) this.#restart(node);
    const ticksMax = 400;
    let wasProposed = false;
    for (let tick = 0; tick < ticksMax; tick += 1) {
      cluster.settle();
      const leader = cluster.nodes.find((node) => node.raft?.leaderReady === true);
      if (leader !== undefined && wasProposed && this.#isComplete(leader)) return;
      if (leader !== undefined && tick % 20 === 0 && this.#propose(leader)) wasProposed = true;
      for (const node of cluster.nodes) cluster.tick(node);
    }
    throw new Violation(`no progress within ${ticksMax} ticks without faults`);
  }

  #isComplete({ raft }: Node): boolean {
    if (raft === undefined || raft.changing || raft.commitIndex !== raft.lastIndex) return false;
    const { voters, learners } = raft.configuration;
    return [...voters, ...learners].every(
      (id) => this.#cluster.node(id).appliedIndex === raft.lastIndex,
    );
  }
}
