import { limits } from '../../src/base/limits.ts';
import { replicaOf } from '../../src/raft/types.ts';
import { OnePartition } from '../commands/one-partition.ts';
import { parseReply, replyEnd } from '../harness/replies.ts';
import { type Client, shownReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';
import type { SmallNode } from '../harness/small-node.ts';
import type { Timeline } from './timeline.ts';

/** A plain value as in RESP2, or an `Error`. */
export type Answer = unknown;

/** The server's side of a connection. */
export interface Socket {
  read(args: readonly string[]): void;
  endInput(): void;
}

export interface SocketOptions {
  readonly nodeId: number;
  /** Whether the client has one address, which leads to any node. */
  readonly isBalanced: boolean;
  readonly onReply: (answer: Answer) => void;
  readonly onClose: () => void;
}

/** The system under test: a cluster, or separate servers as a control. */
export interface Servers {
  /** Whether each address of a list has keys of its own. */
  readonly isSeparate: boolean;
  accept(options: SocketOptions): Socket;
  /** Runs a node's event loop until a call of `poll`, one for each pass, finds no input. */
  run(nodeId: number, poll: () => boolean): void;
  /** Runs a command without any delay. Returns undefined if the node can't answer now. */
  ask(at: Pick<SocketOptions, 'nodeId' | 'isBalanced'>, args: readonly string[]): Answer;
  /** Whether a node runs and has its links, so that it holds back no request. */
  isConnected(nodeId: number): boolean;
  /** The next `run` resumes the node. */
  pause?(nodeId: number): void;
  kill?(nodeId: number): void;
  transferLeadership?(nodeId: number): void;
  findLeader?(): number | undefined;
  /** Holds back the packets of these links, and returns a function that ends the stall. */
  stall?(links: readonly Link[]): (ending: 'delivers' | 'breaks') => void;
}

export type Link = readonly [from: number, to: number];

export const wallStartMs = 1_700_000_000_000;

export interface ClusterOptions {
  readonly nodeCount: number;
  /** Whether `unique-owners` matches the keys that start with `unique:`. */
  readonly hasSetting: boolean;
  /** Whether lists use the Redlock port. Clients with one address never do. */
  readonly hasPort?: boolean;
  /** The delay of a packet between two nodes. */
  readonly hopMs: number;
}

/** The product's cluster. Its nodes pause, and lose their links, as processes do. */
export class ClusterServers implements Servers {
  readonly isSeparate = false;
  readonly #timeline: Timeline;
  readonly #cluster: SmallCluster;
  readonly #hopMs: number;
  readonly #startMs: number;
  readonly #sockets = new Map<Client, SocketOptions>();
  /** The start of each node's current pause. */
  readonly #pauses = new Map<number, number>();
  #stalled: readonly Link[] = [];
  readonly #hasPort: boolean;
  #isHopDue = false;

  constructor(
    timeline: Timeline,
    { nodeCount, hasSetting, hasPort = false, hopMs }: ClusterOptions,
  ) {
    const { prng } = timeline;
    const cluster = new SmallCluster({ nodeCount, seed: prng.u32(), noticesPauses: true });
    if (hasSetting) cluster.uniqueOwners = (key) => key.startsWith('unique:');
    cluster.lead(prng.pick(cluster.ids)).run(2_000);
    this.#timeline = timeline;
    this.#cluster = cluster;
    this.#hopMs = hopMs;
    this.#hasPort = hasPort;
    this.#startMs = cluster.timeMs;
    timeline.every(tickMs, () => {
      this.#setClocks();
      for (const node of this.#awake()) node.tick();
      this.#breakSilentLinks();
      this.#continue();
    });
  }

  accept(options: SocketOptions): Socket {
    const node = this.#cluster.node(options.nodeId);
    const client = this.#hasPort && !options.isBalanced ? node.openRedlockPort() : node.open();
    this.#sockets.set(client, options);
    return {
      read: (args) => void client.run(...args),
      endInput: () => client.connection.endInput(),
    };
  }

  run(nodeId: number, poll: () => boolean): void {
    this.#setClocks();
    const node = this.#cluster.node(nodeId);
    if (this.#pauses.delete(nodeId)) this.#resume(node, poll);
    for (let hasInput = true; hasInput;) {
      node.runPass(() => {
        hasInput = poll();
      });
    }
    node.endTurn();
    this.#continue();
  }

  ask({ nodeId }: Pick<SocketOptions, 'nodeId'>, args: readonly string[]): Answer {
    if (!this.#awake().some((node) => node.leads(1))) return undefined;
    this.#setClocks();
    while (this.#hop());
    const client = this.#cluster.node(nodeId).open();
    const answer = client.run(...args);
    client.node.endTurn();
    while (this.#hop());
    const isAnswered = answer.isDone && answer.reply.kind !== 'error';
    client.close();
    return isAnswered ? shownReply(answer.reply) : undefined;
  }

  isConnected(nodeId: number): boolean {
    const awake = this.#awake().map(({ id }) => id);
    return awake.includes(nodeId) && awake.every((id) => this.#cluster.link(nodeId, id).up);
  }

  pause(nodeId: number): void {
    this.#pauses.set(nodeId, this.#timeline.nowMs);
  }

  kill(nodeId: number): void {
    this.#setClocks();
    this.#cluster.node(nodeId).alive = false;
    for (const { id } of this.#awake()) this.#cluster.cut(id, nodeId);
    for (const id of this.#cluster.ids) this.#cluster.cut(nodeId, id);
  }

  transferLeadership(nodeId: number): void {
    const leader = this.#awake().find((node) => node.leads(1) && node.id !== nodeId);
    leader?.raft(1).transferLeadership(replicaOf(nodeId, 1));
  }

  findLeader(): number | undefined {
    return this.#awake().find((node) => node.leads(1))?.id;
  }

  stall(links: readonly Link[]): (ending: 'delivers' | 'breaks') => void {
    const cluster = this.#cluster;
    const cut = (): void => {
      this.#setClocks();
      for (const [from, to] of links) cluster.cut(from, to);
    };
    this.#stalled = links;
    this.#timeline.after(limits.peerTimeoutMs, () => {
      if (this.#stalled !== links) return;
      cut();
      this.#relieveScripts(links);
    });
    return (ending) => {
      if (ending === 'breaks') cut();
      this.#stalled = [];
      this.#setClocks();
      this.#continue();
      this.#timeline.after(this.#timeline.prng.between(2, 300), () => {
        for (const [from, to] of links) cluster.link(from, to).up = true;
      });
    };
  }

  /**
   * The leader that runs a new script needs a link to the leader of partition 0, which stores it.
   * Without that link, real nodes hand over with `findRelief`, which a `SmallCluster` lacks.
   */
  #relieveScripts(links: readonly Link[]): void {
    const ends = links.flat();
    const storing = this.#awake().find((node) => node.leads(0) && !node.leads(1));
    const bridgeId = this.#cluster.ids.find((id) => !ends.includes(id));
    if (storing === undefined || !ends.includes(storing.id) || bridgeId === undefined) return;
    storing.raft(0).transferLeadership(replicaOf(bridgeId, 1));
  }

  /**
   * Node.js runs its timers first, and then reads the bytes that have arrived. It sees only in the
   * next pass that a peer has closed its link, so requests that it forwards earlier are lost.
   */
  #resume(node: SmallNode, poll: () => boolean): void {
    const cluster = this.#cluster;
    const { prng } = this.#timeline;
    const peers = cluster.ids.filter((id) => id !== node.id);
    const readPeers = (): void => {
      for (const id of peers) while (cluster.deliver(id, node.id));
    };
    node.runPass(() => {
      node.tick();
      for (const read of prng.oneIn(2) ? [poll, readPeers] : [readPeers, poll]) read();
    });
    node.runPass(() => {
      poll();
      for (const id of peers) if (!cluster.link(id, node.id).up) cluster.cut(node.id, id);
    });
    this.#timeline.after(prng.between(2, 300), () => {
      const awake = this.#awake();
      for (const from of awake) for (const to of awake) cluster.link(from.id, to.id).up = true;
    });
  }

  /** The packets that a link has delivered to a paused node stay in that node's socket. */
  #breakSilentLinks(): void {
    for (const [nodeId, sinceMs] of this.#pauses) {
      if (this.#timeline.nowMs - sinceMs <= limits.peerTimeoutMs) continue;
      for (const peer of this.#awake()) {
        const link = this.#cluster.link(peer.id, nodeId);
        if (!link.up) continue;
        link.up = false;
        peer.router.linkDown(nodeId);
      }
    }
  }

  #continue(): void {
    if (this.#hopMs === 0) while (this.#hop());
    this.#takeReplies();
    if (this.#isHopDue || this.#findBusyLinks().length === 0) return;
    this.#isHopDue = true;
    this.#timeline.after(this.#hopMs, () => {
      this.#isHopDue = false;
      this.#setClocks();
      this.#hop();
      this.#continue();
    });
  }

  /** Delivers the packets in flight, but not their answers. Returns false if there are none. */
  #hop(): boolean {
    const links = this.#findBusyLinks();
    for (const { from, to, count } of links) {
      for (let left = count; left > 0; left -= 1) this.#cluster.deliver(from, to);
    }
    if (links.length === 0 || this.#hopMs > 0) this.#takeReplies();
    return links.length > 0;
  }

  #findBusyLinks(): readonly { from: number; to: number; count: number }[] {
    const links = [];
    for (const { id: to } of this.#awake()) {
      for (const from of this.#cluster.ids) {
        const count = this.#cluster.link(from, to).packets.length;
        if (count === 0 || this.#stalled.some((link) => link[0] === from && link[1] === to))
          continue;
        links.push({ from, to, count });
      }
    }
    return links;
  }

  #takeReplies(): void {
    for (const [client, { onReply, onClose }] of this.#sockets) {
      for (let end = replyEnd(client.received, 0); end; end = replyEnd(client.received, 0)) {
        onReply(parseReply(client.received.slice(0, end)));
        client.received = client.received.slice(end);
      }
      if (client.isOpen && client.node.alive) continue;
      this.#sockets.delete(client);
      onClose();
    }
  }

  #setClocks(): void {
    const { nowMs } = this.#timeline;
    this.#cluster.timeMs = this.#startMs + nowMs;
    for (const node of this.#cluster.nodes) {
      node.wallMs = wallStartMs + nowMs;
      node.clock.micros = nowMs * 1_000;
    }
  }

  #awake(): readonly SmallNode[] {
    return this.#cluster.nodes.filter(({ id, alive }) => alive && !this.#pauses.has(id));
  }
}

