import type { FencepostError } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import { timing } from '../../src/base/timing.ts';
import type { ClusterStart } from '../../src/cluster/cluster.ts';
import type { Session } from '../../src/commands/connection/session.ts';
import type { Connection } from '../../src/connection/connection.ts';
import { Engine } from '../../src/node/engine.ts';
import { ClusterParts } from '../../src/node/peers.ts';
import { emptyStatus } from '../../src/node/status.ts';
import { TurnLoop, type TurnLoopClock } from '../../src/node/turn-loop.ts';
import type { Partition } from '../../src/partition/partition.ts';
import type { Output } from '../../src/raft/replica.ts';
import type { Entry } from '../../src/raft/types.ts';
import { Checkpointer } from '../../src/recovery/checkpointer.ts';
import type { OpenData } from '../../src/recovery/open-data.ts';
import { Router } from '../../src/routing/router.ts';
import type { Append } from '../../src/store/log-format.ts';
import { CheckPhases } from '../harness/check-phases.ts';
import { Prng } from '../harness/prng.ts';
import type { Circumstances } from './certainty.ts';
import type { Profile } from './profile.ts';
import type { Scheduler } from './scheduler.ts';
import type { SimClock } from './sim-clock.ts';
import type { DiskUser } from './sim-disk.ts';
import { commands, SimServer } from './sim-server.ts';
import { type OnReply, SimSocket, type SimSocketOptions } from './sim-socket.ts';
import { watchAppends, watchCheckpoints, watchSnapshots } from './watched-store.ts';

/** The events of a process. */
export interface ProcessObserver {
  /** @param sinceMicros the start of the turn whose effects the entries contain */
  written(append: Append, sinceMicros: number): void;
  durable(append: Append): void;
  snapshotInstalling(partition: number, index: number): void;
  snapshotInstalled(partition: number, index: number): void;
  /** Called when a leader with a slow disk transfers leadership. */
  handedOver(): void;
  /** Called when replicas may have changed. */
  touched(): void;
  /** Called before an event that can resolve promises. */
  mayResume(): void;
  /** Called when the process exits on its own, with the reason. */
  ended(reason: string): void;
  log(message: string, details: object): void;
}

export interface OpenedData extends OpenData {
  readonly partitions: readonly Partition[];
}

export interface ProcessOptions {
  readonly nodeId: number;
  readonly clock: SimClock;
  readonly scheduler: Scheduler;
  readonly prng: Prng;
  readonly profile: Profile;
  readonly observer: ProcessObserver;
}

export interface Pause {
  readonly fromMicros: number;
  readonly untilMicros: number;
}

/** The maximum time for which a turn continues after its first input. */
const turnMicrosMax = 2_000;
/** One in this many commands takes longer than a turn may last. */
const longCommandOneIn = 50;

/**
 * One process of a simulated node. It replaces `node/node.ts`, and runs the `TurnLoop` in virtual
 * time. While the process is paused, its inputs are queued, as in the sockets of a stopped process.
 * When it resumes, its timer runs first, as in Node.
 */
export class SimProcess implements DiskUser {
  /** The pauses that have ended, oldest first. */
  readonly pauses: Pause[] = [];
  readonly #options: ProcessOptions;
  readonly #server: SimServer;
  #alive = true;
  #isFailing = false;
  #paused = false;
  #pausedAtMicros = 0;
  #isResuming = false;
  #tickDue = false;
  #backlog: (() => void)[] = [];
  #data: OpenedData | undefined;
  #engine: Engine | undefined;
  #router: Router | undefined;
  #cluster: ClusterParts | undefined;
  #checkpointer: Checkpointer | undefined;
  readonly #loop: TurnLoop;
  readonly #checks = new CheckPhases();
  #isCheckScheduled = false;
  #turnAtMicros = 0;
  /** To the loop, an overload looks like a partition whose entry is full. */
  readonly #overload = { full: false };
  /** The entries of this process that the observer already knows. */
  readonly #proposed = new WeakSet<Entry>();

