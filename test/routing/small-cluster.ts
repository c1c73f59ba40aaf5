import type { ByteString } from '../../src/base/byte-string.ts';
import { assert } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import type { Meter } from '../../src/base/meter.ts';
import { Prng } from '../../src/base/prng.ts';
import { timing } from '../../src/base/timing.ts';
import { protocolVersions } from '../../src/base/versions.ts';
import { createCommandTable } from '../../src/commands/command.ts';
import { NO_CONNECTION, Session } from '../../src/commands/connection/session.ts';
import type { QueuedCommand, ServerPort, SessionPort } from '../../src/commands/context.ts';
import { allCommands } from '../../src/commands/table.ts';
import { Users } from '../../src/commands/users/users.ts';
import { isPartitionCommand } from '../../src/execution/partition-map.ts';
import type { Request } from '../../src/execution/request.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { tokenOf } from '../../src/keyspace/lease.ts';
import { Engine } from '../../src/node/engine.ts';
import type { TurnLoop } from '../../src/node/turn-loop.ts';
import { type Invalidations, Partition } from '../../src/partition/partition.ts';
import type { Message } from '../../src/raft/message.ts';
import { Raft } from '../../src/raft/raft.ts';
import { indexOf, NO_REPLICA, nodeOf, replicaOf, termOf } from '../../src/raft/types.ts';
import type { Reply } from '../../src/resp/reply.ts';
import { Router } from '../../src/routing/router.ts';
import { Share } from '../../src/routing/share.ts';
import type { Turn } from '../../src/scheduler/turn.ts';
import { CommandLog } from '../commands/command-log.ts';
import { CheckPhases } from '../harness/check-phases.ts';
import { sha1Hex, sha256Hex } from '../harness/request.ts';
import { loopBy, StillClock } from '../scheduler/turn-clock.ts';
import { timeLimitOf } from '../time-limit.ts';

const commands = createCommandTable(allCommands);
export const { tickMs } = timing;
const heartbeatTicks = 2;

type Packet =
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

export interface SmallClusterOptions {
  readonly nodeCount?: number;
  readonly partitionCount?: number;
  readonly seed?: number;
  /** Returns the receiver of a node's changes. It is called before the node exists. */
  readonly invalidations?: (nodeId: number, turn: Turn) => Invalidations;
}

/**
 * Nodes in one process, with the product's own groups, partitions and routers. Disks write
 * immediately, and the test controls the links and the clock.
 */
export class SmallCluster {
  readonly nodes: readonly SmallNode[];
  /** The maximum size of a reply that a link accepts. */
  replyBytesMax = Number.POSITIVE_INFINITY;
  readonly prng: Prng;
  readonly published: string[] = [];
  timeMs = 0;
  readonly #links = new Map<string, Link>();
  #lastSessionId = 0;

  /** Whether nodes count as reachable, even if their requests and replies are lost. */
  isReachable = false;

  /** The latest protocol version that all nodes support. */
  protocolVersion = protocolVersions.current;

  /** Stands for `--unique-owners`, by node. */
  uniqueOwners: (key: ByteString, nodeId: number) => boolean = () => false;

  /** The longest time to live of a lease; 0 allows any. */
  ttlMsMax = 0;

  readonly invalidations: SmallClusterOptions['invalidations'];

