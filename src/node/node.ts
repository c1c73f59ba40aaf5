import type { ByteString } from '../base/byte-string.ts';
import { FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import type { ClusterStart } from '../cluster/cluster.ts';
import { isStalled } from '../cluster/health-report.ts';
import type { CommandTable } from '../commands/command.ts';
import type { ChannelScope, ServerPort } from '../commands/context.ts';
import type { ClusterView } from '../commands/server/cluster-view.ts';
import type { KeyspaceOptions } from '../keyspace/keyspace.ts';
import type { LockEventListener } from '../keyspace/lock-history.ts';
import type { Partition, PartitionOptions } from '../partition/partition.ts';
import { Backups } from '../recovery/backup.ts';
import { Checkpointer } from '../recovery/checkpointer.ts';
import {
  isDamage,
  type OpenData,
  type OpenOptions,
  openData,
  recoverPartitions,
  reopenDamaged,
} from '../recovery/open-data.ts';
import type { ErrorReply } from '../resp/reply.ts';
import { Router } from '../routing/router.ts';
import { RunTimes } from '../scheduler/run-times.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Store } from '../store/store.ts';
import type { StoreOptions } from '../store/types.ts';
import { LoopClock } from './clock.ts';
import { Engine } from './engine.ts';
import { Memory, usableHeapBytes } from './memory.ts';
import { ClusterParts, tokensRefusal } from './peers.ts';
import { type NodeStatus, statusOf } from './status.ts';
import { TurnLoop } from './turn-loop.ts';

/**
 * Opens the data folder, recovers the partitions and starts the node.
 *
 * @returns a running node; in a cluster, it may still be waiting for a quorum
 * @throws FencepostError with a `DATA_…` code, `BAD_OPTION`, or `PEER_REFUSED` if the peers report
 *   that this node doesn't belong to their cluster
 */
export async function startNode(options: NodeOptions): Promise<Node> {
  let node: Node | undefined;
  const onFailure = (failure: FencepostError) => node?.fail(failure);
  const clock = new LoopClock();
  const { data, partitions } = await recover(options, clock, onFailure);
  try {
    node = new Node(options, { ...data, clock, partitions });
    await node.begin();
  } catch (failure) {
    await (node === undefined ? data.store.close() : node.stop());
    throw failure;
  }
  if (data.cluster !== undefined) return node;
  await readiness(node);
  const refusal = tokensRefusal(node.partitions, options.tokensAbove ?? 0);
  if (refusal === undefined) return node;
  await node.stop();
  throw new FencepostError('BAD_OPTION', `the data folder already exists, but ${refusal}`);
}

/** Returns a turn loop that runs on Node's event loop. */
export function createTurnLoop(clock: LoopClock, runTimes: RunTimes): TurnLoop {
  const lateMs = timing.tickMs + timing.lateMs;
  return new TurnLoop({ clock, defer: (callback) => setImmediate(callback), lateMs, runTimes });
}

interface Recovered {
  readonly data: OpenData;
  readonly partitions: readonly Partition[];
}

/** Opens the folder and loads the partitions. Damaged rows are detected only while loading. */
async function recover(
  options: NodeOptions,
  clock: LoopClock,
  onFailure: StoreOptions['onFailure'],
): Promise<Recovered> {
  const data = await openData(options, onFailure);
  try {
    return { data, partitions: await partitionsOf(data, options, clock) };
  } catch (failure) {
    await data.store.close();
    if (data.cluster === undefined || !isDamage(failure)) throw failure;
    const reopened = await reopenDamaged(options, onFailure, failure);
    return { data: reopened, partitions: await partitionsOf(reopened, options, clock) };
  }
}

async function partitionsOf(
  { store, partitionCount, founders }: OpenData,
  options: NodeOptions,
  clock: LoopClock,
): Promise<readonly Partition[]> {
  const partitions = await recoverPartitions(
    store,
    {
      partitionCount,
      leaseGuardPercent: options.leaseGuardPercent,
      ttlMsMax: options.ttlMsMax,
      electionTimeoutTicks: timing.electionTimeoutTicks,
      heartbeatTicks: timing.heartbeatTicks,
      monotonicMs: clock.monotonicMs,
      graceMs: 2 * timing.electionTimeoutTicks * timing.tickMs,
      onPublish: ({ kind, channel, message }) =>
        options.onPublish(channel, message, kind === 'publish' ? 'global' : 'shard'),
      keyEventFlags: options.keyEventFlags,
      invalidations: options.invalidations,
      onMetaChange: options.onMetaChange,
      onLockEvent: options.onLockEvent,
    },
    founders,
  );
  store.forgetRecovered();
  return partitions;
}

/** Waits until a single node leads all of its partitions and has committed its first effects. */
async function readiness(node: Node): Promise<void> {
  for (let waitedMs = 0; waitedMs < limits.leadershipWaitMs; waitedMs += 1) {
    if (node.partitions.every(isSettled)) return;
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
  throw new FencepostError('DISK_FAILED', 'the first write to the log timed out');
}

/** `--tokens-above` raises the tokens of a new partition with its first effect. */
function isSettled({ ready, keyspace }: Partition): boolean {
  return ready && !keyspace.hasUncommitted;
}

export interface NodeOptions extends OpenOptions {
  /** See `KeyspaceOptions`. */
  readonly leaseGuardPercent: KeyspaceOptions['leaseGuardPercent'];
  readonly ttlMsMax?: KeyspaceOptions['ttlMsMax'];
  /** The `maxmemory` of this node, in bytes. */
  readonly memoryBytesMax: () => number;
  /** Memory used by client connections, in bytes. */
  readonly connectionBytes: () => number;
  readonly commands: CommandTable;
  readonly server: ServerPort;
  /** Called when a message for this node's subscribers is committed. */
  readonly onPublish: (channel: ByteString, message: ByteString, scope: ChannelScope) => void;
  /** See `PartitionOptions`. The events are passed to `onPublish`. */
  readonly keyEventFlags?: () => string;
  /** Receives the changes of this node's replicas. */
  readonly invalidations?: PartitionOptions['invalidations'];
  /** See `PartitionOptions`. */
  readonly onMetaChange?: PartitionOptions['onMetaChange'];
  /** Receives the events of all committed changes, including those replayed after a start. */
  readonly onLockEvent?: LockEventListener | undefined;
  /** Called when the node can't continue, after all pending requests have been answered. */
  readonly onFailure: (error: FencepostError) => void;
}

interface NodeParts {
  readonly store: Store;
  readonly clock: LoopClock;
  readonly partitions: readonly Partition[];
  readonly cluster: ClusterStart | undefined;
}

/** A running node: its partitions, storage, peer connections and clock, driven by a `TurnLoop`. */
export class Node {
  readonly router: Router;
  readonly partitions: readonly Partition[];
  readonly turn: Turn;
  readonly backups: Backups;
  readonly #store: Store;
  readonly #clock: LoopClock;
  readonly #options: NodeOptions;
  readonly #engine: Engine;
  readonly #cluster: ClusterParts | undefined;
  readonly #checkpointer: Checkpointer;
  readonly #memory: Memory;
  readonly #timer: NodeJS.Timeout;
  readonly #loop: TurnLoop;
  #loggedDiskStall = false;
  #loggedSlowWrite = false;
  #failed = false;
  #onIdle: (() => void) | undefined;

  constructor(options: NodeOptions, { store, clock, partitions, cluster }: NodeParts) {
    this.#options = options;
    this.#store = store;
    this.#clock = clock;
    this.partitions = partitions;
    const loop = createTurnLoop(clock, new RunTimes(options));
    this.#loop = loop;
    this.turn = loop.turn;
    const { memoryBytesMax } = options;
    this.#checkpointer = new Checkpointer(store, partitions, {
      streamedIndex: (partition) => this.#cluster?.peers.streamedIndex(partition),
      memoryBytesMax,
      findRetaining: () => this.#memory.findRetaining(),
    });
    this.backups = new Backups({
      partitions,
      store,
      catchUp: () => this.catchUp(),
      checkpoint: (partition) => this.#checkpointer.write(partition),
    });
    this.#cluster =
      cluster &&
      new ClusterParts(cluster, {
        partitions,
        memoryBytesMax,
        store,
        monotonicMs: () => clock.monotonicMs,
        diskTimes: () => this.#engine.diskTimes,
        beginTurn: () => loop.begin(),
        requestTurnEnd: () => loop.requestEnd(),
        catchUpWithMeta: (done) => this.router.catchUp(0, done),
        log: options.log,
        onExpelled: (reason) => this.fail(reason),
      });
    this.#memory = new Memory({
      partitions,
      smallest: () =>
        this.#cluster?.cluster.smallestMemory ?? { nodeId: 0, bytesMax: memoryBytesMax() },
      ownBytesMax: memoryBytesMax,
      connectionBytes: options.connectionBytes,
      heapBytesMax: usableHeapBytes(),
      log: options.log,
    });
    this.router = new Router({
      partitions,
      commands: options.commands,
      server: options.server,
      wallMs: () => clock.wallMs,
      beginTurn: () => loop.beginCommand(),
      turn: this.turn,
      ...(this.#cluster && { cluster: this.#cluster.peers }),
    });
    this.#engine = this.#createEngine();
    loop.start({
      partitions,
      engine: this.#engine,
      router: this.router,
      cluster: this.#cluster,
      checkpointer: this.#checkpointer,
    });
    this.#timer = setInterval(() => this.#tick(), timing.tickMs);
  }

  /** The cluster as seen by this node; undefined for a single node. */
  get view(): ClusterView | undefined {
    return this.#cluster?.view;
  }

  /** Handles cluster changes; undefined for a single node. */
  get administer(): ServerPort['administer'] {
    return this.#cluster?.administer;
  }

  /** The wall clock in ms since 1970, as of the last command or tick. */
  get wallMs(): number {
    return this.#clock.wallMs;
  }

  status(): NodeStatus {
    const { segmentCount, turnsInFlight } = this.#store;
    const bytesSinceCheckpoint = this.partitions.reduce(
      (sum, { id }) => sum + this.#store.logBytesSinceCheckpoint(id),
      0,
    );
    const checkpointCount = this.#checkpointer.count;
    const log = { segmentCount, turnsInFlight, bytesSinceCheckpoint, checkpointCount };
    return statusOf(this.partitions, {
      log,
      memory: this.#memory.status,
      waiting: this.router.waiting,
      diskCounts: this.#store.diskCounts,
      diskTimes: this.#engine.diskTimes,
      peerCounts: this.#cluster?.peers.counts,
    });
  }

  /**
   * Starts the partitions. A partition with one voter elects itself immediately; the others elect a
   * leader when a quorum is reachable.
   *
   * @throws FencepostError if the node can't listen on the peer port
   */
  async begin(): Promise<void> {
    await this.#cluster?.open({ engine: this.#engine, router: this.router });
    this.#loop.begin();
    for (const { raft } of this.partitions) {
      const { voters } = raft.configuration;
      if (voters.length === 1 && voters[0] === raft.self) raft.campaign();
    }
    this.#engine.drive();
  }

  /** Waits until all replicas are up to date. Returns the errors of those that aren't. */
  async catchUp(): Promise<readonly ErrorReply[]> {
    const results = this.partitions.map(
      ({ id }) =>
        new Promise<ErrorReply | undefined>((resolve) => this.router.catchUp(id, resolve)),
    );
    return (await Promise.all(results)).filter((failure) => failure !== undefined);
  }

  /** Transfers leadership, answers pending requests, flushes all writes and closes the store. */
  async stop(): Promise<void> {
    if (!this.#failed) await this.#drain();
    clearInterval(this.#timer);
    this.#loop.windDown();
    if (this.#engine.diskTimes.waitedMs >= timing.diskWarnMs) {
      this.#options.log('waiting for the disk before stopping; SIGKILL is safe', {}, 'warn');
    }
    await this.#settle();
    await this.#cluster?.close();
    // A backup may wait for a checkpoint.
    await Promise.all([this.backups.close(), this.#checkpointer.stop()]);
    this.#engine.stop();
    await this.#store.close();
  }

  /** Stops serving after a disk failure or after the cluster has removed this node. */
  fail(failure: FencepostError): void {
    if (this.#failed) return;
    this.#failed = true;
    this.#loop.halt();
    this.#giveUp(failure.message);
    this.#options.onFailure(failure);
    this.#onIdle?.();
  }

  #createEngine(): Engine {
    return new Engine({
      partitions: this.partitions,
      store: this.#store,
      send: (packet) => this.#cluster?.peers.sendRaft(packet),
      flush: () => this.#loop.flush(),
      onOutput: (partition, output) => this.#cluster?.peers.take(partition, output),
      onProgress: () => this.#handleProgress(),
      timeEntryTicks: timing.timeEntryTicks,
      tickMs: timing.tickMs,
      heartbeatTicks: timing.heartbeatTicks,
    });
  }

  #tick(): void {
    this.#clock.followWallClock();
    this.#loop.tick();
    if (this.#failed) return;
    this.#logSlowWrite();
    this.#logDiskStall();
    this.#memory.update();
  }

  /** Occasional slow writes change no node's state. Repeated ones share one line. */
  #logSlowWrite(): void {
    const wasLogged = this.#loggedSlowWrite;
    this.#loggedSlowWrite = this.#engine.diskTimes.peakMs >= timing.diskWarnMs;
    if (wasLogged || !this.#loggedSlowWrite) return;
    const { dataFolder, log } = this.#options;
    log(`a write to the log takes more than ${timing.diskWarnMs} ms`, { dataFolder }, 'warn');
  }

  #logDiskStall(): void {
    const isDiskStalled = isStalled(this.#engine.diskTimes);
    if (isDiskStalled === this.#loggedDiskStall) return;
    this.#loggedDiskStall = isDiskStalled;
    const { dataFolder, log } = this.#options;
    if (!isDiskStalled) return log('the disk is completing writes again', { dataFolder }, 'warn');
    const reaction =
      this.#cluster === undefined
        ? 'clients have to wait'
        : 'other nodes take over the partitions that this one leads';
    const what = `the disk has not completed a write for ${timing.diskStallMs} ms, so ${reaction}`;
    log(`${what}; check the disk for errors and for other load`, { dataFolder }, 'warn');
  }

  #handleProgress(): void {
    this.#loop.requestEnd();
    if (!this.#engine.writing) this.#onIdle?.();
  }

  /**
   * Ends turns until no request is pending. Requests that need other nodes get a deadline, because
   * those nodes may be stopping as well. After the deadline, the clients receive an error.
   */
  async #settle(): Promise<void> {
    this.#clock.update();
    const deadlineMs = this.#clock.monotonicMs + limits.drainMs;
    while (!this.#failed && !this.#engine.idle) {
      this.#loop.end();
      if (this.#engine.writing) {
        await new Promise<void>((resolve) => {
          this.#onIdle = resolve;
        });
      } else if (!this.#engine.idle) {
        if (this.#clock.monotonicMs >= deadlineMs) return this.#giveUp('the node is shutting down');
        await new Promise((resolve) => setTimeout(resolve, 1));
        this.#clock.update();
      }
    }
  }

  #giveUp(reason: string): void {
    this.#engine.stop();
    for (const partition of this.partitions) partition.giveUp(reason);
    this.turn.flush();
  }

  /**
   * Transfers leadership before the node stops, so that clients don't have to wait for an election.
   */
  async #drain(): Promise<void> {
    if (this.#cluster === undefined) return;
    const deadlineMs = this.#clock.monotonicMs + limits.drainMs;
    for (;;) {
      this.#loop.begin();
      if (this.#cluster.cluster.drain() || this.#clock.monotonicMs >= deadlineMs) return;
      await new Promise((resolve) => setTimeout(resolve, timing.tickMs));
      if (this.#failed) return;
    }
  }
}
