import { limits } from '../../../src/base/limits.ts';
import { isWakeChannel } from '../../../src/base/wake-channel.ts';
import { refusalCode } from '../../../src/cluster/admission.ts';
import { firstIncarnation } from '../../../src/cluster/member-record.ts';
import type { CloseReason } from '../../../src/commands/connection/session.ts';
import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import { holdersOf } from '../../../src/keyspace/holders.ts';
import { partitionOfSlot, slotOf } from '../../../src/keyspace/slot.ts';
import {
  OTHER_PORT,
  OWNER_NOT_NAMED,
  STAYS_TAKEN,
} from '../../../src/policies/redlock/port-refusals.ts';
import { type Entry, replicaOf } from '../../../src/raft/types.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import type { PeerHello, Refusal } from '../../../src/transport/handshake.ts';
import type { RaftPacket } from '../../../src/transport/packet.ts';
import { Prng } from '../../harness/prng.ts';
import { sha1Hex } from '../../harness/request.ts';
import {
  AsyncWaitChecker,
  isClosing,
  withdrawalMicrosMax,
} from '../checkers/async-wait-checker.ts';
import { CollectionChecker } from '../checkers/collection-checker.ts';
import { EphemeralChecker } from '../checkers/ephemeral-checker.ts';
import { FinalChecker } from '../checkers/final-checker.ts';
import { FindingChecker } from '../checkers/finding-checker.ts';
import { GroupChecker, type OnCommitted } from '../checkers/group-checker.ts';
import { findNote, GuardChecker } from '../checkers/guard-checker.ts';
import { HealthWatch, watchMicros } from '../checkers/health-watch.ts';
import { LateChecker } from '../checkers/late-checker.ts';
import { LeaseBook } from '../checkers/lease-book.ts';
import { isDenial, LoginChecker } from '../checkers/login-checker.ts';
import { MessageChecker } from '../checkers/message-checker.ts';
import { PipelineChecker } from '../checkers/pipeline-checker.ts';
import { PlaceChecker } from '../checkers/place-checker.ts';
import { QueueChecker } from '../checkers/queue-checker.ts';
import { ReplyChecker } from '../checkers/reply-checker.ts';
import { TokenChecker } from '../checkers/token-checker.ts';
import { TransactionChecker } from '../checkers/transaction-checker.ts';
import { TrustBook } from '../checkers/trust-book.ts';
import { check, testedInvariants } from '../checkers/violation.ts';
import { redlockKeys, VoteChecker } from '../checkers/vote-checker.ts';
import { asyncRequestCountMax } from '../clients/async-wait-client.ts';
import { batchCountMax } from '../clients/batch-client.ts';
import { stringsOf } from '../clients/collection-request.ts';
import { queueRequestCountMax } from '../clients/queue-client.ts';
import { inFlightMax } from '../clients/redlock-client.ts';
import {
  type ClientCounts,
  type ClientPort,
  permitsKey,
  SimClient,
  sharedKey,
} from '../clients/sim-client.ts';
import { type OtherClient, otherClients } from '../clients/traffic.ts';
import { abortsDryRuns, drawProfile, type Profile, type ProfileOptions } from '../profile.ts';
import { Applications } from '../real-client/applications.ts';
import { SickParts } from '../scenarios/sick-parts.ts';
import { Nemesis } from './nemesis.ts';
import { Network, type NetworkPort } from './network.ts';
import { Operator } from './operator.ts';
import { Roster } from './roster.ts';
import { Scheduler } from './scheduler.ts';
import { foundersOf, type NodeObserver, SimNode } from './sim-node.ts';
import { type SentRequest, SimSocket, type SimSocketOptions } from './sim-socket.ts';
import { type OnTrace, StateTrace, shorten } from './state-trace.ts';

export interface WorldOptions extends ProfileOptions {
  readonly seed: number;
  /** Replaces the profile that the seed would draw. */
  readonly profile?: Profile;
  /** Receives one line for each state change, if set. */
  readonly trace: OnTrace | undefined;
}

