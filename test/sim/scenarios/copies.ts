import type { Partition } from '../../../src/partition/partition.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import { Prng } from '../../harness/prng.ts';
import { check } from '../checkers/violation.ts';
import { copyOf } from '../world/rollback.ts';
import type { SimNode } from '../world/sim-node.ts';
import { QuietCluster } from './quiet-cluster.ts';

/*
 * A bare majority stores a lease of an hour while the other nodes are down. All nodes then stop,
 * and some of that majority get back earlier copies of their folders, which really lack the lease.
 * The nodes start in the order of a story, and a rival keeps asking each of them for the lock.
 */

const stories = [
  'the copies and the lagging nodes start',
  'their leader dies early',
  'a keeper is a few seconds slower',
  'a majority of copies starts first',
  'the copies restart while they wait',
  'the lagging nodes run 0.11.0',
  'the copies run 0.11.0',
  'a keeper leads, and dies once the copies have caught up',
] as const;

type Story = (typeof stories)[number];

const ttl = '3600000';

/** @throws Violation */
export async function runCopies(seed: number): Promise<void> {
  const prng = new Prng(seed);
  const story = stories[seed % stories.length] ?? stories[0];
  const cluster = await QuietCluster.start({
    seed,
    nodeCount: prng.pick([3, 3, 5]),
    partitionCount: 1 + prng.below(2),
    hasClockTokens: true,
    prepare: ({ nodes }) => {
      const onLeap = (): void => undefined;
      for (const node of nodes) node.folder = { isCopy: false, startsOver: false, onLeap };
    },
  });
  const loss = new Loss(cluster, prng, story);
  await loss.prepare();
  await loss.tell();
  await cluster.finish();
}

class Loss {
  readonly #cluster: QuietCluster;
  readonly #prng: Prng;
  readonly #story: Story;
  /** The nodes that miss the lease, those that lose it, and those that keep it. */
  readonly #lagging: readonly SimNode[];
  readonly #copies: readonly SimNode[];
  readonly #keepers: readonly SimNode[];
  /** The kinds of the rival's last replies, oldest first. */
  readonly #outcomes: ('taken' | 'recovering' | 'unavailable')[] = [];

  constructor(cluster: QuietCluster, prng: Prng, story: Story) {
    this.#cluster = cluster;
    this.#prng = prng;
    this.#story = story;
    const shift = prng.below(cluster.nodes.length);
    const nodes = [...cluster.nodes.slice(shift), ...cluster.nodes.slice(0, shift)];
    const minority = (nodes.length - 1) / 2;
    const isMajority = story === 'a majority of copies starts first';
    const copyCount = isMajority ? minority + 1 : prng.between(1, minority);
    this.#copies = nodes.slice(0, copyCount);
    this.#lagging = isMajority ? [] : nodes.slice(-minority);
    this.#keepers = nodes.slice(copyCount, nodes.length - this.#lagging.length);
  }