  constructor({
    nodeCount = 3,
    partitionCount = 1,
    seed = 1,
    invalidations,
  }: SmallClusterOptions = {}) {
    this.invalidations = invalidations;
    this.prng = new Prng(seed);
    const ids = Array.from({ length: nodeCount }, (_, at) => at + 1);
    this.nodes = ids.map((id) => new SmallNode(this, id, ids, partitionCount));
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

  /** Advances the clock in ticks, and delivers all packets after each tick. */
  run(ms: number): this {
    for (let passedMs = 0; passedMs < ms; passedMs += tickMs) {
      this.tick();
      this.settle();
    }
    return this;
  }

  tick(): void {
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
    for (const { partition } of this.node(id).places) this.leadOne(id, partition.id);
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

  nextSessionId(): number {
    this.#lastSessionId += 1;
    return this.#lastSessionId;
  }
}

interface SmallPlace {
  readonly partition: Partition;
}

export class SmallNode {
  readonly id: number;
  readonly places: readonly SmallPlace[];
  readonly router: Router;
  readonly clock = new StillClock(() => this.#cluster.timeMs);
  readonly #checks = new CheckPhases();
  readonly #loop: TurnLoop;
  readonly #engine: Engine;
  readonly turn: Turn;
  readonly sessions = new Map<number, SessionPort>();
  readonly heard: string[] = [];
  /** The number of long patterns to match against a channel when its subscribers are counted. */
  patternCount = 0;
  alive = true;
  readonly #cluster: SmallCluster;

  constructor(cluster: SmallCluster, id: number, ids: readonly number[], partitionCount: number) {
    this.id = id;
    this.#cluster = cluster;
    this.#loop = loopBy(this.clock, this.#checks.defer);
    this.turn = this.#loop.turn;
    const partitions = Array.from({ length: partitionCount + 1 }, (_, number) =>
      this.#openPartition(number, ids),
    );
    this.places = partitions.map((partition) => ({ partition }));
    this.router = new Router({
      partitions,
      commands,
      server: this.#server,
      wallMs: () => 0,
      beginTurn: () => this.#loop.beginCommand(),
      turn: this.turn,
      cluster: {
        nodeId: id,
        startId: `start-of-${id}`,
        get protocolVersion() {
          return cluster.protocolVersion;
        },
        isReachable: () => this.#cluster.isReachable,
        leaderOf: (number) => nodeOf(this.raft(number).leader),
        sendRequest: (to, body) => cluster.send(id, to, { kind: 'request', body }),
        sendReply: (to, body) => cluster.send(id, to, { kind: 'reply', body }),
      },
    });
    this.#engine = new Engine({
      ...timing,
      partitions,
      heartbeatTicks,
      store: { append: (_appends, onDurable) => onDurable() },
      send: ({ partition, to, message }) => {
        cluster.send(id, nodeOf(to), { kind: 'raft', partition, message });
      },
      flush: () => this.#loop.flush(),
      onOutput: () => undefined,
      onProgress: () => this.#loop.requestEnd(),
    });
    this.#loop.start({ partitions, engine: this.#engine, router: this.router });
  }

  /** Records the commands that this node reports. */
  readonly log = new CommandLog();

  readonly users = new Users({
    sha256Hex,
    file: { path: 'users.acl', read: () => 'user ann on >from-file', write: () => undefined },
  });

  /** The cast is safe: the commands in these tests use only these properties of a server. */
  get #server(): ServerPort {
    return {
      redisVersion: '7.0.15',
      timeLimit: timeLimitOf(),
      observer: this.log,
      sha1Hex,
      users: this.users,
      uniqueOwners: (key: ByteString) => this.#cluster.uniqueOwners(key, this.id),
      randomSeed: () => 0,
      log: () => undefined,
      subscriptions: {
        receiverCount: (_: ByteString, meter: Meter) => {
          for (let at = 0; at < this.patternCount; at += 1) meter.step(limits.stepsPerClockRead);
          return this.id;
        },
      },
      sessions: { find: (id: number) => this.sessions.get(id) },
    } as unknown as ServerPort;
  }

  partition(number: number): Partition {
    const partition = this.places[number]?.partition;
    assert(partition !== undefined, `there is no partition ${number}`);
    return partition;
  }

  raft(number: number): Raft {
    return this.partition(number).raft;
  }

  leads(number: number): boolean {
    return this.partition(number).servingTerm > 0;
  }

  /** The cast is safe: the router and the commands use only these properties of a session. */
  open(host = '10.0.0.1'): Client {
    const id = this.#cluster.nextSessionId();
    const connection = { ...NO_CONNECTION, close: () => client.close() };
    const client: Client = new Client(
      this,
      new Session(connection, { id, peerAddress: `${host}:${id}` }),
    );
    this.sessions.set(id, client.session);
    return client;
  }

  receive(from: number, packet: Packet): void {
    if (!this.alive) return;
    this.#loop.begin();
    if (packet.kind === 'request') this.router.receiveRequest(from, packet.body);
    else if (packet.kind === 'reply') this.router.receiveReply(from, packet.body);
    else if (packet.kind === 'raft') {
      this.raft(packet.partition).step(replicaOf(from, 1), packet.message);
    }
    this.endTurn();
  }