/** A client, and the node to which it is connected. */
interface ClientAt {
  readonly id: number;
  readonly nodeId: number;
}

/** More pending replies than this are a bug, because each client sends few requests at a time. */
const waitingMax = 128;

/**
 * The maximum number of log records in flight: a turn, a new segment, a restart of each partition's
 * log, and the turns with early replies.
 */
const recordsMax = 11;

/** The number of machines in addition to the founders, for clusters whose members change. */
const spareCount = 6;
const goneStartsOneIn = 4;
/** In a cluster without faults, the leader learns within this time that a client has left. */
const cancelMicrosMax = 2_000_000;
const givesNoError = 'a healthy cluster gives no error';
const clientDelayMicrosMax = 2_000;

/**
 * The simulation of one seed: a cluster, its clients, its faults, and the checkers that check them.
 */
export class World {
  readonly scheduler = new Scheduler();
  readonly profile: Profile;
  readonly nodes: readonly SimNode[];
  readonly roster: Roster;
  readonly health: HealthWatch;
  readonly operator: Operator;
  groups: readonly GroupChecker[];
  readonly nemesis: Nemesis;
  readonly sickParts: SickParts | undefined;
  readonly applications: Applications | undefined;
  readonly network: Network<readonly RaftPacket[]>;
  readonly book: LeaseBook;
  readonly replies: ReplyChecker;
  readonly transactions: TransactionChecker;
  readonly messages = new MessageChecker(() => this.scheduler.nowMicros);
  readonly queues: QueueChecker;
  readonly collections: CollectionChecker;
  readonly ephemeral = new EphemeralChecker();
  readonly pipelines = new PipelineChecker(() => this.scheduler.nowMicros);
  readonly logins = new LoginChecker(() => this.scheduler.nowMicros);
  readonly tokens = new TokenChecker();
  readonly votes: VoteChecker;
  readonly guard: GuardChecker;
  readonly findings: FindingChecker;
  readonly late: LateChecker;
  readonly asyncWaits: AsyncWaitChecker;
  readonly places: PlaceChecker;
  readonly finals: FinalChecker;
  readonly clientCounts: ClientCounts = {
    sent: 0,
    done: 0,
    refused: 0,
    reads: 0,
    unknown: 0,
    down: 0,
    batches: 0,
    lastDoneMicros: 0,
  };
  /**
   * Whether promises may have been resolved, so that microtasks must run before the next event.
   */
  drainDue = false;
  /** The nodes whose state a scenario has changed; see `divergence.ts`. */
  readonly corruptedIds = new Set<number>();
  /** The machines on which a node of another cluster answers; see `succession.ts`. */
  readonly strangers = new Map<number, (hello: PeerHello, to: number) => Refusal | undefined>();
  restartCount = 0;
  installCount = 0;
  handoverCount = 0;
  crashReportCount = 0;
  readonly #trust: TrustBook;
  readonly #clients: readonly SimClient[];
  readonly #others: readonly OtherClient[];
  readonly #sockets: SimSocket[] = [];
  readonly #touched = new Set<number>();
  readonly #trace: StateTrace | undefined;
  readonly #seed: number;
  #clientsStopped = false;

