import type { ByteString } from '../base/byte-string.ts';
import { assert } from '../base/errors.ts';
import type { Meter } from '../base/meter.ts';
import { Attempt } from '../commands/attempt.ts';
import {
  type Command,
  type CommandTable,
  keysOf,
  type PartitionCommand,
} from '../commands/command.ts';
import type { Caller, Counted, KeyContext, ServerPort, WaitedKey } from '../commands/context.ts';
import { findLockCall } from '../commands/locks/locks.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { partitionOfSlot, slotOf } from '../keyspace/slot.ts';
import type { Partition } from '../partition/partition.ts';
import type { Policies, PolicyHost } from '../policies/hooks.ts';
import { nodeOf } from '../raft/types.ts';
import { type ErrorReply, ownError } from '../resp/reply.ts';
import type { PeerPort } from './forwarding-protocol.ts';
import { type PlaceRoom, Places } from './places.ts';
import { Pollers } from './pollers.ts';
import type { Request } from './request.ts';
import { type WaitingRequest, WaitQueue } from './wait-queue.ts';

export interface ContextOptions {
  readonly server: PolicyHost;
  readonly commands: CommandTable;
  /** The wall clock in ms since 1970 at the time of the turn. */
  readonly wallMs: () => number;
  readonly cluster: Pick<PeerPort, 'isReachable' | 'lastReleaseId'>;
}

/**
 * Finds the partition for a command. With one data partition, a command may use any keys. With
 * more, all of its keys must be in the same slot, as in Redis Cluster.
 */
export class PartitionMap {
  /** Partition 0, then the data partitions; each partition's id is its index. */
  readonly all: readonly PartitionContext[];
  /** Partition 0, which stores the cluster's scripts and members, but no client keys. */
  readonly meta: PartitionContext;
  /** The data partitions, in the order of their slots. */
  readonly data: readonly PartitionContext[];
  readonly placeRoom: PlaceRoom = { count: 0, bytes: 0 };
  readonly #cluster: ContextOptions['cluster'];
  #unreachableCount = 0;

  constructor(partitions: readonly Partition[], options: ContextOptions) {
    const [meta] = partitions;
    assert(meta !== undefined && partitions.length > 1, 'there is a data partition');
    this.all = partitions.map((partition, id) => {
      assert(partition.id === id, "a partition's id is its index");
      return new PartitionContext(partition, meta, this, options);
    });
    this.meta = this.get(0);
    this.data = this.all.slice(1);
    this.#cluster = options.cluster;
  }

