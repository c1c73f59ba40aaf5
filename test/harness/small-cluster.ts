import { assert } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import { timing } from '../../src/base/timing.ts';
import { protocolVersions } from '../../src/base/versions.ts';
import type { Message } from '../../src/raft/message.ts';
import { replicaOf } from '../../src/raft/types.ts';
import { Prng } from './prng.ts';
import type { Client } from './small-client.ts';
import { SmallNode, type SmallNodeOptions } from './small-node.ts';

export const { tickMs } = timing;

export type Packet =
  | { readonly kind: 'raft'; readonly partition: number; readonly message: Message }
  | { readonly kind: 'request' | 'reply'; readonly body: Buffer };

/** Carries packets from one node to another, in order and each once, until the link breaks. */
class Link {
  packets: Packet[] = [];
  up = true;
}

/** Returns the size of a message's entries, which a link checks before it accepts a packet. */
function entryBytesOf(message: Message): number {
  if (message.kind !== 'append-entries') return 0;
  return message.entries.reduce((sum, { payload }) => sum + payload.length, 0);
}

export interface SmallClusterOptions extends SmallNodeOptions {
  readonly nodeCount?: number;
  readonly partitionCount?: number;
  readonly seed?: number;
}

/** One or several nodes in one process. The test controls their disks, links and clock. */
export class SmallCluster {
  readonly ids: readonly number[];
  readonly partitionCount: number;
  readonly nodes: readonly SmallNode[];
  /** The maximum size of a reply that a link accepts. */
  replyBytesMax = Number.POSITIVE_INFINITY;
  readonly prng: Prng;
  timeMs = 0;
  beforeTick: (() => void) | undefined;
  readonly #links = new Map<string, Link>();
  #lastPort = 0;

  /** Whether nodes count as reachable, even if their requests and replies are lost. */
  isReachable = false;

  /** The latest protocol version that all nodes support. */
  protocolVersion = protocolVersions.current;

  /** The nodes that the others take for nodes of the last release. */
  readonly lastReleaseIds = new Set<number>();

  /** The longest time to live of a lease; 0 allows any. */
  ttlMsMax = 0;

  constructor(options: SmallClusterOptions = {}) {
    const { nodeCount = 3, partitionCount = 1, seed = 1 } = options;
    this.partitionCount = partitionCount;
    this.prng = new Prng(seed);
    this.ids = Array.from({ length: nodeCount }, (_, at) => at + 1);
    this.nodes = this.ids.map((id) => new SmallNode(this, id, options));
  }

  node(id: number): SmallNode {
    const node = this.nodes[id - 1];
    assert(node !== undefined, `there is no node ${id}`);
    return node;
  }

  link(from: number, to: number): Link {
    const name = `${from}>${to}`;
    const link = this.#links.get(name) ?? new Link();
    this.#links.set(name, link);
    return link;
  }

  send(from: number, to: number, packet: Packet): boolean {
    const link = this.link(from, to);
    if (!link.up || !this.node(to).alive) return false;
    if (packet.kind === 'reply' && packet.body.length > this.replyBytesMax) return false;
    if (packet.kind === 'raft' && entryBytesOf(packet.message) > limits.peerPacketBytesMax) {
      return false;
    }
    link.packets.push(packet);
    return true;
  }

  /** Delivers the oldest packet on a link. Returns false if there is none. */
  deliver(from: number, to: number): boolean {
    const packet = this.link(from, to).packets.shift();
    if (packet === undefined) return false;
    this.node(to).receive(from, packet);
    return true;
  }

  /** Delivers packets until none are in flight. */
  settle(): this {
    for (const node of this.nodes) node.endTurn();
    let moved = true;
    for (let round = 0; moved; round += 1) {
      assert(round < 100_000, 'a cluster without ticks comes to rest');
      moved = false;
      for (const { id: from } of this.nodes) {
        for (const { id: to } of this.nodes) {
          while (this.deliver(from, to)) moved = true;
        }
      }
    }
    return this;
  }

  /** Delivers only the Raft messages of one partition, so that no other one commits. */
  settleOnly(partition: number): void {
    for (const node of this.nodes) node.endTurn();
    const isOwn = (packet: Packet) => packet.kind === 'raft' && packet.partition === partition;
    for (const from of [...this.ids, ...this.ids]) {
      for (const to of this.ids) {
        const link = this.link(from, to);
        const own = link.packets.filter(isOwn);
        link.packets = link.packets.filter((packet) => !isOwn(packet));
        for (const packet of own) this.node(to).receive(from, packet);
      }
    }
  }

  /** Advances the clock in ticks, and delivers all packets after each tick. */
  run(ms: number): this {
    for (let passedMs = 0; passedMs < ms; passedMs += tickMs) {
      this.tick();
      this.settle();
    }
    return this;
  }

  tick(): void {
    this.beforeTick?.();
    this.timeMs += tickMs;
    for (const node of this.nodes) node.tick();
  }

  /** Breaks a link and drops the packets in flight. The sender notices. */
  cut(from: number, to: number): void {
    const link = this.link(from, to);
    link.packets = [];
    link.up = false;
    if (this.node(from).alive) this.node(from).router.linkDown(to);
  }

  heal(): void {
    for (const link of this.#links.values()) link.up = true;
  }

  isolate(id: number): void {
    for (const other of this.nodes) {
      if (other.id === id) continue;
      this.cut(id, other.id);
      this.cut(other.id, id);
    }
  }

  /** Kills the process permanently. */
  kill(id: number): void {
    this.node(id).alive = false;
    this.isolate(id);
  }

  /** Makes the node the leader of every group, and waits until all nodes know it. */
  lead(id: number): this {
    for (const partition of this.node(id).partitions) this.leadOne(id, partition.id);
    return this;
  }

  leadOne(id: number, partition: number): this {
    for (let attempt = 0; attempt < 50; attempt += 1) {
      const leader = this.nodes.find((node) => node.alive && node.leads(partition));
      if (leader?.id === id) break;
      if (leader === undefined) this.node(id).raft(partition).campaign();
      else leader.raft(partition).transferLeadership(replicaOf(id, 1));
      for (const node of this.nodes) node.endTurn();
      this.settle();
      this.run(tickMs);
    }
    assert(this.node(id).leads(partition), `node ${id} leads partition ${partition}`);
    return this.run(4 * tickMs);
  }

  /** Stands for `--unique-owners` on all nodes. */
  set uniqueOwners(matches: (key: string, nodeId: number) => boolean) {
    for (const { id, server } of this.nodes) server.uniqueOwners = (key) => matches(key, id);
  }

  /** Returns a new port for a client. */
  nextPort(): number {
    this.#lastPort += 1;
    return this.#lastPort;
  }
}

/** Starts a single node that leads its partitions, and returns a client of it. */
export function openSingle(options: SmallClusterOptions = {}): Client {
  return new SmallCluster({ ...options, nodeCount: 1 }).lead(1).node(1).open();
}