  constructor(options: WorldOptions) {
    const { seed } = options;
    this.#seed = seed;
    const prng = new Prng(seed);
    this.profile = options.profile ?? drawProfile(prng, options);
    const { profile, scheduler, tokens } = this;
    Object.assign(limits, profile.knobs);
    this.#trace =
      options.trace === undefined ? undefined : new StateTrace(scheduler, options.trace);
    this.book = new LeaseBook(
      scheduler,
      1 + profile.drift,
      profile.hasClockTokens ? tokens : undefined,
    );
    this.replies = new ReplyChecker(this.book, profile.leaseGuardPercent);
    this.#trust = new TrustBook(scheduler, this.book);
    this.transactions = new TransactionChecker(this.book);
    this.collections = new CollectionChecker(this.book);
    this.queues = new QueueChecker(this.book);
    this.asyncWaits = new AsyncWaitChecker(this.book);
    this.votes = new VoteChecker(this.book, profile.partitionCount, () => scheduler.nowMicros);
    const trace = (line: string): void => this.#trace?.tell(line);
    const { book } = this;
    const nowMicros = (): number => scheduler.nowMicros;
    this.guard = new GuardChecker({
      scheduler,
      book,
      tickMs: profile.tickMs,
      isGuarded: profile.isGuarded,
      abortsDryRuns: abortsDryRuns(profile),
      wasFlawlessSince: (sinceMicros) => this.health.wasFlawlessSince(sinceMicros),
    });
    this.findings = new FindingChecker({
      book,
      trace: (line) => this.#trace?.tell(line, true),
      tickMs: profile.tickMs,
      nowMicros,
    });
    this.late = new LateChecker({ profile, nowMicros });
    this.places = new PlaceChecker({ book, nowMicros, health: () => this.health });
    this.finals = new FinalChecker({ book, nowMicros, partitionCount: profile.partitionCount });
    this.groups = this.#makeGroups();
    this.network = new Network({
      scheduler,
      prng: new Prng(prng.u32()),
      profile: profile.network,
      port: this.#networkPort(),
    });
    const { network } = this;
    const observer = this.#observer();
    const machineCount = profile.nodeCount + (profile.nodeCount > 2 ? spareCount : 0);
    this.nodes = Array.from({ length: machineCount }, (_, at) => {
      return new SimNode({ nodeId: at + 1, seed, profile, scheduler, network, observer });
    });
    this.roster = new Roster(this.nodes, profile.nodeCount);
    this.health = new HealthWatch({ scheduler, network, roster: this.roster });
    const died = (nodeId: number): void => this.nodeDied(nodeId);
    const nemesisPrng = new Prng(prng.u32());
    this.#clients = this.#makeClients(new Prng(prng.u32()));
    this.#others = this.#makeOthers(new Prng(prng.u32()));
    const { roster } = this;
    this.operator = new Operator({
      prng: new Prng(prng.u32()),
      roster,
      scheduler,
      trace,
      died,
      removed: (nodeId) => {
        for (const { members } of this.groups) members.removed(nodeId);
      },
      invited: (nodeId) => {
        for (const { members } of this.groups) members.invited(nodeId);
      },
    });
    const parts = { profile, scheduler, network, roster, operator: this.operator, tokens };
    this.nemesis = new Nemesis({ ...parts, health: this.health, prng: nemesisPrng, trace, died });
    if (profile.hasSickParts) this.sickParts = new SickParts(this, nemesisPrng, trace);
    if (profile.workload !== undefined) this.applications = this.#makeApplications(prng);
  }