  tick(): void {
    const { voters } = this.meta.partition.raft.configuration;
    const unreachableCount = voters.filter((id) => !this.#cluster.isReachable(nodeOf(id))).length;
    if (unreachableCount !== this.#unreachableCount) this.noteFailover();
    this.#unreachableCount = unreachableCount;
  }

  noteFailover(): void {
    for (const { partition, policies } of this.data) if (partition.ready) policies.nodeFailed();
  }

  /** A leader of 0.11.0 would refuse `FINAL`, and so leave the locks of such a call behind. */
  refuseQueue(request: Request): ErrorReply | undefined {
    const nodeId = this.#cluster.lastReleaseId;
    if (nodeId === undefined || findLockCall(request)?.isQueued !== true) return undefined;
    const what = `QUEUE needs Fencepost 0.12.0 on every node, but node ${nodeId} runs 0.11.0`;
    return ownError('unsupported', `ERR ${what}; finish the upgrade, or use WAIT`);
  }

  get(id: number): PartitionContext {
    const context = this.all[id];
    assert(context !== undefined, 'the partition exists');
    return context;
  }

  /** Returns the partition that runs the command; undefined if its keys are in different slots. */
  findFor(command: PartitionCommand, args: readonly ByteString[]): PartitionContext | undefined {
    if (command.runs === 'meta') return this.meta;
    if (this.data.length === 1) return this.data[0];
    if (command.runs === 'channel') return this.findForKeys(args.slice(1, 2));
    return this.findForKeys(keysOf(command, args) ?? []);
  }

  /** Returns the partition of the keys; undefined if they are in different slots. */
  findForKeys(keys: readonly ByteString[]): PartitionContext | undefined {
    const count = this.data.length;
    const [first] = keys;
    if (count === 1 || first === undefined) return this.data[0];
    const slot = slotOf(first);
    for (const key of keys) if (slotOf(key) !== slot) return undefined;
    return this.get(partitionOfSlot(slot, count));
  }
}

/**
 * A partition, and the context for the commands that run in it. Commands run one at a time and
 * don't keep their context, so `enter` reuses it for each command.
 */
export class PartitionContext implements KeyContext {
  readonly partition: Partition;
  readonly policies: Policies;
  readonly queue: WaitQueue;
  readonly places: Places;
  readonly pollers: Pollers = new Pollers(this);
  /** The run of the current request. */
  readonly attempt: Attempt = new Attempt(this);
  readonly server: ServerPort;
  readonly meter: Meter;
  readonly commands: CommandTable;
  readonly #meta: Partition;
  readonly #map: PartitionMap;
  readonly #wallMs: () => number;
  #caller: Caller | undefined;
  hooks: Policies | undefined;
  db = 0;
  nodeId = 0;
  within: KeyContext['within'] = 'nothing';
  hasWaited = false;
  isEphemeral = false;

  constructor(
    partition: Partition,
    meta: Partition,
    map: PartitionMap,
    { server, commands, wallMs }: ContextOptions,
  ) {
    this.partition = partition;
    this.queue = new WaitQueue(partition, this.pollers);
    this.places = new Places(this, map.placeRoom);
    this.server = server;
    this.meter = server.timeLimit;
    this.commands = commands;
    this.#meta = meta;
    this.#map = map;
    this.#wallMs = wallMs;
    this.policies = partition.policies;
    this.policies.start(server, meta.policies);
  }

  /** An installed snapshot replaces the keyspace. */
  get keyspace(): Keyspace {
    return this.partition.keyspace;
  }

  get meta(): Keyspace {
    return this.#meta.keyspace;
  }

  get canAddScripts(): boolean {
    return this.#meta.ready;
  }

  get caller(): Caller {
    assert(this.#caller !== undefined, '`enter` is called before a command runs');
    return this.#caller;
  }

  get wallMs(): number {
    return this.#wallMs();
  }

  /** Whether a script or transaction in this partition may use the keys. */
  owns(keys: readonly ByteString[]): boolean {
    if (this.#map.data.length === 1 || keys.length === 0) return true;
    return this.#map.findForKeys(keys) === this;
  }

  waitersOf(db: number, key: ByteString, command?: Command): Counted<WaitingRequest> {
    return this.queue.inOrder(db, key, command);
  }

  isPollersTurn(db: number, key: ByteString): boolean {
    const waiting = this.pollers.isEmpty ? undefined : this.queue.find(db, key);
    return waiting !== undefined && this.pollers.isPaused(waiting);
  }

  get waiting(): KeyContext['waiting'] {
    return { count: this.queue.size, longestMs: this.queue.longestMs };
  }

  get term(): number {
    return this.partition.raft.term;
  }

  get lags(): KeyContext['lags'] {
    const { raft } = this.partition;
    const lagging = raft.progress().filter(({ isCaughtUp }) => !isCaughtUp);
    return new Map(lagging.map((peer) => [nodeOf(peer.id), raft.lastIndex - peer.matchIndex]));
  }

  waitedKeys(db: number): readonly WaitedKey[] {
    return this.queue.keysOf(db);
  }

  /**
   * Prepares the context and the keyspace for one command. Call `leave` after it has run.
   *
   * @param requestId stored in the leases that the command acquires; '' if no request refers to it
   * @param nodeId the node that the client is connected to
   */
  enter(
    caller: Caller,
    db: number,
    within: KeyContext['within'],
    requestId: ByteString,
    nodeId: number,
    hasWaited: boolean,
  ): this {
    this.#caller = caller;
    this.db = db;
    this.within = within;
    this.hooks = within === 'dry-run' ? undefined : this.policies;
    this.nodeId = nodeId;
    this.hasWaited = hasWaited;
    this.isEphemeral = this.server.isEphemeral === true;
    this.keyspace.enter(caller, requestId);
    return this;
  }

  /** Later changes of the keyspace, such as expiries, belong to no client. */
  leave(): void {
    this.keyspace.leave();
  }
}
