import { pino } from 'pino';
import type { FencepostError } from '../../../src/base/errors.ts';
import { limits } from '../../../src/base/limits.ts';
import { TimeLimit } from '../../../src/base/meter.ts';
import { timing } from '../../../src/base/timing.ts';
import type { ClusterStart } from '../../../src/cluster/cluster.ts';
import { createCommandTable } from '../../../src/commands/command.ts';
import type { Session } from '../../../src/commands/connection/session.ts';
import type { AclFile } from '../../../src/commands/users/users.ts';
import { Config } from '../../../src/config/config.ts';
import { Connection } from '../../../src/connection/connection.ts';
import type { ConnectionServices } from '../../../src/connection/services.ts';
import { Engine } from '../../../src/node/engine.ts';
import { ClusterParts } from '../../../src/node/peers.ts';
import { emptyStatus, statusOf } from '../../../src/node/status.ts';
import { TurnLoop, type TurnLoopClock } from '../../../src/node/turn-loop.ts';
import type { Partition, PartitionListener } from '../../../src/partition/partition.ts';
import { allCommands } from '../../../src/policies/hooks.ts';
import type { Output } from '../../../src/raft/replica.ts';
import type { Entry } from '../../../src/raft/types.ts';
import { Checkpointer } from '../../../src/recovery/checkpointer.ts';
import type { OpenData } from '../../../src/recovery/open-data.ts';
import { Router } from '../../../src/routing/router.ts';
import { servicesOf } from '../../../src/server/client-ports.ts';
import { checkMs, Discovery } from '../../../src/server/discovery.ts';
import { closeListeners, listenerOf } from '../../../src/server/partition-listener.ts';
import { type ServedNode, Server } from '../../../src/server/server.ts';
import { followUsers } from '../../../src/server/users.ts';
import type { Append } from '../../../src/store/log-format.ts';
import { CheckPhases } from '../../harness/check-phases.ts';
import { Prng } from '../../harness/prng.ts';
import type { Circumstances } from '../checkers/certainty.ts';
import { check } from '../checkers/violation.ts';
import { redlockKeys } from '../checkers/vote-checker.ts';
import type { Profile } from '../profile.ts';
import type { Scheduler } from './scheduler.ts';
import type { SimClock } from './sim-clock.ts';
import type { DiskUser } from './sim-disk.ts';
import { type OnReply, SimSocket, type SimSocketOptions } from './sim-socket.ts';
import { fileOf, firstRules, firstUsers } from './sim-users.ts';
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
const longTrialOneIn = 4;

const commands = createCommandTable(allCommands);
const log = pino({ level: 'silent' }, { write: () => undefined });

/** The guard also covers locks of correct clients, which must never notice it. */
const guardedKeys = [
  ...redlockKeys,
  'app-*',
  'lock:*',
  'fast:*',
  'reentrant:*',
  'shared*',
  'permits*',
];

/**
 * One process of a simulated node. It replaces `node/node.ts` and the ports, and runs the product's
 * `Server` and `TurnLoop` in virtual time. While the process is paused, its inputs are queued, as
 * in the sockets of a stopped process. When it resumes, its timer runs first, as in Node.
 */