  start(): void {
    this.#trace?.tell(JSON.stringify(this.profile));
    for (const node of this.roster.active) node.start();
    for (const client of [...this.#clients, ...this.#others]) client.start();
    this.nemesis.start();
    this.#watchFaults();
    this.sickParts?.start();
    this.applications?.start();
  }

  /** Whether the cluster has been healthy for a few seconds. */
  get isCalm(): boolean {
    return this.health.wasFlawlessSince(this.scheduler.nowMicros);
  }

  /** Returns a request whose client still waits for the reply. */
  findOpenRequest(): readonly string[] | undefined {
    return this.#sockets.map((socket) => socket.findOpenRequest()).find(Boolean);
  }

  /** Turns the checkers of the logs off, because a majority is about to lose committed entries. */
  allowFork(): void {
    this.groups = [];
    for (const { rollback } of this.nodes) rollback.hasSuccessor = true;
  }

  /** Stops the clients from sending new requests. */
  stopClients(): void {
    this.#clientsStopped = true;
  }

  /** Checks the replicas that the last event may have changed. */
  observe(): void {
    this.#observeTokens();
    this.late.observe(this.nodes);
    this.applications?.observe();
    if (this.#touched.size === 0) return;
    const { redlockClientCount, batchClientCount, nodeCount, asyncClientCount } = this.profile;
    // The ends of waits outlast their clients' requests, and each node has its own limit for them.
    const endCount = this.nodes.reduce((sum, { process }) => {
      return sum + (process?.router?.waits.room.endCount ?? 0);
    }, 0);
    const countMax =
      endCount +
      waitingMax +
      redlockClientCount * nodeCount * inFlightMax +
      batchClientCount * batchCountMax +
      asyncClientCount * asyncRequestCountMax +
      this.profile.queueClientCount * queueRequestCountMax +
      (this.applications?.requestCountMax ?? 0);
    for (const nodeId of this.#touched) {
      const node = this.#node(nodeId);
      const partitions = node.process?.partitions;
      if (partitions === undefined || node.process?.alive !== true) continue;
      for (const partition of partitions) {
        this.finals.observe(nodeId, partition);
        this.votes.observe(nodeId, partition);
        this.groups[partition.id]?.observe(nodeId, partition);
        const waiting = node.process.router?.partitions.get(partition.id).queue.all ?? [];
        const { nowMs } = partition.keyspace;
        this.queues.observe(`${nodeId}:${partition.id}`, { waiting, nowMs });
        this.queues.observeFree(`${nodeId}:${partition.id}`, {
          waiting,
          nowMicros: this.scheduler.nowMicros,
          tickMs: this.profile.tickMs,
          isFree: (db, key) =>
            partition.keyspace.findStored(db, key) === undefined &&
            partition.policies.recovery.findBeginMs(partition.keyspace) === undefined,
          wasFlawlessSince: (sinceMicros) => this.health.wasFlawlessSince(sinceMicros),
        });
        if (partition.raft.transferring) this.health.handoverAtMicros = this.scheduler.nowMicros;
        this.applications?.waits.observe(waiting, partition.raft.term);
        this.#trace?.look(nodeId, partition);
        check(partition.waitingCount <= countMax, 'queues stay within their limits', () => {
          return `${partition.waitingCount} outcomes wait in partition ${partition.id}`;
        });
      }
      this.#checkComparison(node);
      const records = node.process?.turnsInFlight ?? 0;
      check(records <= recordsMax, 'queues stay within their limits', () => `${records} records`);
    }
    this.#touched.clear();
    this.messages.settle();
  }

  /** Returns one key for each partition. Clients never use these keys. */
  probeKeys(): readonly string[] {
    const { partitionCount } = this.profile;
    const keys = new Map<number, string>();
    for (let at = 0; keys.size < partitionCount; at += 1) {
      const key = `probe:${at}`;
      const partition = partitionOfSlot(slotOf(key), partitionCount);
      if (!keys.has(partition)) keys.set(partition, key);
    }
    return [...keys.values()];
  }

  #checkComparison({ nodeId, process }: SimNode): void {
    const describe = (): string => `node ${nodeId}`;
    const disputedIds = process?.cluster?.comparison.disputedIds;
    if (disputedIds !== undefined && this.corruptedIds.size === 0) {
      check(disputedIds.length === 0, 'equal replicas cause no report', describe);
    }
    for (const { hasDiverged, ready } of process?.partitions ?? []) {
      if (!hasDiverged) continue;
      check(this.corruptedIds.has(nodeId), 'only a wrong replica is outvoted', describe);
      check(!ready, 'a diverged node runs no commands', describe);
    }
  }

  #makeGroups(): readonly GroupChecker[] {
    const { profile, book, messages } = this;
    const founders = [...foundersOf(profile).keys()].map((id) => replicaOf(id, firstIncarnation));
    return Array.from({ length: profile.partitionCount + 1 }, (_, partition) => {
      const onCommitted: OnCommitted = (entry, effects) => {
        this.votes.committed(partition, entry.index, effects);
        this.logins.committed(partition, entry.index, effects);
        for (const each of effects) {
          this.pipelines.committed(each);
          if (each.kind === 'put') {
            for (const owner of stringsOf(each.lease)) this.#trust.granted(owner);
            for (const { owner } of holdersOf(each.lease)) this.asyncWaits.granted(owner);
            const { token, key, value: owner } = each.lease;
            if (each.minted) this.ephemeral.granted(partition, { token, key, owner });
          } else if (each.kind === 'publish' && !isWakeChannel(each.channel)) {
            messages.committed(each);
          }
        }
        this.#trace?.committed(partition, entry, effects);
        this.#checkDoctor(partition, entry, effects);
        const group = this.groups[partition];
        const appendedAtMicros = group?.appendedAtMicros(entry) ?? 0;
        if (group) this.late.committed(effects, { ...entry, appendedAtMicros }, group.counts);
        this.places.committed(effects);
        this.finals.committed({ ...entry, partition, appendedAtMicros }, effects);
        this.tokens.committed({ partition, term: entry.term }, effects);
      };
      return new GroupChecker({
        partition,
        founders,
        book,
        onCommitted,
        corruptedIds: this.corruptedIds,
      });
    });
  }

  #checkDoctor(partition: number, entry: Entry, effects: readonly AppliedEffect[]): void {
    const group = this.groups[partition];
    if (group === undefined) return;
    this.guard.committed(entry, effects);
    const place = { entry, appendedAtMicros: group.appendedAtMicros(entry) };
    if (partition > 0) this.applications?.committed(partition, effects, place);
    for (const note of effects.map(findNote)) {
      if (note?.finding !== undefined) this.findings.check(note.finding, note.update, place);
    }
  }

