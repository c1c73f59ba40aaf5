import { FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { recoveryWarning } from '../base/recovery-text.ts';
import { timing } from '../base/timing.ts';
import type { Entrance, WaitingNode } from '../cluster/bootstrap.ts';
import { isStalled } from '../cluster/health-report.ts';
import type { LeftOutNotice } from '../cluster/left-out.ts';
import type { MasterNames } from '../cluster/master-names.ts';
import type { SharedSettings } from '../cluster/member-settings.ts';
import type { CommandTable } from '../commands/command.ts';
import type { ServerPort } from '../commands/context.ts';
import type { ClusterView, UsersFileState } from '../commands/server/cluster-view.ts';
import type { KeyspaceOptions } from '../keyspace/keyspace.ts';
import type { Partition, PartitionListener } from '../partition/partition.ts';
import type { PolicyHost } from '../policies/hooks.ts';
import { Backups } from '../recovery/backup.ts';
import { Checkpointer } from '../recovery/checkpointer.ts';
import { findTokenWarning, tokenFloorAt } from '../recovery/clock-tokens.ts';
import { FolderMark, isEmptyStore } from '../recovery/folder-mark.ts';
import { leapIfForked, passLeap } from '../recovery/fork.ts';
import type { MemberFile } from '../recovery/member-file.ts';
import {
  isDamage,
  type OpenData,
  type OpenOptions,
  openData,
  recoverPartitions,
  reopenDamaged,
} from '../recovery/open-data.ts';
import { endStartOver } from '../recovery/start-over.ts';
import type { ErrorReply } from '../resp/reply.ts';
import { Router } from '../routing/router.ts';
import type { Turn } from '../scheduler/turn.ts';
import { nodeDisk } from '../store/platform.ts';
import { folderError } from '../store/recover.ts';
import type { Store } from '../store/store.ts';
import { LoopClock } from './clock.ts';
import { Engine } from './engine.ts';
import { Memory, usableHeapBytes } from './memory.ts';
import { findOverloadMs, OverloadWatch } from './overload.ts';
import { ClusterParts } from './peers.ts';
import { findRecoveryLeftMs, type NodeStatus, statusOf } from './status.ts';
import { TurnLoop } from './turn-loop.ts';

/** The turn loop of a process, which runs on Node's event loop, and its clock. */
export interface ProcessLoop {
  readonly clock: LoopClock;
  readonly loop: TurnLoop;
}

export function createLoop(): ProcessLoop {
  const clock = new LoopClock();
  const defer = (callback: () => void): unknown => setImmediate(callback);
  return { clock, loop: new TurnLoop({ clock, defer, tickMs: timing.tickMs }) };
}

export interface NodeOptions extends OpenOptions, ProcessLoop {
  /** See `KeyspaceOptions`. */
  readonly leaseGuardPercent: KeyspaceOptions['leaseGuardPercent'];
  readonly ttlMsMax?: KeyspaceOptions['ttlMsMax'];
  /** Whether every new token is above the wall clock. False with `--tokens-above 0`. */
  readonly tokensFollowClock?: boolean;
  /** The `maxmemory` of this node, in bytes. */
  readonly memoryBytesMax: () => number;
  readonly settings?: SharedSettings;
  readonly memberFile?: MemberFile | undefined;
  /** The release of Fencepost, which the node reports to its peers. */
  readonly version?: string;
  readonly usersFileState?: () => UsersFileState | undefined;
  readonly masterNames?: () => MasterNames;
  readonly onLeftOut?: (notice: LeftOutNotice) => void;
  /** Called when the node can't continue, after all pending requests have been answered. */
  readonly onFailure: (error: FencepostError) => void;
}

/** The parts of the server that a node needs to run commands. */
export interface NodeHost {
  readonly commands: CommandTable;
  readonly server: PolicyHost;
  /** Memory used by client connections, in bytes. */
  readonly connectionBytes: () => number;
}

/** An open data folder, and the partitions that were loaded from it. */
export interface LoadedData extends OpenData {
  readonly partitions: readonly Partition[];
  readonly mark: FolderMark;
}

/**
 * A node from the start of its process. It has no data at first, so that the server can be built on
 * it and answer clients in every state:
 *
 *   open ─────────────────────────────┬─ start ─ `RunningNode`
 *     └─ waiting for a cluster: enter ┘
 */
export class Node {
  readonly #options: NodeOptions;
  readonly #fail = (failure: FencepostError): void => this.#running?.fail(failure);
  #waiting: WaitingNode | undefined;
  #running: RunningNode | undefined;

  constructor(options: NodeOptions) {
    this.#options = options;
  }

  /** Set from the moment that the node is found to have no cluster, until it starts. */
  get waiting(): WaitingNode | undefined {
    return this.#waiting;
  }

  get running(): RunningNode | undefined {
    return this.#running;
  }

  /**
   * Opens the data folder and loads the partitions, unless the node first has to enter a cluster.
   *
   * @throws FencepostError with a `DATA_…` code or `BAD_OPTION`, or if the peer port can't be used
   */
  async open(listener?: PartitionListener): Promise<LoadedData | Entrance<LoadedData>> {
    const opened = await openData(this.#options, this.#fail);
    if ('waiting' in opened) return this.#wait(opened, listener);
    try {
      return await load(opened, this.#options, listener);
    } catch (failure) {
      // Damaged rows are detected only while loading.
      if (opened.cluster === undefined || !isDamage(failure)) throw failure;
      return this.#wait(await reopenDamaged(this.#options, this.#fail, failure), listener);
    }
  }

  /**
   * @returns the running node; in a cluster, it may still be waiting for a quorum
   * @throws FencepostError `BAD_OPTION` or `DISK_FAILED`, or if the peer port can't be used
   */
  async start(data: LoadedData, host: NodeHost): Promise<RunningNode> {
    try {
      const node = new RunningNode({ ...this.#options, ...host }, data);
      this.#running = node;
      this.#waiting = undefined;
      await node.begin();
    } catch (failure) {
      await (this.#running?.stop() ?? data.mark.close().then(() => data.store.close()));
      throw failure;
    }
    const node = this.#running;
    if (data.cluster === undefined) await readiness(node);
    return node;
  }

  #wait(entrance: Entrance<OpenData>, listener?: PartitionListener): Entrance<LoadedData> {
    this.#waiting = entrance.waiting;
    const enter = async () => load(await entrance.enter(), this.#options, listener);
    return { ...entrance, enter };
  }
}

/** Closes the store if loading fails. */
async function load(
  data: OpenData,
  settings: NodeOptions,
  listener: PartitionListener | undefined,
): Promise<LoadedData> {
  const { store, partitionCount, founders } = data;
  const { clock, tokensFollowClock, dataFolder: folder, memberFile, log } = settings;
  const options = {
    partitionCount,
    leaseGuardPercent: settings.leaseGuardPercent,
    ttlMsMax: settings.ttlMsMax,
    tokensAbove: settings.tokensAbove,
    // Not the loop's clock, which notices only at the next tick that a virtual machine has resumed.
    tokenFloor: tokensFollowClock === true ? () => tokenFloorAt(Date.now()) : undefined,
    electionTimeoutTicks: timing.electionTimeoutTicks,
    heartbeatTicks: timing.heartbeatTicks,
    monotonicMs: clock.monotonicMs,
    graceMs: 2 * timing.electionTimeoutTicks * timing.tickMs,
    listener,
  };
  const mark = new FolderMark(folder, log, { memberFile, isEmpty: isEmptyStore(store) });
  try {
    const isMoving = data.cluster?.isMoving === true;
    const leap = await leapIfForked(store, { folder, mark, isMoving, tokensFollowClock, log });
    const partitions = await recoverPartitions(store, options, founders);
    store.forgetRecovered();
    endStartOver({ disk: nodeDisk, folder });
    if (leap !== undefined) passLeap(leap, partitions, store);
    return { ...data, cluster: data.cluster && { ...data.cluster, leap }, partitions, mark };
  } catch (failure) {
    await mark.close();
    await store.close();
    throw folderError(failure, folder);
  }
}

/** Waits until a single node leads all of its partitions and has committed its first effects. */
async function readiness(node: RunningNode): Promise<void> {
  for (let waitedMs = 0; waitedMs < limits.leadershipWaitMs; waitedMs += 1) {
    if (node.partitions.every(isSettled)) return;
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
  throw new FencepostError('DISK_FAILED', 'the first write to the log timed out');
}

/** `--tokens-above` raises the tokens of a partition with its first effect. */
function isSettled({ ready, keyspace }: Partition): boolean {
  return ready && !keyspace.hasUncommitted;
}

function isInRecovery({ recoveringMs }: Partition): boolean {
  return recoveringMs !== undefined;
}

/** A running node: its partitions, storage, peer connections and clock, driven by a `TurnLoop`. */
export class RunningNode {
  readonly router: Router;
  readonly partitions: readonly Partition[];
  readonly turn: Turn;
  readonly backups: Backups;
  readonly #store: Store;
  readonly #mark: FolderMark;
  readonly #clock: LoopClock;
  readonly #options: NodeOptions;
  readonly #engine: Engine;
  readonly #cluster: ClusterParts | undefined;
  readonly #checkpointer: Checkpointer;
  readonly #memory: Memory;
  readonly #overload: OverloadWatch;
  readonly #timer: NodeJS.Timeout;
  readonly #loop: TurnLoop;
  #loggedDiskStall = false;
  #loggedSlowWrite = false;
  #loggedRecovery = false;
  #loggedTokenWarning = false;
  #nextTokenCheckMs = 0;
  #failed = false;
  #onIdle: (() => void) | undefined;

  constructor(options: NodeOptions & NodeHost, { store, partitions, cluster, mark }: LoadedData) {
    const { clock, loop, memoryBytesMax, settings, onLeftOut, usersFileState, version, log } =
      options;
    this.#options = options;
    this.#store = store;
    this.#mark = mark;
    this.#clock = clock;
    this.partitions = partitions;
    this.#loop = loop;
    this.turn = loop.turn;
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
        ...{ settings, onLeftOut, usersFileState, version, log, memoryBytesMax },
        masterNames: this.#options.masterNames,
        partitions,
        answerOf: (topic, args) =>
          topic === 'connections'
            ? this.router.sightHolders(args)
            : args.map((channel) => options.server.subscriptions.subscriberCount(channel)),
        store,
        monotonicMs: () => clock.monotonicMs,
        // Messages can't encode a time before 1970.
        readWallMs: () => Math.max(0, Date.now()),
        diskTimes: () => this.#engine.diskTimes,
        tokenWarning: () => this.tokenWarning,
        overloadMs: () => findOverloadMs(this.#overload.status),
        horizon: loop.turn.horizon,
        beginTurn: () => loop.begin(),
        requestTurnEnd: () => loop.requestEnd(),
        catchUpWithMeta: (done) => this.router.catchUp(0, done),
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
      clockCorrectionMs: () => this.#cluster?.cluster.clocks.correctionMs ?? 0,
      beginTurn: () => loop.beginCommand(),
      turn: this.turn,
      ...(this.#cluster && { cluster: this.#cluster.peers }),
    });
    this.#overload = new OverloadWatch({ turn: this.turn, router: this.router, log: options.log });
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

  /** Why the clock gives tokens no protection; undefined if it does, or is turned off. */
  get tokenWarning(): string | undefined {
    if (this.#options.tokensFollowClock !== true) return undefined;
    const tokens = this.partitions.map(({ keyspace }) => keyspace.committed.lastToken);
    return findTokenWarning(Math.max(...tokens), this.#clock.wallMs);
  }

  /** Describes the recovery period; undefined if none is running. */
  get recoveryWarning(): string | undefined {
    const times = this.partitions.flatMap(({ recoveringMs }) => recoveringMs ?? []);
    if (times.length === 0) return undefined;
    const left = this.partitions.flatMap((partition) => findRecoveryLeftMs(partition) ?? []);
    // The leader of another partition may have refused a longer lock.
    const leftMs = left.length === times.length ? Math.max(...left) : undefined;
    return recoveryWarning({ elapsedMs: Math.min(...times), leftMs });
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
      queue: this.#overload.status,
      diskCounts: this.#store.diskCounts,
      diskTimes: this.#engine.diskTimes,
      peerCounts: this.#cluster?.peers.counts,
      tokenWarning: this.tokenWarning,
    });
  }

  /**
   * Starts the partitions. A partition with one voter elects itself immediately, unless it awaits
   * `Acceptance`; the others elect a leader when a quorum is reachable.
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
    await this.drain();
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
    await this.#mark.close();
    await this.#store.close();
  }

  get hasFailed(): boolean {
    return this.#failed;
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
      after: (ms, callback) => setTimeout(callback, ms),
      timeEntryTicks: timing.timeEntryTicks,
      tickMs: timing.tickMs,
      heartbeatTicks: timing.heartbeatTicks,
    });
  }

  #tick(): void {
    this.#clock.followWallClock();
    this.#cluster?.cluster.clocks.followMajority(this.#clock.wallMs - this.#clock.monotonicMs);
    this.#loop.tick();
    if (this.#failed) return;
    this.#overload.tick();
    this.#logSlowWrite();
    this.#logDiskStall();
    this.#logRecovery();
    if (this.#options.tokensFollowClock === true) this.#logTokenWarning();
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

  #logRecovery(): void {
    const isRecovering = this.partitions.some(isInRecovery);
    if (isRecovering === this.#loggedRecovery) return;
    this.#loggedRecovery = isRecovering;
    const ended = 'the recovery period is over, so the server grants all locks again';
    this.#options.log(this.recoveryWarning ?? ended, {}, isRecovering ? 'warn' : 'info');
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
        : 'other nodes take over if this one leads';
    const what = `the disk has not completed a write for ${timing.diskStallMs} ms, so ${reaction}`;
    log(`${what}; check the disk for errors and for other load`, { dataFolder }, 'warn');
  }

  /** Logs each change, but at most one a minute: a slow clock lags only just after each grant. */
  #logTokenWarning(): void {
    const { monotonicMs } = this.#clock;
    if (monotonicMs < this.#nextTokenCheckMs) return;
    const warning = this.tokenWarning;
    const hasChanged = (warning !== undefined) !== this.#loggedTokenWarning;
    this.#loggedTokenWarning = warning !== undefined;
    this.#nextTokenCheckMs = monotonicMs + (hasChanged && warning !== undefined ? 60_000 : 0);
    const recovered = "tokens follow this node's clock again, so they would survive a loss of data";
    if (hasChanged) this.#options.log(warning ?? recovered, {}, 'warn');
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
  async drain(): Promise<void> {
    if (this.#cluster === undefined || this.#failed) return;
    const deadlineMs = this.#clock.monotonicMs + limits.drainMs;
    for (;;) {
      this.#loop.begin();
      if (this.#cluster.cluster.drain() || this.#clock.monotonicMs >= deadlineMs) return;
      await new Promise((resolve) => setTimeout(resolve, timing.tickMs));
      if (this.#failed) return;
    }
  }
}
