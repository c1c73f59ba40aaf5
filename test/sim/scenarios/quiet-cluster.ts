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

  /** Ends a scenario. The slowest clean-up forgets its entries after two minutes. */
  async finish(): Promise<void> {
    const findLeftovers = (): readonly string[] => this.nodes.flatMap(leftoversOf);
    for (let ms = 0; ms < 130_000 && findLeftovers().length > 0; ms += 1_000)
      await this.wait(1_000);
    check(findLeftovers().length === 0, 'every table ends empty', () => findLeftovers().join());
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

/** Names the tables of a node that serve only pending calls, and still have entries. */
function leftoversOf({ nodeId, process }: SimNode): readonly string[] {
  if (process?.router === undefined) return [];
  const { partitions, waits } = process.router;
  const tables = partitions.data.map(({ queue, places, pollers, policies }) => ({
    waits: queue.size + waits.room.count,
    queues: queue.keyCount,
    places: places.size + partitions.placeRoom.count + partitions.placeRoom.bytes,
    listeners: places.listenerCount,
    'polled locks': Number(!pollers.isEmpty),
    'ended owners': policies.endedOwners.size,
  }));
  const filled = tables.flatMap(Object.entries).filter(([, size]) => size !== 0);
  return filled.map(([name]) => `${name} of node ${nodeId}`);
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