/** A keyspace without votes for each address. All balanced connections lead to one of them. */
export class SeparateServers implements Servers {
  readonly isSeparate: boolean = true;
  readonly #timeline: Timeline;
  readonly #servers = new Map<number, OnePartition>();

  constructor(timeline: Timeline) {
    this.#timeline = timeline;
  }

  accept(options: SocketOptions): Socket {
    let queue: (readonly string[])[] | undefined;
    const run = (args: readonly string[]): Answer => {
      if (args[0] === 'MULTI') {
        queue = [];
        return 'OK';
      }
      if (queue === undefined) return this.ask(options, args);
      if (args[0] !== 'EXEC') {
        queue.push(args);
        return 'QUEUED';
      }
      const answers = queue.map((queued) => this.ask(options, queued));
      queue = undefined;
      return answers;
    };
    return { read: (args) => options.onReply(run(args)), endInput: options.onClose };
  }

  run(_nodeId: number, poll: () => boolean): void {
    while (poll());
  }

  ask(at: Pick<SocketOptions, 'nodeId' | 'isBalanced'>, args: readonly string[]): Answer {
    const id = at.isBalanced ? 0 : at.nodeId;
    const server = this.#servers.get(id) ?? new OnePartition();
    this.#servers.set(id, server);
    server.advanceClock(wallStartMs + this.#timeline.nowMs - server.wallMs);
    // KFORCE needs a client.
    server.keyspace.enter(server.session, '');
    const reply = server.run(...args);
    server.keyspace.leave();
    return reply.kind === 'error' ? new Error(reply.text) : shownReply(reply);
  }

  isConnected(): boolean {
    return true;
  }
}