  async prepare(): Promise<void> {
    const cluster = this.#cluster;
    await cluster.wait(this.#prng.below(1_000));
    const restores = this.#copies.map((node) => ({ node, restore: copyOf(node) }));
    // Either the copies or the lagging nodes have the longer logs.
    if (this.#prng.oneIn(2)) await this.#write('data');
    for (const node of this.#lagging) cluster.crash(node);
    await cluster.wait(3_000);
    if (this.#prng.oneIn(2)) for (const each of restores) each.restore = copyOf(each.node);
    await cluster.expect(
      cluster.leader,
      this.#lock('holder'),
      'integer',
      'a majority has a leader',
    );
    const leaseIndex = this.#replicaOf(cluster.leader)?.raft.commitIndex ?? 0;
    await cluster.wait(200);
    for (const node of cluster.nodes) cluster.crash(node);
    cluster.world.allowFork();
    for (const { node, restore } of restores) {
      node.erase();
      restore();
      if (node.folder !== undefined) node.folder.isCopy = true;
    }
    for (const node of [...this.#copies, ...this.#lagging]) await this.#proveLoss(node, leaseIndex);
  }

  async tell(): Promise<void> {
    const story = this.#story;
    const forgetful = [...this.#copies, ...this.#lagging];
    if (story === 'the lagging nodes run 0.11.0') return await this.#mixReleases(this.#lagging);
    if (story === 'the copies run 0.11.0') return await this.#mixReleases(this.#copies);
    await this.#start(forgetful);
    switch (story) {
      case 'the copies and the lagging nodes start':
        await this.#rival(16_000);
        this.#expect('recovering');
        return await this.#start(this.#keepers).then(() => this.#rival(5_000));
      case 'their leader dies early':
        return await this.#killFirstLeader();
      case 'a keeper is a few seconds slower':
      case 'a majority of copies starts first':
        await this.#rival(story === 'a keeper is a few seconds slower' ? 2_000 : 15_000);
        await this.#start(this.#keepers);
        await this.#rival(15_000);
        return this.#expect('taken');
      case 'the copies restart while they wait':
        await this.#rival(this.#prng.between(2_000, 8_000));
        for (const node of this.#copies) this.#cluster.crash(node);
        await this.#start(this.#copies);
        await this.#rival(16_000);
        return this.#expect('recovering');
      case 'a keeper leads, and dies once the copies have caught up':
        return await this.#failOver();
    }
  }

  /** Starts a node alone, so that it learns nothing. */
  async #proveLoss(node: SimNode, leaseIndex: number): Promise<void> {
    node.start();
    await this.#cluster.wait(300);
    const lastIndex = this.#replicaOf(node)?.raft.lastIndex ?? Infinity;
    if (lastIndex >= leaseIndex) throw new RangeError(`node ${node.nodeId} has kept the lease`);
    this.#cluster.crash(node);
  }

  /** The leader's no-op outranks the keepers' logs, so the originals then elect it again. */
  async #killFirstLeader(): Promise<void> {
    const cluster = this.#cluster;
    const hasStoredNoop = (node: SimNode): boolean => {
      const raft = this.#replicaOf(node)?.raft;
      return raft?.isLeader === true && raft.durableIndex === raft.lastIndex;
    };
    for (let ms = 0; ms < 20_000 && !cluster.nodes.some(hasStoredNoop); ms += 1)
      await cluster.wait(1);
    check(cluster.nodes.some(hasStoredNoop), 'a majority has a leader', () => this.#story);
    for (const node of cluster.nodes) cluster.crash(node);
    await this.#start([...this.#lagging, ...this.#keepers]);
    await this.#rival(8_000);
  }

  async #failOver(): Promise<void> {
    const cluster = this.#cluster;
    await this.#start(this.#keepers);
    await this.#rival(6_000);
    cluster.crash(cluster.leader);
    // Only the vote of a former copy can now complete a majority.
    const [spare] = this.#keepers.filter(({ process }) => process !== undefined);
    if (cluster.nodes.length === 5) cluster.crash(spare ?? this.#lagging[0] ?? cluster.leader);
    await cluster.wait(3_000);
    const args = ['SET', `${cluster.key}new`, 'owner', 'NX', 'PX', ttl];
    await cluster.expect(
      cluster.leader,
      args,
      'simple',
      'a copied minority begins no recovery period',
    );
  }

  /** A leader of 0.11.0 would begin no period. These nodes only claim to be of that release. */
  async #mixReleases(old: readonly SimNode[]): Promise<void> {
    for (const node of old) node.protocolVersion = 16;
    await this.#start([...this.#copies, ...this.#lagging]);
    for (let ms = 0; ms < 16_000; ms += 100) {
      await this.#rival(100);
      const leader = this.#cluster.findLeader();
      // Among themselves, nodes of 0.11.0 vote as they like, but they are no majority here.
      if (this.#outcomes.includes('recovering') && leader !== undefined && !old.includes(leader))
        return;
      check(
        leader === undefined || !old.includes(leader),
        'no copy elects a node of 0.11.0',
        () => {
          return `node ${leader?.nodeId} leads`;
        },
      );
    }
    for (const node of old) this.#cluster.crash(node);
    for (const node of old) node.protocolVersion = undefined;
    await this.#start(old);
    await this.#rival(16_000);
    this.#expect('recovering');
  }

  async #start(nodes: readonly SimNode[]): Promise<void> {
    for (const node of this.#prng.oneIn(2) ? nodes : nodes.toReversed()) {
      node.start();
      await this.#cluster.wait(this.#prng.pick([1, 100, 1_000]));
    }
  }

  async #rival(ms: number): Promise<void> {
    const { nodes, world } = this.#cluster;
    for (let leftMs = ms; leftMs > 0; leftMs -= 250) {
      const { process } = this.#prng.pick(nodes);
      const watch = world.findings.watch(undefined);
      if (process?.isListening) process.ask(this.#lock('rival'), (it) => this.#judge(it), watch);
      await this.#cluster.wait(Math.min(leftMs, 250));
    }
  }

  #judge(reply: Reply): void {
    check(reply.kind !== 'integer', 'no lock is granted while an old holder may have it', () => {
      return `${this.#story}: ${JSON.stringify(reply)}`;
    });
    const isRecovering = reply.kind === 'error' && reply.text.includes('end-recovery');
    this.#outcomes.push(
      reply.kind === 'null' ? 'taken' : isRecovering ? 'recovering' : 'unavailable',
    );
  }

  #expect(outcome: 'taken' | 'recovering'): void {
    const last = this.#outcomes.at(-1);
    const invariant = outcome === 'taken' ? 'copies wait for an original' : 'a copy is accepted';
    check(last === outcome, invariant, () => `${this.#story}: the lock is ${last}`);
  }

  async #write(name: string): Promise<void> {
    const cluster = this.#cluster;
    const args = ['SET', `${cluster.key}${name}`, 'value'];
    await cluster.expect(cluster.leader, args, 'simple', 'a majority has a leader');
    await cluster.wait(200);
  }

  #lock(owner: string): readonly string[] {
    return ['KLOCK', this.#cluster.key, owner, ttl];
  }

  #replicaOf({ process }: SimNode): Partition | undefined {
    return process?.partitions?.[1];
  }
}