export class SimProcess implements DiskUser {
  /** The pauses that have ended, oldest first. */
  readonly pauses: Pause[] = [];
  /** Receives the committed changes of its partitions. */
  readonly listener: PartitionListener;
  readonly startedAtMicros: number;
  /** The content of the file that ACL LOAD reads. */
  usersFileText = fileOf(firstRules);
  readonly #options: ProcessOptions;
  readonly #server: Server;
  readonly #node: { running: ServedNode | undefined } = { running: undefined };
  readonly #sockets = new Map<Session, SimSocket>();
  /** Set once the process accepts connections. */
  #services: ConnectionServices | undefined;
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
    this.startedAtMicros = options.scheduler.nowMicros;
    this.#loop = new TurnLoop({
      clock: loopClock(options),
      defer: this.#checks.defer,
      tickMs: options.profile.tickMs,
      onBegin: () => {
        this.#turnAtMicros = options.scheduler.nowMicros;
      },
    });
    this.#server = this.#createServer();
    this.listener = listenerOf(this.#server, log);
  }

  get alive(): boolean {
    return this.#alive;
  }

  get paused(): boolean {
    return this.#paused;
  }

  get isListening(): boolean {
    return this.#services !== undefined;
  }

  get knowsUsers(): boolean {
    return this.isListening && this.#server.users.isCurrent;
  }

  get resumedAtMicros(): number {
    return this.pauses.at(-1)?.untilMicros ?? 0;
  }

  /** Undefined while the process is opening its data. */
  get partitions(): readonly Partition[] | undefined {
    return this.#data?.partitions;
  }

  get outputPauseBytes(): number {
    return this.#options.profile.connectionLimits.outputPauseBytes ?? limits.outputPauseBytes;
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

  /** Whether the node has room reserved, although no connection has a request or a wait. */
  get leaksRoom(): boolean {
    const shares = [...this.#sockets.keys()].map(
      ({ connection }) => (connection as Connection).share,
    );
    const isIdle = shares.every(({ count, hasAsyncWait }) => count === 0 && !hasAsyncWait);
    return isIdle && (this.#router?.waits.room.count ?? 0) > 0;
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
    this.#node.running = {
      status: () => statusOf(partitions, emptyStatus),
      view: this.#cluster?.view,
      administer: this.#cluster?.administer,
    };
    this.#router = new Router({
      partitions,
      commands,
      server: this.#server,
      wallMs: () => clock.wallMs,
      beginTurn: () => this.#loop.beginCommand(),
      turn: this.#loop.turn,
      ...(this.#cluster && { cluster: this.#cluster.peers }),
    });
    watchSuspensions(this.#router, clock);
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
    void this.#listen({ partitions, router: this.#router });
  }

  accept(socket: SimSocket): Connection {
    if (this.#services === undefined) throw new RangeError('the process does not listen yet');
    const { prng } = this.#options;
    const draw = (): string => `198.51.100.${prng.between(1, 3)}:${prng.between(32_768, 60_999)}`;
    const origin = {
      peerAddress: socket.address ?? draw(),
      usesRedlockPort: socket.usesRedlockPort,
      authenticated: this.#server.users.areOpen,
    };
    const connection = new Connection(socket, origin, this.#services);
    this.#sockets.set(connection.session, socket);
    const revoke = connection.revoke.bind(connection);
    connection.revoke = () => {
      socket.dismissed('login');
      revoke();
    };
    return connection;
  }

  /** Sends one request on its own connection, from the same machine. */
  ask(args: readonly string[], onReply: OnReply, onSent?: SimSocketOptions['onSent']): SimSocket {
    const { scheduler, prng } = this.#options;
    const socket = new SimSocket({
      scheduler,
      prng,
      delayMicrosMax: 0,
      findProcess: () => this,
      events: {},
      ...(onSent && { onSent }),
    });
    socket.send(args, (reply, span) => {
      socket.close();
      onReply(reply, span);
    });
    return socket;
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

  /** The clocks and the random numbers of the server are those of the simulation. */
  #createServer(): Server {
    const { profile, clock, prng } = this.#options;
    const config = configOf(profile);
    const { deliveries } = this.#loop.turn;
    const onShutdown = (): void => undefined;
    const server = new Server({ config, log, deliveries, node: this.#node, onShutdown });
    server.users.setFirst(firstUsers);
    if (profile.loginClientCount > 0) {
      const file: AclFile = {
        path: 'users.acl',
        read: () => this.usersFileText,
        write: () => undefined,
      };
      Object.assign(server.users, { file });
    }
    const monotonicMs = (): number => clock.monotonicMs;
    const { observer } = server;
    const sessionClosed = observer.sessionClosed.bind(observer);
    observer.sessionClosed = (session: Session, reason) => {
      sessionClosed(session, reason);
      this.#sockets.get(session)?.closed(reason);
      this.#sockets.delete(session);
    };
    const loginFailed = observer.loginFailed.bind(observer);
    observer.loginFailed = (session: Session, count) => {
      loginFailed(session, count);
      this.#sockets.get(session)?.dismissed('login');
    };
    const hungUp = observer.hungUp.bind(observer);
    observer.hungUp = (session: Session, reason) => {
      hungUp(session, reason);
      this.#sockets.get(session)?.dismissed('outage');
    };
    observer.micros = () => 0;
    return Object.assign(server, {
      timeLimit: timeLimitOf(prng),
      discovery: new Discovery({
        config,
        log,
        view: () => server.cluster,
        monotonicMs,
        deliveries: this.#loop.turn.deliveries,
      }),
      wallMicros: () => 1_000 * clock.wallMs,
      randomSeed: () => prng.u32(),
    });
  }

  /** Takes the steps of `listen`, with simulated sockets and timers. */
  async #listen(node: { partitions: readonly Partition[]; router: Router }): Promise<void> {
    const server = this.#server;
    const services = this.#servicesFor(node.router);
    const check = (): void => {
      const open = [...server.sessions.all()].filter(({ connection }) => !connection.closing);
      server.discovery.check([services]);
      server.missedMessages.check();
      for (const each of open)
        if (each.connection.closing) this.#sockets.get(each)?.dismissed('outage');
      this.#after(checkMs, check);
    };
    this.#after(checkMs, check);
    // Both ways in which the wait for the users ends resolve a promise.
    const resuming = <Args extends unknown[]>(action: (...args: Args) => void) => {
      return (...args: Args): void => {
        this.mayResume();
        action(...args);
      };
    };
    const { router, partitions } = node;
    const catchUp = router.catchUp.bind(router);
    router.catchUp = (partition, done) => catchUp(partition, resuming(done));
    const after = (ms: number, action: () => void) => this.#after(ms, resuming(action));
    const options = { loadsFile: false, watch: server.usersFile, log, after };
    await followUsers({ router, partitions }, { ...services, delay: after }, options);
    this.#services = services;
  }

  #servicesFor(router: Router): ConnectionServices {
    const { clock, profile } = this.#options;
    const server = this.#server;
    const services = servicesOf(
      { config: server.settings, server, turn: this.#loop.turn },
      { commands, router, wallMs: () => clock.wallMs },
    );
    const { dispatcher } = services;
    const dispatch = dispatcher.dispatch.bind(dispatcher);
    dispatcher.dispatch = (connection, args) => {
      const { session } = connection;
      this.#sockets.get(session)?.dispatching(args, () => this.#watchRequest(session, args));
      return dispatch(connection, args);
    };
    return {
      ...services,
      limits: { ...services.limits, ...profile.connectionLimits },
      delay: (ms, action) => this.#after(ms, action),
    };
  }

  /** Like `setTimeout`. Returns the function that cancels the timer. */
  #after(ms: number, action: () => void): () => void {
    let isCancelled = false;
    this.later(this.#options.clock.microsFor(ms), () => {
      if (!isCancelled) action();
    });
    return () => {
      isCancelled = true;
    };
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
      readWallMs: () => Math.max(0, clock.wallMs),
      diskTimes: () => this.#engine?.diskTimes ?? emptyStatus.diskTimes,
      horizon: this.#loop.turn.horizon,
      beginTurn: () => this.#loop.begin(),
      requestTurnEnd: () => this.#loop.requestEnd(),
      catchUpWithMeta: (done) => this.#router?.catchUp(0, done),
      log: (message, details) => observer.log(message, details),
      onLeftOut: ({ ageMs, channels }) => {
        closeListeners(this.#server, log, { connectedByMs: clock.wallMs - ageMs, channels });
      },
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

function watchSuspensions(router: Router, clock: SimClock): void {
  const noteSuspension = router.noteSuspension.bind(router);
  router.noteSuspension = () => {
    check(clock.unreportedCount > 0, 'only a suspended node says so', () => 'a false alarm');
    clock.unreportedCount -= 1;
    noteSuspension();
  };
}

function configOf(profile: Profile): Config {
  const settings = {
    'unique-owners': profile.hasUniqueOwners ? redlockKeys.join(' ') : '',
    'guard-locks': profile.isGuarded ? guardedKeys.join(' ') : '',
    'notify-keyspace-events': profile.loginClientCount > 0 ? 'E$' : '',
    loglevel: 'silent',
  };
  return new Config(new Map(Object.entries(settings)));
}

/** Commands take no virtual time, so trials end at random. No command exceeds the time limit. */
function timeLimitOf(prng: Prng): TimeLimit {
  let elapsedMs = 0;
  const nowMs = (): number => {
    if (timeLimit.isTrial && prng.oneIn(longTrialOneIn)) elapsedMs += 1_000;
    return elapsedMs;
  };
  const timeLimit: TimeLimit = new TimeLimit({ nowMs, cpuMs: () => 0, limitMs: () => 100 });
  return timeLimit;
}

/** Returns the loop's clock. Commands take no virtual time, so slow ones are chosen at random. */
function loopClock({ scheduler, nodeId, clock }: ProcessOptions): TurnLoopClock {
  const prng = new Prng(scheduler.nowMicros + nodeId);
  let extraMicros = 0;
  let micros = clock.runningMicros;
  let { monotonicMs } = clock;
  return {
    get micros() {
      return micros;
    },
    get monotonicMs() {
      return monotonicMs;
    },
    peekMicros: () => clock.runningMicros + extraMicros,
    update: () => {
      if (prng.oneIn(longCommandOneIn)) extraMicros += limits.turnMicrosMax;
      micros = clock.runningMicros + extraMicros;
      monotonicMs = clock.monotonicMs;
    },
  };
}