  tick(): void {
    if (!this.alive) return;
    this.#loop.tick();
    this.endTurn();
  }

  /** Ends turns until no work is left. */
  endTurn(): void {
    if (!this.alive) return;
    this.#loop.requestEnd();
    for (let round = 0; this.#checks.isDue; round += 1) {
      assert(round < 1_000, 'a turn comes to its end');
      this.#checks.run();
    }
  }

  #openPartition(number: number, ids: readonly number[]): Partition {
    const start = { index: indexOf(0), term: termOf(0), timeMs: 0 };
    const raft = new Raft({
      self: replicaOf(this.id, 1),
      configuration: { voters: ids.map((id) => replicaOf(id, 1)), outgoing: [], learners: [] },
      hardState: { term: termOf(0), votedFor: NO_REPLICA },
      snapshot: start,
      entries: [],
      electionTimeoutTicks: 10,
      heartbeatTicks,
      prng: new Prng(this.#cluster.prng.below(1_000_000)),
    });
    return new Partition({
      id: number,
      raft,
      keyspace: new Keyspace(new CommittedState(16), {
        leaseGuardPercent: 0,
        ttlMsMax: () => this.#cluster.ttlMsMax,
      }),
      appliedIndex: start.index,
      appliedTerm: start.term,
      appliedTimeMs: start.timeMs,
      monotonicMs: 0,
      graceMs: 1_000,
      lostToken: tokenOf(0),
      listener: {
        onPublish: ({ message }) => this.heard.push(message),
        invalidations: this.#cluster.invalidations?.(this.id, this.turn),
      },
    });
  }
}

/** A connection to one node. */
export class Client {
  readonly node: SmallNode;
  readonly session: SessionPort;
  readonly share: Share;

  constructor(node: SmallNode, session: SessionPort) {
    this.node = node;
    this.session = session;
    this.share = new Share(node.router.pool, () => undefined);
  }

  /** Runs a command whose arguments contain no spaces. */
  say(line: string): Request {
    return this.run(...line.split(' '));
  }

  run(...args: ByteString[]): Request {
    const { command } = queued(args);
    assert(isPartitionCommand(command), 'the command runs in a partition');
    const request = this.node.router.execute(this, command, args);
    routers.set(request, this.node.router);
    return request;
  }

  watch(...keys: ByteString[]): Request {
    return this.node.router.watch(this, keys);
  }

  unwatch(): void {
    this.node.router.unwatch(this);
  }

  get isOpen(): boolean {
    return this.node.sessions.has(this.session.id);
  }

  close(): void {
    if (this.node.sessions.delete(this.session.id)) this.node.router.disconnect(this);
  }

  transaction(...lines: readonly string[]): Request {
    const queue = lines.map((line) => queued(line.split(' ')));
    return this.node.router.executeTransaction(this, queue);
  }
}

const routers = new WeakMap<Request, Router>();

/** Cancels a request that may wait, as its connection does if it can't write the reply. */
export function cancel(request: Request | undefined): void {
  if (request !== undefined) routers.get(request)?.waits.cancel(request);
}

/** Ends a wait, as CLIENT UNBLOCK does. */
export function endWait(request: Request | undefined, reply?: Reply): void {
  if (request !== undefined) routers.get(request)?.waits.end(request, reply);
}

/** Converts a reply to a plain value for comparisons. Returns `waits` if there is no reply yet. */
export function plainReply(outcome: Request): unknown {
  return outcome.isDone ? shownReply(outcome.reply) : 'waits';
}

export function shownReply(reply: Reply): unknown {
  switch (reply.kind) {
    case 'simple':
    case 'error':
      return reply.text;
    case 'integer':
      return Number(reply.value);
    case 'bulk':
    case 'double':
      return reply.value;
    case 'null':
    case 'null-array':
      return null;
    case 'array':
      return reply.items.map(shownReply);
    case 'map':
      return Object.fromEntries(
        reply.entries.map(([name, value]) => [shownReply(name), shownReply(value)]),
      );
    default:
      return reply.kind;
  }
}

function queued(args: readonly ByteString[]): QueuedCommand {
  const command = commands.find(args);
  assert(command !== undefined, 'the tests name commands that exist');
  return { command, args };
}