  constructor(options: ProcessOptions) {
    this.#options = options;
    this.#loop = new TurnLoop({
      clock: loopClock(options),
      defer: this.#checks.defer,
      tickMs: options.profile.tickMs,
      onBegin: () => {
        this.#turnAtMicros = options.scheduler.nowMicros;
      },
    });
    this.#server = new SimServer({
      profile: options.profile,
      prng: options.prng,
      turn: this.#loop.turn,
      wallMs: () => options.clock.wallMs,
      administer: () => this.#cluster?.administer,
      watchRequest: (session, args) => this.#watchRequest(session, args),
    });
  }

  get alive(): boolean {
    return this.#alive;
  }

  get paused(): boolean {
    return this.#paused;
  }

  get resumedAtMicros(): number {
    return this.pauses.at(-1)?.untilMicros ?? 0;
  }

  /** Undefined while the process is opening its data. */
  get partitions(): readonly Partition[] | undefined {
    return this.#data?.partitions;
  }

  get cluster(): ClusterParts['cluster'] | undefined {
    return this.#cluster?.cluster;
  }

  get view(): ClusterParts['view'] | undefined {
    return this.#cluster?.view;
  }

  get checkpointCount(): number {
    return this.#checkpointer?.count ?? 0;
  }

  get router(): Router | undefined {
    return this.#router;
  }

  get turnsInFlight(): number {
    return this.#data?.store.turnsInFlight ?? 0;
  }

  /** Starts to serve requests. */
  begin(data: OpenedData): void {
    const { observer, clock, profile } = this.#options;
    const { partitions } = data;
    const mayResume = (): void => this.mayResume();
    const store = watchAppends(data.store, {
      durable: observer.durable,
      written: (append) => this.#noteAppended(append),
    });
    this.#data = data;
    this.#checkpointer = new Checkpointer(watchCheckpoints(data.store, mayResume), partitions);
    if (data.cluster !== undefined) {
      this.#cluster = this.#clusterParts(data, data.cluster);
      // Derive the id from the seed. A real process uses random bytes.
      Object.assign(this.#cluster.peers, { startId: `${this.#options.prng.u32()}` });
    }
    this.#router = new Router({
      partitions,
      commands,
      server: this.#server.port,
      wallMs: () => clock.wallMs,
      beginTurn: () => this.#loop.beginCommand(),
      turn: this.#loop.turn,
      ...(this.#cluster && { cluster: this.#cluster.peers }),
    });
    this.#server.begin(this.#router);
    this.#engine = new Engine({
      partitions,
      store,
      send: (packet) => {
        const isHandover = packet.message.kind === 'timeout-now' && this.cluster?.health.isDiskSlow;
        if (isHandover) observer.handedOver();
        this.#cluster?.peers.sendRaft(packet);
      },
      flush: () => {
        observer.touched();
        this.#loop.flush();
      },
      onOutput: (partition, output) => this.#take(partition, output),
      onProgress: () => this.#loop.requestEnd(),
      after: (ms, callback) => this.later(ms * 1_000, callback),
      timeEntryTicks: timing.timeEntryTicks,
      tickMs: profile.tickMs,
      heartbeatTicks: timing.heartbeatTicks,
    });
    this.#loop.start({
      partitions: [...partitions, this.#overload],
      engine: this.#engine,
      router: this.#router,
      cluster: this.#cluster,
      checkpointer: this.#checkpointer,
    });
    observer.mayResume();
    void this.#cluster?.open({ engine: this.#engine, router: this.#router });
    this.#campaignAlone();
    this.#tickLater();
  }

  accept(socket: SimSocket): Connection {
    return this.#server.accept(socket);
  }

  /** Sends one request on its own connection, from the same machine. */
  ask(args: readonly string[], onReply: OnReply, onSent?: SimSocketOptions['onSent']): SimSocket {
    const { scheduler, prng } = this.#options;
    const findProcess = () => (this.#router === undefined ? undefined : this);
    const socket = new SimSocket({
      scheduler,
      prng,
      delayMicrosMax: 0,
      findProcess,
      events: {},
      ...(onSent && { onSent }),
    });
    socket.send(args, (reply, span) => {
      socket.close();
      onReply(reply, span);
    });
    return socket;
  }

  /** Delivers a committed message. */
  published({ channel, message }: { readonly channel: string; readonly message: string }): void {
    if (this.#alive) this.#server.subscriptions.deliver(channel, message);
  }

  /** Handles a membership change requested by an operator. */
  administer(change: (cluster: ClusterParts['cluster']) => void): void {
    this.inTurn(() => {
      if (this.#cluster !== undefined) change(this.#cluster.cluster);
    });
  }

  /** Processes an external input during a turn. */
  inTurn(input: () => void): void {
    this.deliver(() => {
      this.#loop.begin();
      input();
    });
  }

  /** Processes an external input, or queues it while the process is paused. */
  deliver(input: () => void): void {
    if (!this.#alive) return;
    if (this.#paused) {
      this.#backlog.push(input);
      return;
    }
    input();
    this.#settle();
  }

  later(delayMicros: number, then: () => void): void {
    if (delayMicros === 0) return this.deliver(then);
    this.#options.scheduler.after(delayMicros, () => this.deliver(then));
  }

  mayResume(): void {
    this.#options.observer.mayResume();
  }

  /** Starts no commands for some time. */
  overload(ms: number): void {
    this.#overload.full = true;
    this.later(ms * 1_000, () => {
      this.#overload.full = false;
      this.#loop.requestEnd();
    });
  }

  /** Pauses the process, like SIGSTOP. */
  pause(): void {
    this.#paused = true;
    this.#pausedAtMicros = this.#options.scheduler.nowMicros;
  }

  /**
   * Resumes the process, like SIGCONT. As in Node's event loop, due timers run before the queued
   * inputs.
   */
  resume(): void {
    if (!this.#paused || !this.#alive) return;
    this.#paused = false;
    const untilMicros = this.#options.scheduler.nowMicros;
    this.pauses.push({ fromMicros: this.#pausedAtMicros, untilMicros });
    const backlog = this.#backlog;
    this.#backlog = [];
    // One poll phase reads all the inputs.
    this.#isResuming = true;
    if (this.#tickDue) this.#tick();
    for (const input of backlog) this.deliver(input);
    this.#isResuming = false;
    this.#settle();
  }

  /** Kills the process immediately, like SIGKILL. */
  kill(): void {
    this.#alive = false;
    this.#loop.halt();
    this.#engine?.stop();
  }

  /** Ends the process with a message, because its disk failed or the node was removed. */
  fail(failure: FencepostError): void {
    if (!this.#alive) return;
    this.#isFailing = true;
    this.#loop.halt();
    this.#engine?.stop();
    for (const partition of this.#data?.partitions ?? []) partition.giveUp(failure.message);
    this.#alive = false;
    this.#loop.turn.flush();
    this.#options.observer.ended(`${failure.code}: ${failure.message}`);
  }

  /** Returns a function that describes what has happened since the process read a request. */
  #watchRequest({ transaction }: Session, [name]: readonly string[]): () => Circumstances {
    const { scheduler, profile } = this.#options;
    const readAtMicros = scheduler.nowMicros;
    const snapshotCount = this.#countSnapshots();
    const queue = name === 'EXEC' ? (transaction?.queue ?? []) : [];
    const spansLogs = queue.some(({ command }) => /^(pubsub|scripting)$/.test(command.group));
    return () => {
      // Deadlines count from the last tick.
      const waitedMs = ((scheduler.nowMicros - readAtMicros) / 1_000) * (1 + profile.drift);
      return {
        waitedMs: waitedMs + profile.tickMs + 1,
        hasInstalledSnapshot: this.#countSnapshots() > snapshotCount,
        isStopping: this.#isFailing,
        spansLogs,
      };
    };
  }

  #countSnapshots(): number {
    return (this.partitions ?? []).reduce((sum, { counts }) => sum + counts.installedSnapshots, 0);
  }

  #clusterParts({ store, partitions }: OpenedData, start: ClusterStart): ClusterParts {
    const { clock, observer, profile, nodeId } = this.#options;
    const values = new Map([['preferred-leaders', profile.preferredLeaders?.[nodeId - 1] ?? '']]);
    return new ClusterParts(start, {
      settings: profile.preferredLeaders && { read: () => values, adopt: () => undefined },
      partitions,
      memoryBytesMax: () => 2 ** 30,
      store: watchSnapshots(store, observer, () => this.#alive),
      monotonicMs: () => clock.monotonicMs,
      diskTimes: () => this.#engine?.diskTimes ?? emptyStatus.diskTimes,
      horizon: this.#loop.turn.horizon,
      beginTurn: () => this.#loop.begin(),
      requestTurnEnd: () => this.#loop.requestEnd(),
      catchUpWithMeta: (done) => this.#router?.catchUp(0, done),
      log: (message, details) => observer.log(message, details),
      onExpelled: (reason) => this.fail(reason),
    });
  }

  /** If this replica is the only voter, starts an election without waiting for the timeout. */
  #campaignAlone(): void {
    this.#loop.begin();
    for (const { raft } of this.#data?.partitions ?? []) {
      const { voters } = raft.configuration;
      if (voters.length === 1 && voters[0] === raft.self) raft.campaign();
    }
    this.#engine?.drive();
    this.#settle();
  }

  #tickLater(): void {
    const { scheduler, clock, profile } = this.#options;
    scheduler.after(clock.microsFor(profile.tickMs), () => {
      if (!this.#alive) return;
      if (this.#paused) this.#tickDue = true;
      else this.#tick();
      this.#tickLater();
    });
  }

  #tick(): void {
    this.#tickDue = false;
    this.#loop.tick();
    this.#settle();
  }

  /** Ends the poll phase now, or a little later, so that it can include more inputs. */
  #settle(): void {
    if (!this.#checks.isDue || !this.#alive || this.#paused || this.#isResuming) return;
    const { prng, profile } = this.#options;
    if (!prng.oneIn(profile.longTurnOneIn)) return this.#check();
    this.#checkLater(prng.below(turnMicrosMax));
  }

  #check(): void {
    this.#checks.run();
    // A single node has no output for entries that wait for its disk.
    if (this.#alive) for (const partition of this.partitions ?? []) this.#noteUnsynced(partition);
    if (this.#checks.isDue) this.#checkLater(1);
  }

  #checkLater(delayMicros: number): void {
    if (this.#isCheckScheduled) return;
    this.#isCheckScheduled = true;
    const check = (): void => {
      this.#isCheckScheduled = false;
      if (!this.#alive) return;
      if (this.#paused) this.#backlog.push(check);
      else this.#check();
    };
    this.#options.scheduler.after(delayMicros, check);
  }

  #noteAppended(append: Append): void {
    const entries = append.entries.filter((entry) => !this.#proposed.has(entry));
    if (this.#data?.partitions[append.partition]?.raft.isLeader) {
      for (const entry of entries) this.#proposed.add(entry);
    }
    this.#options.observer.written({ ...append, entries }, this.#turnAtMicros);
  }

  /** A leader replicates and applies entries while they still wait for its own disk. */
  #noteUnsynced({ id, raft }: Partition): void {
    if (!raft.isLeader || raft.durableIndex >= raft.lastIndex) return;
    const entries = raft.findEntriesAfter(raft.durableIndex, Number.POSITIVE_INFINITY) ?? [];
    this.#noteAppended({ partition: id, entries });
  }

  #take(partition: Partition, output: Output): void {
    if (this.#cluster === undefined) return;
    if (output.snapshotRequests.length > 0) this.mayResume();
    if (output.entries.length === 0) this.#noteUnsynced(partition);
    this.#cluster.peers.take(partition, output);
  }
}

/** Returns the loop's clock. Commands take no virtual time, so slow ones are chosen at random. */
function loopClock({ scheduler, nodeId, clock }: ProcessOptions): TurnLoopClock {
  const prng = new Prng(scheduler.nowMicros + nodeId);
  let extraMicros = 0;
  let micros = scheduler.nowMicros;
  let { monotonicMs } = clock;
  return {
    get micros() {
      return micros;
    },
    get monotonicMs() {
      return monotonicMs;
    },
    peekMicros: () => scheduler.nowMicros + extraMicros,
    update: () => {
      if (prng.oneIn(longCommandOneIn)) extraMicros += limits.turnMicrosMax;
      micros = scheduler.nowMicros + extraMicros;
      monotonicMs = clock.monotonicMs;
    },
  };
}
