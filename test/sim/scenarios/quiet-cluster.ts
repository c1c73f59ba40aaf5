import { partitionOfSlot, slotOf } from '../../../src/keyspace/slot.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import type { Prng } from '../../harness/prng.ts';
import type { Invariant } from '../checkers/invariants.ts';
import { check } from '../checkers/violation.ts';
import type { Knobs, Profile } from '../profile.ts';
import { advance } from '../run.ts';
import type { SimNode } from '../world/sim-node.ts';
import { SimSocket } from '../world/sim-socket.ts';
import { forgetTransports, replaceTransport } from '../world/sim-transport.ts';
import { World } from '../world/world.ts';
import { quietProfileOf } from './latency.ts';

type QuietOptions = Pick<
  Profile,
  'nodeCount' | 'partitionCount' | 'preferredLeaders' | 'workload'
> & {
  readonly seed: number;
  readonly knobs?: Partial<Knobs>;
  readonly hasClockTokens?: boolean;
  /** Called before the nodes start. */
  readonly prepare?: (cluster: QuietCluster) => void;
};

/** A simulated cluster with all checkers, whose only requests and faults come from a scenario. */
export class QuietCluster {
  readonly world: World;
  readonly nodes: readonly SimNode[];
  /** A key of partition 1, which stays there with any suffix. */
  readonly key: string;

  static async start({ prepare, ...options }: QuietOptions): Promise<QuietCluster> {
    forgetTransports();
    replaceTransport();
    const cluster = new QuietCluster(options);
    prepare?.(cluster);
    cluster.world.start();
    await cluster.wait(10_000);
    return cluster;
  }

  private constructor({ seed, knobs, ...fields }: QuietOptions) {
    const { nodeCount, partitionCount } = fields;
    const quiet = quietProfileOf(nodeCount, 1);
    const profile = { ...quiet, ...fields, knobs: { ...quiet.knobs, ...knobs } };
    this.world = new World({ seed, profile, nodeCount, trace: undefined });
    this.nodes = this.world.nodes.slice(0, nodeCount);
    const keys = this.world.probeKeys();
    this.key = `{${keys.find((key) => partitionOfSlot(slotOf(key), partitionCount) === 1)}}`;
  }

  /** The node that runs the commands of partition 1. */
  get leader(): SimNode {
    const leader = this.findLeader();
    check(leader !== undefined, 'a majority has a leader', () => 'partition 1 has none');
    return leader;
  }

  findLeader(partition = 1): SimNode | undefined {
    return this.nodes.find(({ process }) => process?.partitions?.[partition]?.ready);
  }

  node(nodeId: number): SimNode {
    const node = this.nodes[nodeId - 1];
    if (node === undefined) throw new RangeError(`unknown node ${nodeId}`);
    return node;
  }

  wait(ms: number): Promise<void> {
    return advance(this.world, ms, []);
  }

  crash(node: SimNode, losesPower = false): void {
    node.crash(losesPower);
    this.world.nodeDied(node.nodeId);
  }

  /** Returns undefined if there is no reply within a minute. */
  async ask({ process }: SimNode, args: readonly string[]): Promise<Reply | undefined> {
    const replies: Reply[] = [];
    process?.ask(args, (reply) => replies.push(reply), this.world.findings.watch(undefined));
    for (let ms = 0; ms < 60_000 && replies.length === 0; ms += 1) await this.wait(1);
    return replies[0];
  }

  async expect(
    node: SimNode,
    args: readonly string[],
    kind: Reply['kind'],
    invariant: Invariant,
  ): Promise<void> {
    const reply = await this.ask(node, args);
    check(reply?.kind === kind, invariant, () => `${args.join(' ')}: ${JSON.stringify(reply)}`);
  }
}

/** A connection that stays open between its requests. */
export class Caller {
  readonly #cluster: QuietCluster;
  readonly socket: SimSocket;

  constructor(cluster: QuietCluster, prng: Prng, node: SimNode = prng.pick(cluster.nodes)) {
    const { scheduler } = cluster.world;
    this.#cluster = cluster;
    const findProcess = () => node.process;
    this.socket = new SimSocket({ scheduler, prng, delayMicrosMax: 0, findProcess, events: {} });
  }

  async ask(...args: readonly string[]): Promise<Reply | undefined> {
    const replies: Reply[] = [];
    this.socket.send(args, (reply) => replies.push(reply));
    for (let ms = 0; ms < 1_000 && replies.length === 0; ms += 1) await this.#cluster.wait(1);
    return replies[0];
  }
}