  #makeOthers(prng: Prng): readonly OtherClient[] {
    const { profile, scheduler, transactions, messages, collections, ephemeral, replies } = this;
    return otherClients({
      profile,
      scheduler,
      prng,
      transactions,
      messages,
      collections,
      ephemeral,
      pipelines: this.pipelines,
      votes: this.votes,
      guard: this.guard,
      late: this.late,
      logins: this.logins,
      nodes: () => this.roster.active,
      asyncWaits: this.asyncWaits,
      places: this.places,
      finals: this.finals,
      strikeNow: () => this.nemesis.strikeNow(),
      delay: (nodeId, pauseMs) => this.nemesis.delay(nodeId, pauseMs),
      overload: (nodeId, ms) => {
        this.#trace?.tell(`node ${nodeId} is overloaded for ${ms} ms`);
        this.health.overloaded(ms);
        this.#node(nodeId).process?.overload(ms);
      },
      replies,
      trust: this.#trust,
      port: this.#clientPort(),
      firstId: profile.clientCount + 1,
      book: this.book,
      counts: this.clientCounts,
    });
  }

  #makeApplications(prng: Prng): Applications {
    const trace = (line: string, isRoutine?: boolean): void => this.#trace?.tell(line, isRoutine);
    return new Applications(this, { prng: new Prng(prng.u32()), port: this.#clientPort(), trace });
  }

  #makeClients(prng: Prng): readonly SimClient[] {
    const { profile, scheduler } = this;
    const locks = Array.from({ length: profile.keyCount }, (_, at) => `lock:${at}`);
    const keys = [...locks, sharedKey, permitsKey];
    if (profile.redlockClientCount > 0) keys.push(redlockKeys[0]);
    const port = this.#clientPort();
    return Array.from({ length: profile.clientCount }, (_, at) => {
      return new SimClient({
        id: at + 1,
        prng: new Prng(prng.u32()),
        profile,
        scheduler,
        port,
        checker: this.replies,
        trust: this.#trust,
        scripts: { sha1Hex },
        keys,
        counts: this.clientCounts,
      });
    });
  }

  #open(options: SimSocketOptions): SimSocket {
    const socket = new SimSocket(options);
    this.#sockets.push(socket);
    return socket;
  }

  #clientPort(): ClientPort {
    return {
      pickNode: (prng) => {
        const up = this.nodes.filter(({ status }) => status === 'up');
        return up.length === 0 || this.#clientsStopped ? undefined : prng.pick(up).nodeId;
      },
      open: ({ id, prng, address, usesRedlockPort }, nodeId, events) =>
        this.#open({
          scheduler: this.scheduler,
          prng,
          delayMicrosMax: clientDelayMicrosMax,
          events: {
            ...events,
            closing: (reason) => {
              this.#checkClosing({ id, nodeId }, reason);
              events.closing?.(reason);
            },
          },
          address,
          usesRedlockPort,
          onSent: this.findings.watch(address),
          findProcess: () => {
            const { process } = this.#node(nodeId);
            return process?.router === undefined || this.#clientsStopped ? undefined : process;
          },
          onWritten: (sent, reply) => this.#checkReply({ id, nodeId }, sent, reply),
        }),
      wasHealthySince: (nodeId, since) => this.health.wasHealthySince(this.#node(nodeId), since),
      findPausedMicros: (nodeId, since) => this.health.findPausedMicros(this.#node(nodeId), since),
      wasFlawlessSince: (sinceMicros) => this.health.wasFlawlessSince(sinceMicros),
      overloadedUntilMicros: () => this.health.overloadedUntilMicros,
      leftQueue: (key, owner, request) => this.#checkLeft(key, owner, request),
    };
  }

  #checkReply({ id, nodeId }: ClientAt, sent: SentRequest, reply: Reply): void {
    const { args, readAtMicros } = sent;
    const describe = (): string => {
      const request = shorten(args.map((arg) => shorten(arg, 60)).join(' '), 600);
      const times = `sent at ${sent.sentAtMicros / 1_000}, read at ${readAtMicros / 1_000}`;
      const text = shorten(JSON.stringify(reply), 400);
      return `client ${id} at node ${nodeId}: ${request}: ${text} (${times})`;
    };
    this.#trace?.tell(describe(), true);
    this.late.written(sent, reply);
    this.asyncWaits.written(args, reply);
    this.finals.written(args, reply);
    if (this.applications?.isRefusal(args, reply) || this.finals.isRefusal(args, reply)) return;
    if (reply.kind === 'error' && isDenial(reply) && this.logins.has(id)) {
      return this.logins.denied(reply);
    }
    if (reply.kind !== 'error' && testedInvariants.has(givesNoError)) return;
    // A request may wait in its socket long before the node reads it.
    if (!this.health.wasFlawlessSince(sent.arrivesAtMicros)) return;
    if (isClosing(reply) && sent.hungUpAtMicros <= this.scheduler.nowMicros) return;
    if (isRefusal(args, reply) || this.late.followsHangUp(sent, reply)) return;
    check(reply.kind !== 'error', givesNoError, describe);
  }

  #checkClosing({ id, nodeId }: ClientAt, reason: CloseReason): void {
    const line = `node ${nodeId} closes a connection of client ${id}: ${reason}`;
    this.#trace?.tell(line, true);
    if (reason === 'this node reaches no leader') check(!this.isCalm, givesNoError, () => line);
  }

  /** Also checks the waits of closed connections, once the cluster has been calm for a while. */
  #watchFaults(): void {
    const { health, scheduler } = this;
    health.look();
    const dueMicros = scheduler.nowMicros - withdrawalMicrosMax;
    if (health.calmSinceMicros < dueMicros && health.isCommitted) this.asyncWaits.settle(dueMicros);
    scheduler.after(watchMicros, () => this.#watchFaults());
  }

  /**
   * Checks some time after a client has stopped waiting that it doesn't hold the lock. A node that
   * has written the reply must assume that the client has read it.
   */
  #checkLeft(key: string, owner: string, request: SentRequest): void {
    const sinceMicros = this.scheduler.nowMicros;
    const leaders = this.health.leaders;
    this.scheduler.after(cancelMicrosMax, () => {
      if (request.isAnswered || this.health.overloadedUntilMicros > sinceMicros) return;
      const isSettled =
        this.health.isCommitted && leaders !== undefined && leaders === this.health.leaders;
      if (isSettled && this.health.wasCalmSince(sinceMicros)) this.queues.left(key, owner);
    });
  }

  #networkPort(): NetworkPort<readonly RaftPacket[]> {
    const up = (nodeId: number): SimNode => this.#node(nodeId);
    const deliver = (nodeId: number, input: () => void): void => up(nodeId).process?.deliver(input);
    return {
      receiveFrame: (to, from, frame) => {
        const { transport } = up(to);
        deliver(to, () => transport?.receiveFrame(from, frame));
      },
      sentStream: (packet) => {
        this.late.packetSent(packet);
        this.findings.packetSent(packet);
      },
      receiveStream: (to, from, packet) => {
        const { transport } = up(to);
        if (packet.kind === 'snapshot') this.drainDue = true;
        this.findings.packetArrived(packet);
        deliver(to, () => {
          this.late.packetRead(packet);
          transport?.receiveStream(from, packet);
        });
      },
      shakeHands: (from, to) => this.#shakeHands(from, to),
      linkChanged: (from, to, isUp) => {
        this.health.linkChanged();
        const dialler = up(from).transport;
        const listener = up(to).transport;
        this.drainDue = true;
        if (isUp && dialler !== undefined && listener !== undefined) {
          // A paused process learns of a link only if the link still exists when it resumes.
          const whileUp = (tell: () => void) => () => {
            if (this.network.isUp(from, to)) tell();
          };
          deliver(
            from,
            whileUp(() => dialler.linkUp(listener, 'dialled')),
          );
          deliver(
            to,
            whileUp(() => listener.linkUp(dialler, 'incoming')),
          );
        } else if (!isUp) {
          deliver(from, () => dialler?.linkDown(to, 'dialled'));
          deliver(to, () => listener?.linkDown(from, 'incoming'));
        }
      },
      dialRefused: (from, to) => {
        const { transport } = up(from);
        deliver(from, () => transport?.dialRefused(to));
      },
      isUp: (nodeId) => up(nodeId).transport !== undefined,
      isActive: (nodeId) => {
        const { process, transport } = up(nodeId);
        return this.strangers.has(nodeId) || (transport !== undefined && process?.paused === false);
      },
    };
  }

  #shakeHands(from: number, to: number): boolean {
    const dialler = this.#node(from).transport;
    const listener = this.#node(to).transport;
    const stranger = this.strangers.get(to);
    if (dialler !== undefined && stranger !== undefined) {
      const other = { code: refusalCode.otherCluster, text: 'the cluster ids differ' };
      const answer = stranger(dialler.events.hello(), to) ?? other;
      this.#node(from).process?.deliver(() => dialler.refused(to, answer));
    }
    if (dialler === undefined || listener === undefined) return false;
    const refusal = listener.refusalOf(dialler, 'incoming');
    if (refusal !== undefined) {
      this.#node(from).process?.deliver(() => dialler.refused(to, refusal));
      return false;
    }
    if (dialler.refusalOf(listener, 'dialled') === undefined) return true;
    // The listener has already accepted the connection when the dialler closes it.
    this.#node(to).process?.deliver(() => {
      listener.linkUp(dialler, 'incoming');
      listener.linkDown(from, 'incoming');
    });
    return false;
  }

  #observer(): NodeObserver {
    const group = (partition: number): GroupChecker | undefined => this.groups[partition];
    return {
      written: (nodeId, append, sinceMicros) => {
        const { partition, entries = [] } = append;
        group(partition)?.written(nodeId, append, sinceMicros);
        const waiting =
          this.#node(nodeId).process?.router?.partitions.get(partition).queue.all ?? [];
        this.queues.written(`${nodeId}:${partition}`, entries, waiting);
      },
      durable: (nodeId, append) => group(append.partition)?.durable(nodeId, append),
      snapshotInstalling: (nodeId, partition, index) => {
        group(partition)?.snapshotInstalling(nodeId, index);
      },
      snapshotInstalled: (nodeId, partition, index) => {
        this.installCount += 1;
        this.finals.skipped(nodeId, { id: partition, index }, false);
        this.votes.skipped(nodeId, partition, index);
        this.#trace?.tell(`node ${nodeId} installs partition ${partition} at ${index}`);
        group(partition)?.snapshotInstalled(nodeId, index);
      },
      skipped: (nodeId) => this.messages.skipped(nodeId),
      handedOver: (nodeId) => {
        this.handoverCount += 1;
        this.#trace?.tell(`node ${nodeId} transfers leadership, because its disk is slow`);
      },
      crashReported: () => {
        this.crashReportCount += 1;
      },
      recovered: (nodeId, partition, log) => {
        this.finals.skipped(nodeId, { id: partition, index: log.baseIndex }, true);
        this.votes.skipped(nodeId, partition, log.baseIndex);
        group(partition)?.started(nodeId, log);
      },
      powerLost: () => {
        this.#trust.powerLost();
        this.pipelines.powerLost();
        this.finals.powerLost();
      },
      forgot: (nodeId) => {
        for (const checker of this.groups) checker.forget(nodeId);
      },
      serves: (nodeId) => {
        this.restartCount += 1;
        this.#trace?.tell(`node ${nodeId} serves`);
      },
      touched: (nodeId) => this.#touched.add(nodeId),
      mayResume: () => {
        this.drainDue = true;
      },
      // Check the commits and replies of the event that ends the process.
      ending: (nodeId) => {
        this.#observeTokens();
        for (const partition of this.#node(nodeId).process?.partitions ?? []) {
          this.finals.observe(nodeId, partition);
          this.votes.observe(nodeId, partition);
          group(partition.id)?.observe(nodeId, partition);
        }
      },
      stopped: (nodeId, reason) => this.#nodeStopped(nodeId, reason),
      log: (nodeId, message, details) => {
        this.#trace?.tell(`node ${nodeId}: ${message} ${JSON.stringify(details)}`);
      },
    };
  }

  #observeTokens(): void {
    if (!this.profile.hasClockTokens) return;
    for (const { process, clock } of this.nodes) {
      for (const { id: partition, raft, keyspace, ready } of process?.partitions ?? []) {
        if (!raft.isLeader) continue;
        const observation = { lastToken: keyspace.lastToken, wallMs: clock.wallMs, ready };
        this.tokens.observe({ partition, term: raft.term }, observation);
      }
    }
  }

  /** Restarts a process some time after it has exited on its own. */
  #nodeStopped(nodeId: number, reason: string): void {
    this.#trace?.tell(`node ${nodeId} stops: ${reason}`);
    this.nodeDied(nodeId);
    const prng = new Prng(this.#seed + this.scheduler.nowMicros);
    // Sometimes restart a removed node. It must then exit again.
    const isGone = this.roster.standingOf(nodeId) === 'gone';
    if (isGone && !prng.oneIn(goneStartsOneIn)) return;
    this.scheduler.after(prng.between(200, 3_000) * 1_000, () => this.#node(nodeId).start());
  }

  nodeDied(nodeId: number): void {
    this.health.nodeDied(nodeId);
    this.asyncWaits.nodeDied(nodeId);
    this.applications?.faults.nodeDied(nodeId);
    for (const client of [...this.#clients, ...this.#others]) client.nodeDied(nodeId);
  }

  #node(nodeId: number): SimNode {
    const node = this.nodes[nodeId - 1];
    if (node === undefined) throw new RangeError(`unknown node ${nodeId}`);
    return node;
  }
}

/** Returns whether a reply is one of the errors with which a healthy cluster refuses a command. */
function isRefusal(args: readonly string[], reply: Reply): boolean {
  if (reply.kind !== 'error') return false;
  if (reply.text === OTHER_PORT.text) return args[1]?.startsWith('claimed-') === true;
  const isBlind = [OWNER_NOT_NAMED.text, STAYS_TAKEN.text].includes(reply.text);
  if (isBlind) return args.join().includes('plainly-');
  return /^(NOSCRIPT|LOCKED|TRYAGAIN the lock was not acquired)\b/.test(reply.text);
}
