import type { ByteString } from '../base/byte-string.ts';
import { Deadlines } from '../base/deadlines.ts';
import { assert, assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import {
  type Command,
  type CommandTable,
  keysOf,
  type PartitionCommand,
  prepareArguments,
} from '../commands/command.ts';
import { type CommandWork, copyOfCaller, NOT_REPORTED } from '../commands/connection/work.ts';
import type { Caller, QueuedCommand, SessionPort, WatchedKey } from '../commands/context.ts';
import { cursorPartition, cursorReply } from '../commands/keys/keys.ts';
import type { AsyncCall } from '../commands/locks/async-waits.ts';
import { findAsyncCall, isSessionLock, withoutHeartbeat } from '../commands/locks/locks.ts';
import { findRelease } from '../commands/locks/releases.ts';
import { isLongKey } from '../commands/size-limits.ts';
import { Execution } from '../execution/execution.ts';
import {
  decodeRequest,
  decodeResponse,
  decodeRollAnswer,
  encodeRollAnswer,
  isRollAnswer,
  NO_PEERS,
  type PeerPort,
} from '../execution/forwarding-protocol.ts';
import { type PartitionContext, PartitionMap } from '../execution/partition-map.ts';
import { Request } from '../execution/request.ts';
import { RequestReceiver } from '../execution/request-receiver.ts';
import { ScriptGate } from '../execution/script-gate.ts';
import { cancellableIdOf, sessionIdOf } from '../keyspace/grant.ts';
import { WaitClock } from '../partition/log-clock.ts';
import type { Partition } from '../partition/partition.ts';
import { uncertain } from '../partition/waiter.ts';
import { DoctorRounds } from '../policies/doctor/doctor-rounds.ts';
import type { PolicyHost } from '../policies/hooks.ts';
import { Pauses } from '../policies/late/pauses.ts';
import { RollAnswers } from '../policies/late/roll-call.ts';
import { nodeOf, type ReplicaId } from '../raft/types.ts';
import { type ErrorReply, NONE, OK, ownError, type Reply } from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import { AsyncWaits } from './async-waits.ts';
import { ClientWaits } from './client-waits.ts';
import { ConnectionLocks } from './connection-locks.ts';
import { ForwardQueue } from './forward-queue.ts';
import { LeaderRoutes } from './leader-routes.ts';
import { chooseReply, findOwnReplies, sessionContextOf } from './own-replies.ts';
import { retryPolicyOf } from './retry-policy.ts';
import type { Client, Share, SharePool } from './share.ts';
import { Transaction } from './transaction.ts';

export interface RouterOptions {
  /** Partition 0, which stores cluster-wide state, followed by the data partitions. */
  readonly partitions: readonly Partition[];
  readonly commands: CommandTable;
  readonly server: PolicyHost;
  /** The wall-clock time of the turn, in ms since the Unix epoch. */
  readonly wallMs: () => number;
  /** What commands add to `wallMs`, so that a Unix time means the same on every node. */
  readonly clockCorrectionMs?: () => number;
  /** Starts the node's turn if none is open, and sets the time of every partition. */
  readonly beginTurn: () => void;
  readonly turn: Turn;
  /** Defaults to a node without peers, which leads every partition. */
  readonly cluster?: PeerPort;
}

const CROSSSLOT = ownError('partitions', "CROSSSLOT Keys in request don't hash to the same slot");
const TOO_MANY_WATCHED = ownError(
  'count',
  `ERR more than ${limits.watchedKeyCountMax} keys are watched`,
);
const TOO_MANY_LONG_WATCHED = ownError(
  'count',
  `ERR more than ${limits.watchedLongKeyCountMax} watched keys are longer than ` +
    `${limits.keyBytesMax} bytes`,
);
const LAGS = ownError('unavailable', 'CLUSTERDOWN this node has not caught up with the leader');

/**
 * Turns the commands of this node's clients into requests, and submits each to the `ForwardQueue`
 * of its partition. A single node is a cluster of one and takes the same path.
 */
export class Router {
  readonly partitions: PartitionMap;
  readonly waits: ClientWaits;
  readonly pool: SharePool = { pipeliningCount: 0 };
  /** Closes the clients' sockets that have no session of their own; see `noteSuspension`. */
  onSuspended: (() => void) | undefined;
  readonly #options: RouterOptions;
  readonly #cluster: PeerPort;
  readonly #execution: Execution;
  readonly #gate: ScriptGate;
  /** By partition. */
  readonly #queues: readonly ForwardQueue[];
  readonly #receiver: RequestReceiver;
  readonly #rollAnswers: RollAnswers;
  readonly #connectionLocks: ConnectionLocks;
  readonly #rounds: DoctorRounds<PartitionContext>;
  /** See `AsyncWaitsOptions.alarms`. */
  readonly #alarms = new Deadlines<AsyncWaits>();
  readonly #clock = new WaitClock();
  readonly #pauses: Pauses;
  #requestIdPrefix: ByteString | undefined;
  #requestCount = 0;
  #lastWatchId = 0;

  constructor(options: RouterOptions) {
    const { server, turn, cluster = NO_PEERS } = options;
    const clock = this.#clock;
    const wallMs = (): number => options.wallMs() + (options.clockCorrectionMs?.() ?? 0);
    const partitions = new PartitionMap(options.partitions, { ...options, cluster, wallMs });
    const execution = new Execution({ ...options, partitions, nodeId: cluster.nodeId });
    const gate = new ScriptGate({
      meta: partitions.meta.partition,
      server,
      askMeta: (args, complete) => this.askMeta(args, complete),
      catchUpWithMeta: (done) => this.catchUp(0, done),
      clock,
    });
    const parts = { cluster, partitions, execution, gate, turn, clock };
    const routes = new LeaderRoutes(cluster);
    this.#pauses = new Pauses(cluster === NO_PEERS ? undefined : turn.peekMicros());
    const sending = { ...parts, pauses: this.#pauses, routes, ids: { last: 0 } };
    this.#options = options;
    this.#cluster = cluster;
    this.partitions = partitions;
    this.#execution = execution;
    this.#gate = gate;
    this.#queues = partitions.all.map((context) => new ForwardQueue(context, sending));
    this.#receiver = new RequestReceiver({
      ...parts,
      seenIndexesOf: (context) => this.#queueOf(context).seen,
    });
    this.#rollAnswers = new RollAnswers({
      isSettling: () => this.isSettling,
      beginTurn: options.beginTurn,
      answer: (nodeId, id) => {
        const answer = { startId: cluster.startId, id, sentMicros: Math.floor(turn.nowMicros) };
        const rolls = this.#queues.map((queue) => queue.rollOf(nodeId));
        cluster.sendRequest(nodeId, encodeRollAnswer({ ...answer, partitions: rolls }));
      },
    });
    this.#rounds = new DoctorRounds({
      partitions: partitions.data,
      ask: (context, args) => this.#ask(context, args),
      onBug: (...bug) => execution.containment.failObserver(...bug),
    });
    this.waits = new ClientWaits(clock, turn);
    this.#connectionLocks = new ConnectionLocks({
      turn,
      clock,
      submit: (context, request, share) => this.#submit(context, request, share),
      catchUp: ({ partition }, done) => this.catchUp(partition.id, done),
      isOpen: ({ id }) => server.sessions.find(id) !== undefined,
    });
  }

  /** Submits a command that has passed its arity check. */
  execute(client: Client, command: PartitionCommand, args: readonly ByteString[]): Request {
    const { session, share } = client;
    switch (command.runs) {
      case 'keys':
      case 'channel': {
        const context = this.partitions.findFor(command, args);
        if (context === undefined) return Request.answered(CROSSSLOT);
        if (command.runs === 'channel') return this.#publish(context, client, command, args);
        const call = findAsyncCall(command, args);
        if (call !== undefined) return this.#submitAsync(context, client, command, call);
        const release = share.asyncWaits && findRelease(command, args);
        if (release !== undefined) share.asyncWaits?.cancelFor(release, session.db);
        const waitMs = command.wait?.msMaxOf(args);
        if (waitMs !== undefined || isSessionLock(command, args)) {
          return this.#submitCancellable(context, client, { command, args }, waitMs);
        }
        const work = workOf(session, args);
        const extension =
          command.name === 'kextend' && session.author !== ''
            ? this.#connectionLocks.extensionOf(session, work, command)
            : undefined;
        const request = extension ?? new Request(work, command);
        const refusal = this.partitions.refuseQueue(request);
        if (refusal !== undefined) return Request.answered(refusal);
        this.#submit(context, request, share);
        if (command.name === 'kunlock')
          this.#connectionLocks.forgetReleased(session, args, request);
        return request;
      }
      case 'every': {
        const work = workOf(session, args);
        const parts = this.partitions.data.map(
          (each) => [each, new Request(work, command)] as const,
        );
        return this.#submitAll(share, parts, command.merge);
      }
      case 'cursor': {
        // SCAN visits the partitions one after another. The cursor identifies the next one.
        const count = this.partitions.data.length;
        const { partition, args: own } = cursorPartition(args, count);
        const request = new Request(workOf(session, own), command);
        request.addStep((reply, next) => next(cursorReply(reply, partition, count)));
        return this.#submit(this.partitions.get(partition + 1), request, share);
      }
      case 'meta': {
        const { meta } = this.partitions;
        const prepared = prepareArguments(command, sessionContextOf(meta, session), args);
        if ('kind' in prepared) return Request.answered(prepared);
        const request = new Request(workOf(session, prepared), command);
        if (command.group === 'server') this.#delayUntilCaughtUp(request);
        return this.#submit(meta, request, share);
      }
      default:
        return assertNever(command);
    }
  }

  /** Whether a command may be dispatched while an earlier one of its session may be parked. */
  mayFollowWait(share: Share, { command, args }: QueuedCommand): boolean {
    if (command.runs !== 'keys' || command.wait?.msMaxOf(args) === undefined) return false;
    const context = this.partitions.findFor(command, args);
    if (context === undefined || isSessionLock(command, args)) return false;
    return share.chains[context.partition.id]?.last?.isOpenWait === true;
  }

  /** See `ScriptGate.findReply`. */
  findScriptReply(command: Command, args: readonly ByteString[]): Reply | undefined {
    return this.#gate.findReply(command, args);
  }

  /** KPOLL: returns the results of the connection's waits with `ASYNC`. */
  pollWaits({ share }: Client): Request {
    return this.#asyncWaitsOf(share).poll();
  }

  /** EXEC: submits the queue as one unit, which runs unless a watched key has changed. */
  executeTransaction(client: Client, queue: readonly QueuedCommand[]): Request {
    const { session, share } = client;
    const keys = session.watchedKeys.map(({ key }) => key);
    for (const { command, args } of queue) {
      if (command.runs === 'keys') keys.push(...(keysOf(command, args) ?? []));
    }
    const context = this.partitions.findForKeys(keys);
    if (context === undefined) {
      this.unwatch(client);
      return Request.answered(CROSSSLOT);
    }
    const endWatches = (watchId: number): void => this.#endWatches(context, share, watchId);
    const transaction = new Transaction({ context, session, share, queue, endWatches });
    const { request } = transaction;
    request.isSlow = this.#options.turn.isRunningSlow;
    const runsAtOnce = this.#queueOf(context).mayRunAtOnce(share);
    if (!runsAtOnce) transaction.prepare();
    if (!request.isDone) this.#submit(context, request, share);
    if (runsAtOnce) transaction.noteAttempt();
    return request;
  }

  /** WATCH: adds the keys to those that the session watches. */
  watch({ session, share }: Client, keys: readonly ByteString[]): Request {
    const { db, watchedKeys } = session;
    if (watchedKeys.length + keys.length > limits.watchedKeyCountMax) {
      return Request.answered(TOO_MANY_WATCHED);
    }
    const all = [...watchedKeys.map(({ key }) => key), ...keys];
    if (keys.some(isLongKey) && all.filter(isLongKey).length > limits.watchedLongKeyCountMax) {
      return Request.answered(TOO_MANY_LONG_WATCHED);
    }
    const known = new Set(watchedKeys.filter((each) => each.db === db).map(({ key }) => key));
    if (watchedKeys.length === 0) this.#lastWatchId += 1;
    const watchId = watchedKeys[0]?.watchId ?? this.#lastWatchId;
    const byPartition = new Map<PartitionContext, WatchedKey[]>();
    for (const key of keys) {
      const context = this.partitions.findForKeys([key]);
      if (context === undefined || known.has(key)) continue;
      known.add(key);
      const watched = { db, key, watchId };
      watchedKeys.push(watched);
      const others = byPartition.get(context);
      if (others === undefined) byPartition.set(context, [watched]);
      else others.push(watched);
    }
    if (byPartition.size === 0) return Request.answered(OK);
    const parts = [...byPartition].map(([context, added]) => {
      const part = new Request({ kind: 'watch', watchId, db, keys: added.map(({ key }) => key) });
      part.addStep((reply, next) => {
        if (reply.kind === 'integer')
          for (const each of added) each.sinceIndex = Number(reply.value);
        next(reply);
      });
      return [context, part] as const;
    });
    return this.#submitAll(share, parts, () => OK);
  }

  /** UNWATCH or DISCARD: ends all watches of the session. */
  unwatch({ session, share }: Client): void {
    if (session.watchedKeys.length === 0) return;
    const contexts = new Set(
      session.watchedKeys.map(({ key }) => this.partitions.findForKeys([key])),
    );
    const watchId = session.watchedKeys[0]?.watchId ?? 0;
    session.watchedKeys.length = 0;
    for (const context of contexts) {
      if (context !== undefined) this.#endWatches(context, share, watchId);
    }
  }

  /** See `DoctorRounds.sightHolders`. */
  sightHolders(args: readonly ByteString[]): readonly number[] {
    const { server, turn, wallMs } = this.#options;
    const now = { nowMs: turn.nowMs, wallMs: wallMs() };
    return this.#rounds.sightHolders(server.sessions.all(), now, args);
  }

  /** Returns whether the session holds locks that it acquired with `SESSION`. */
  holdsLocks(session: SessionPort): boolean {
    return this.#connectionLocks.holds(session);
  }

  /** Ends the waits, the watches and the locks with `SESSION` of a connection that has closed. */
  disconnect(client: Client): void {
    client.share.isClosed = true;
    client.share.asyncWaits?.endAll('closing');
    this.waits.disconnect(client.share);
    this.#connectionLocks.releaseAll(client.session);
    this.unwatch(client);
    if (client.share.chains.length === 0) return;
    const { turn, wallMs } = this.#options;
    this.#rounds.noteClosed(client.session, { nowMs: turn.nowMs, wallMs: wallMs() });
  }

  /** Runs a command of the node itself on the leader of partition 0. */
  askMeta(args: readonly ByteString[], complete: (reply: Reply) => void): void {
    this.#ask(this.partitions.meta, args, complete);
  }

  /**
   * Waits until this node's replica contains every change that was acknowledged before the call
   * (ReadIndex, thesis 6.4): the leader returns the index of its last entry, once that entry is
   * committed and a majority has confirmed the leader, and the replica applies the log up to it.
   *
   * @param done called with the error if there is no leader, or if the replica lags too far behind
   */
  catchUp(partition: number, done: (failure?: ErrorReply) => void): void {
    const context = this.partitions.get(partition);
    const request = new Request({ kind: 'read-index' }).onDone((reply) => {
      if (reply.kind === 'error') return done(reply);
      const index = reply.kind === 'integer' ? Number(reply.value) : Number.POSITIVE_INFINITY;
      context.partition.holdUntil(index, { release: () => done(), lose: () => done(LAGS) });
    });
    this.#submit(context, request, undefined);
  }

  /** @throws FencepostError `DATA_DAMAGED` if the body isn't a request */
  receiveRequest(fromNodeId: number, body: Buffer): void {
    if (isRollAnswer(body)) this.#receiver.receiveRoll(fromNodeId, decodeRollAnswer(body));
    else this.#receiver.receive(fromNodeId, decodeRequest(body));
  }

  /** @throws FencepostError `DATA_DAMAGED` if the body isn't a reply */
  receiveReply(fromNodeId: number, body: Buffer): void {
    const { startId, id, partition, answer } = decodeResponse(body);
    if (startId !== this.#cluster.startId) return;
    if (answer.kind === 'forgotten') this.#noteGap(fromNodeId, id);
    else if (answer.kind === 'roll-call') this.#rollAnswers.noteCall(fromNodeId, id);
    else this.#queues[partition]?.receive(id, answer);
  }

  /**
   * Makes a machine that was suspended look as if it had crashed. Its connections can't stay open,
   * because TCP may deliver their old commands seconds after the machine has resumed.
   */
  noteSuspension(): void {
    const { server, turn } = this.#options;
    this.#pauses.noteSuspension(turn.nowMs);
    this.#connectionLocks.leaveToExpire();
    for (const { connection } of server.sessions.all()) connection.close('this node was suspended');
    this.onSuspended?.();
  }

  /** Called when the link to a node breaks. Requests and replies in flight may be lost. */
  linkDown(nodeId: number): void {
    this.#receiver.linkDown(nodeId);
    this.partitions.noteFailover();
    this.#noteGap(nodeId, Number.POSITIVE_INFINITY);
  }

  /**
   * Retries the requests that are queued. Called at the end of every turn, because a partition may
   * have a new leader, or its replica here may have applied more entries.
   */
  leadersChanged(): void {
    this.#execution.waiting.leadersChanged();
    this.#receiver.pump();
    for (const queue of this.#queues) queue.pump();
    this.#rollAnswers.pump();
  }

  /** The number of requests that wait for keys of partitions led here, and the longest wait. */
  get waiting(): PartitionContext['waiting'] {
    const all = this.partitions.data.map(({ waiting }) => waiting);
    return {
      count: all.reduce((sum, { count }) => sum + count, 0),
      longestMs: Math.max(...all.map(({ longestMs }) => longestMs)),
    };
  }

  /** See `ChainSet.oldestQueuedMicros`. Undefined if there is no such request on this node. */
  get oldestQueuedMicros(): number | undefined {
    let micros = this.#receiver.oldestQueuedMicros;
    for (const queue of this.#queues) micros = Math.min(micros, queue.oldestQueuedMicros);
    return Number.isFinite(micros) ? micros : undefined;
  }

  /** Like `oldestQueuedMicros`, but only for partitions that have a leader. Infinity for none. */
  get oldestRunnableMicros(): number {
    const queues = [this.#receiver, ...this.#queues.filter(({ hasLeader }) => hasLeader)];
    return Math.min(...queues.map(({ oldestQueuedMicros }) => oldestQueuedMicros));
  }

  /** Returns the client whose request has been queued since `oldestRunnableMicros`. */
  findOldestCaller(): Caller | undefined {
    const micros = this.oldestRunnableMicros;
    const work = [...this.#queues, ...this.#receiver.streams]
      .flatMap(({ chainSet }) => [...chainSet.backlog])
      .find(({ next }) => next?.arrivalMicros === micros)?.next?.work;
    return work !== undefined && 'caller' in work ? work.caller : undefined;
  }

  /** Whether this is a single server, without a cluster. */
  get isAlone(): boolean {
    return this.#cluster === NO_PEERS;
  }

  /** A time in which a pause of this process hardly counts. */
  get awakeMs(): number {
    return this.#clock.nowMs;
  }

  /** Whether requests wait because this process was paused; see `Pauses`. */
  get isSettling(): boolean {
    return this.#pauses.isSettling(this.#options.turn.nowMicros);
  }

  /** Whether requests wait because of a pause, a failover or a stalled link. */
  get isDelaying(): boolean {
    return this.#pauses.isStalled || this.isSettling;
  }

  /** Runs the waiting commands whose keys have changed. Called before a turn ends. */
  serveWaiters(): void {
    this.#execution.waiting.serve();
  }

  /** Replies to the commands whose deadline has passed. Called about every 50 ms. */
  tick(nowMs: number): void {
    this.#clock.advance(nowMs);
    this.waits.endOverdue();
    const takeDue = (): AsyncWaits | undefined => this.#alarms.takeDue(this.#clock.nowMs);
    for (let waits = takeDue(); waits !== undefined; waits = takeDue()) waits.ring();
    this.#connectionLocks.tick(nowMs);
    this.#rounds.tick(nowMs);
    if (this.#cluster === NO_PEERS) return;
    const { nowMicros, horizon } = this.#options.turn;
    this.#pauses.tick({ nowMicros, nowMs, readMs: horizon.arrivalMs });
    for (const queue of this.#queues) queue.tick();
    const { voters } = this.partitions.meta.partition.raft.configuration;
    const runsLastRelease = (id: ReplicaId): boolean => this.#cluster.runsLastRelease(nodeOf(id));
    this.#pauses.mayMeetLastRelease = voters.some(runsLastRelease);
    this.#pauses.noteStall(Math.max(...this.#queues.map(({ stalledMs }) => stalledMs)), nowMs);
    this.#receiver.tick();
    this.#execution.tick();
    this.partitions.tick();
  }

  #ask(
    context: PartitionContext,
    args: readonly ByteString[],
    complete: (reply: Reply) => void = () => undefined,
  ): void {
    const work = { kind: 'command', caller: NOT_REPORTED, db: 0, requestId: '', args } as const;
    const request = Request.of(work, this.#options.commands).onDone(complete);
    this.#submit(context, request, undefined);
  }

  /** Also loads the scripts that the cluster doesn't know yet. The reply waits for that. */
  #submit(context: PartitionContext, request: Request, share: Share | undefined): Request {
    const queue = this.#queueOf(context);
    // If this node also leads partition 0, running the request stores its scripts.
    if (!this.partitions.meta.partition.ready || !queue.mayRunAtOnce(share)) {
      this.#gate.loadUnknownScripts(request);
    }
    queue.submit(request, share);
    // The end of the turn sends the request, or tries it again.
    if (request.state !== 'withheld') this.#options.beginTurn();
    return request;
  }

  /** PUBLISH returns the number of subscribers on the client's node, whichever node runs it. */
  #publish(
    context: PartitionContext,
    { session, share }: Client,
    command: PartitionCommand,
    args: readonly ByteString[],
  ): Request {
    const runsAtOnce = this.#queueOf(context).mayRunAtOnce(share);
    const counts = runsAtOnce ? [] : findOwnReplies(context, session, [{ command, args }]);
    if ('kind' in counts) return Request.answered(counts);
    let [own] = counts;
    const request = new Request(workOf(session, args), command);
    request.addStep((reply, next) => next(chooseReply(own, reply)));
    this.#submit(context, request, share);
    if (request.state === 'withheld') own ??= request.reply;
    return request;
  }

  /**
   * Submits a command that may wait for its keys to change, or whose lock is released when the
   * connection closes. Later requests refer to it by its id.
   *
   * @param waitMs undefined if it doesn't wait
   */
  #submitCancellable(
    context: PartitionContext,
    { session, share }: Client,
    { command, args }: QueuedCommand & { readonly command: PartitionCommand },
    waitMs: number | undefined,
  ): Request {
    const id = this.#nextRequestId();
    const isForConnection = isSessionLock(command, args);
    const work = isForConnection
      ? workOf(session, withoutHeartbeat(args), sessionIdOf(id))
      : workOf(session, args, cancellableIdOf(id));
    const request = new Request(work, command);
    if (waitMs !== undefined) {
      this.waits.add(request, work, waitMs);
      share.scriptsCheckedBytes = 0;
    }
    if (!isForConnection) return this.#submit(context, request, share);
    const needsHeartbeats = work.args.length < args.length;
    this.#connectionLocks.acquire({ session, share, context, work, needsHeartbeats }, request);
    return request;
  }

  #submitAsync(
    context: PartitionContext,
    { session, share }: Client,
    command: PartitionCommand,
    call: AsyncCall,
  ): Request {
    const work = workOf(session, call.args, cancellableIdOf(this.#nextRequestId()));
    return this.#asyncWaitsOf(share).add({ call, command, work, queue: this.#queueOf(context) });
  }

  #asyncWaitsOf(share: Share): AsyncWaits {
    share.asyncWaits ??= new AsyncWaits(share, {
      waits: this.waits,
      turn: this.#options.turn,
      clock: this.#clock,
      alarms: this.#alarms,
      nextRequestId: () => cancellableIdOf(this.#nextRequestId()),
      submit: ({ context }, request, own) => this.#submit(context, request, own),
    });
    return share.asyncWaits;
  }

  #nextRequestId(): ByteString {
    const { nodeId, startId } = this.#cluster;
    this.#requestCount += 1;
    const { server } = this.#options;
    this.#requestIdPrefix ??= `${nodeId}:${startId || server.randomSeed().toString(36)}:`;
    return this.#requestIdPrefix + this.#requestCount.toString(36);
  }

  /**
   * Delays the reply to an ACL command until this node knows the same users as the leader that ran
   * it. Otherwise, a client could create a user and then fail to log in.
   */
  #delayUntilCaughtUp(request: Request): void {
    request.addStep((reply, next) => {
      if (reply.kind === 'error' || this.partitions.meta.partition.ready) next(reply);
      else this.catchUp(0, () => next(reply));
    });
  }

  /** Submits a request to each of several partitions, and merges their replies in that order. */
  #submitAll(
    share: Share,
    parts: readonly (readonly [PartitionContext, Request])[],
    merge: (replies: readonly Reply[]) => Reply,
  ): Request {
    const whole = new Request();
    const replies: Reply[] = parts.map(() => NONE);
    let missingCount = parts.length;
    for (const [at, [context, part]] of parts.entries()) {
      // The merged reply counts towards the share like that of the first part.
      whole.chain ??= this.#queueOf(context).chainOf(share);
      part.onDone((reply) => {
        replies[at] = reply;
        missingCount -= 1;
        if (missingCount > 0) return;
        const { mutates } = retryPolicyOf(part.work, context.commands);
        whole.micros = part.micros;
        whole.finish(findError(replies, mutates) ?? merge(replies));
      });
      this.#submit(context, part, share);
    }
    return whole;
  }

  #endWatches(context: PartitionContext, share: Share, watchId: number): void {
    this.#submit(context, new Request({ kind: 'unwatch', watchId }), share);
  }

  /** Called if a node's answers to the requests up to `lastId` may be lost. */
  #noteGap(nodeId: number, lastId: number): void {
    for (const { inFlight } of this.#queues) inFlight.noteGap(nodeId, lastId, this.#clock.nowMs);
  }

  #queueOf({ partition }: PartitionContext): ForwardQueue {
    const queue = this.#queues[partition.id];
    assert(queue !== undefined, 'every partition has a queue');
    return queue;
  }
}

function workOf(session: SessionPort, args: readonly ByteString[], requestId = ''): CommandWork {
  return { kind: 'command', caller: copyOfCaller(session), db: session.db, requestId, args };
}

/**
 * Returns the error for a command that ran in several partitions, if any of them failed. If only
 * some of them may have made a change, the outcome of the command is uncertain.
 */
function findError(replies: readonly Reply[], mutates: boolean): ErrorReply | undefined {
  const errors = replies.filter((reply) => reply.kind === 'error');
  const [first] = errors;
  if (first === undefined) return undefined;
  const unclear = errors.find(({ text }) => text.startsWith('UNCERTAIN '));
  if (unclear !== undefined) return unclear;
  const isPartlyLate = errors.length < replies.length && first.text.startsWith('LATE ');
  if (isPartlyLate) return uncertain('the command was late in some partitions');
  const down = errors.find(({ text }) => text.startsWith('CLUSTERDOWN '));
  if (!mutates || errors.length === replies.length) return down ?? first;
  return uncertain(
    down ? 'some partitions had no leader' : `some partitions replied "${first.text}"`,
  );
}
