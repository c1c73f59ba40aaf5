import type { ByteString } from '../base/byte-string.ts';
import { assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { type Command, type CommandTable, keysOf, prepareArguments } from '../commands/command.ts';
import type {
  Caller,
  QueuedCommand,
  ServerPort,
  SessionPort,
  WatchedKey,
} from '../commands/context.ts';
import { cursorPartition, cursorReply } from '../commands/keys/keys.ts';
import { isSessionLock, withoutHeartbeat } from '../commands/locks/locks.ts';
import { isLongKey } from '../commands/size-limits.ts';
import { Execution } from '../execution/execution.ts';
import { decodeRequest, NO_PEERS, type PeerPort } from '../execution/forwarding-protocol.ts';
import {
  type PartitionCommand,
  type PartitionContext,
  PartitionMap,
} from '../execution/partition-map.ts';
import { RequestReceiver } from '../execution/request-receiver.ts';
import { ScriptGate } from '../execution/script-gate.ts';
import type { WaitingRequest } from '../execution/wait-queue.ts';
import { type CommandWork, NEW_TICKET, type Work } from '../execution/work.ts';
import { cancellableIdOf, sessionIdOf } from '../keyspace/grant.ts';
import { WaitClock } from '../partition/log-clock.ts';
import { Outcome, uncertain } from '../partition/outcome.ts';
import type { Partition } from '../partition/partition.ts';
import { type ErrorReply, error, NONE, OK, type Reply } from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import { Forwarder } from './forwarder.ts';
import { chooseReply, findOwnReplies } from './own-replies.ts';
import { isAcquisition } from './protocol-10.ts';
import { READ_ONLY, type Request, type RetryPolicy, retryPolicyOf } from './request.ts';
import { SessionLocks } from './session-locks.ts';
import { Transaction } from './transaction.ts';

/** Runs the commands of sessions. Some outcomes become ready only later. */
export interface RouterPort {
  /** Runs a command that has passed its arity check. */
  execute(session: SessionPort, command: PartitionCommand, args: readonly ByteString[]): Outcome;
  /** EXEC: runs the queue as one unit, unless a watched key has changed. Ends all watches. */
  executeTransaction(session: SessionPort, queue: readonly QueuedCommand[]): Outcome;
  /** WATCH: adds the keys to those that the session watches. */
  watch(session: SessionPort, keys: readonly ByteString[]): Outcome;
  /** UNWATCH, DISCARD, or the end of the session: ends all watches of the session. */
  unwatch(session: SessionPort): void;
  /** Returns whether the session holds locks that it acquired with `SESSION`. */
  holdsLocks(session: SessionPort): boolean;
  /** Called when the session has ended. Releases the locks that it acquired with `SESSION`. */
  releaseLocks(session: SessionPort): void;
}

export interface RouterOptions {
  /** Partition 0, which stores cluster-wide state, followed by the data partitions. */
  readonly partitions: readonly Partition[];
  readonly commands: CommandTable;
  readonly server: ServerPort;
  /** The wall-clock time of the turn, in ms since the Unix epoch. */
  readonly wallMs: () => number;
  /** Starts the node's turn if none is open, and sets the time of every partition. */
  readonly beginTurn: () => void;
  readonly turn: Turn;
  /** Defaults to a node without peers, which leads every partition. */
  readonly cluster?: PeerPort;
}

const CROSSSLOT = error("CROSSSLOT Keys in request don't hash to the same slot");
const TOO_MANY_WATCHED = error(`ERR more than ${limits.watchedKeyCountMax} keys are watched`);
const TOO_MANY_LONG_WATCHED = error(
  `ERR more than ${limits.watchedLongKeyCountMax} watched keys are longer than ` +
    `${limits.keyBytesMax} bytes`,
);

/**
 * Finds the partitions of a command, and has their leaders run it. If this node is the leader and
 * no earlier command is waiting, the command runs at once; otherwise the `Forwarder` queues it. A
 * single node is a cluster of one and takes the same path.
 */
export class Router implements RouterPort {
  readonly #options: RouterOptions;
  readonly #cluster: PeerPort;
  readonly #partitions: PartitionMap;
  readonly #execution: Execution;
  readonly #gate: ScriptGate;
  readonly #forwarder: Forwarder;
  readonly #receiver: RequestReceiver;
  readonly #sessionLocks: SessionLocks;
  readonly #clock = new WaitClock();
  /** Empty on a node without peers, which never repeats a command. */
  readonly #requestIdPrefix: ByteString;
  /** A node without peers only has ids for requests that wait. */
  #waitIdPrefix: ByteString | undefined;
  #requestCount = 0;
  #lastWatchId = 0;

  constructor(options: RouterOptions) {
    const { server, cluster = NO_PEERS } = options;
    const partitions = new PartitionMap(options.partitions, { ...options, cluster });
    const execution = new Execution({ ...options, partitions, nodeId: cluster.nodeId });
    const gate = new ScriptGate({
      meta: partitions.meta.partition,
      server,
      askMeta: (args, complete) => this.#forwarder.askMeta(args, complete),
      catchUpWithMeta: (done) => this.#forwarder.catchUp(partitions.meta, done),
      clock: this.#clock,
    });
    const { turn } = options;
    const parts = { cluster, partitions, execution, gate, turn, clock: this.#clock };
    this.#options = options;
    this.#cluster = cluster;
    this.#partitions = partitions;
    this.#execution = execution;
    this.#gate = gate;
    this.#forwarder = new Forwarder(parts);
    this.#receiver = new RequestReceiver(parts);
    this.#sessionLocks = new SessionLocks({
      turn,
      clock: this.#clock,
      submit: (request) => this.#forwarder.submit(request),
      catchUp: (...request) => this.#forwarder.catchUp(...request),
      isOpen: ({ id }) => server.sessions.find(id) !== undefined,
    });
    this.#requestIdPrefix = cluster === NO_PEERS ? '' : `${cluster.nodeId}:${cluster.startId}:`;
  }

  execute(session: SessionPort, command: PartitionCommand, args: readonly ByteString[]): Outcome {
    switch (command.runs) {
      case 'every': {
        const work = this.#workOf(session, args);
        const parts = this.#partitions.data.map((context) => ({ context, work }));
        return this.#submitAll(session, parts, retryPolicyOf(command), command.merge);
      }
      case 'cursor': {
        // SCAN visits the partitions one after another. The cursor identifies the next one.
        const count = this.#partitions.data.length;
        const next = cursorPartition(args, count);
        const context = this.#partitions.get(next.partition + 1);
        const work = this.#workOf(session, next.args);
        return this.#submit(session, { context, work, policy: retryPolicyOf(command) }, (reply) =>
          cursorReply(reply, next.partition, count),
        );
      }
      case 'meta': {
        const sessionContext = this.#execution.sessionContext(session, 'nothing');
        const prepared = prepareArguments(command, sessionContext, args);
        if ('kind' in prepared) return new Outcome(prepared);
        const outcome = this.#executeAt(this.#partitions.meta, session, command, prepared);
        return command.group === 'server' ? this.#untilCaughtUp(outcome) : outcome;
      }
      case 'keys':
      case 'channel': {
        const context = this.#partitions.findFor(command, args);
        if (context === undefined) return new Outcome(CROSSSLOT);
        const outcome = this.#executeAt(context, session, command, args);
        return command.name === 'kunlock'
          ? this.#sessionLocks.forgetReleased(session, args, outcome)
          : outcome;
      }
      default:
        return assertNever(command);
    }
  }

  executeTransaction(session: SessionPort, queue: readonly QueuedCommand[]): Outcome {
    const keys = session.watchedKeys.map(({ key }) => key);
    for (const { command, args } of queue) {
      if (command.runs === 'keys') keys.push(...(keysOf(command, args) ?? []));
    }
    const context = this.#partitions.findForKeys(keys);
    if (context === undefined) {
      this.unwatch(session);
      return new Outcome(CROSSSLOT);
    }
    this.#options.beginTurn();
    const transaction = new Transaction({
      context,
      session,
      queue,
      caller: this.#callerOf(session),
      execution: this.#execution,
      endWatches: (watchId) => this.#endWatches(context, session, watchId),
    });
    if (!this.#mayRunAtOnce(context, queue)) {
      const reply = transaction.prepareToForward();
      if (reply !== undefined) return new Outcome(reply);
      const outcome = new Outcome(NONE, 1);
      this.#forwarder.submit(transaction.requestFor(outcome));
      return outcome;
    }
    const outcome = transaction.runHere(this.#cluster.nodeId);
    const arrival = this.#forwarder.arrive();
    outcome.onLoss((loss, reason) =>
      this.#forwarder.recover(transaction.requestFor(outcome), arrival, loss, reason),
    );
    return outcome;
  }

  watch(session: SessionPort, keys: readonly ByteString[]): Outcome {
    const { db, watchedKeys } = session;
    if (watchedKeys.length + keys.length > limits.watchedKeyCountMax) {
      return new Outcome(TOO_MANY_WATCHED);
    }
    const all = [...watchedKeys.map(({ key }) => key), ...keys];
    if (keys.some(isLongKey) && all.filter(isLongKey).length > limits.watchedLongKeyCountMax) {
      return new Outcome(TOO_MANY_LONG_WATCHED);
    }
    const known = new Set(watchedKeys.filter((each) => each.db === db).map(({ key }) => key));
    if (watchedKeys.length === 0) this.#lastWatchId += 1;
    const watchId = watchedKeys[0]?.watchId ?? this.#lastWatchId;
    const byPartition = new Map<PartitionContext, WatchedKey[]>();
    for (const key of keys) {
      const context = this.#partitions.findForKeys([key]);
      if (context === undefined || known.has(key)) continue;
      known.add(key);
      const watched = { db, key, watchId };
      watchedKeys.push(watched);
      const others = byPartition.get(context);
      if (others === undefined) byPartition.set(context, [watched]);
      else others.push(watched);
    }
    if (byPartition.size === 0) return new Outcome(OK);
    const parts = [...byPartition].map(([context, added]) => {
      const work: Work = { kind: 'watch', watchId, db, keys: added.map(({ key }) => key) };
      return { context, work };
    });
    return this.#submitAll(session, parts, READ_ONLY, (replies) => {
      for (const [at, added] of [...byPartition.values()].entries()) {
        const reply = replies[at];
        if (reply?.kind === 'integer')
          for (const each of added) each.sinceIndex = Number(reply.value);
      }
      return OK;
    });
  }

  unwatch(session: SessionPort): void {
    const contexts = new Set(
      session.watchedKeys.map(({ key }) => this.#partitions.findForKeys([key])),
    );
    const watchId = session.watchedKeys[0]?.watchId ?? 0;
    session.watchedKeys.length = 0;
    for (const context of contexts) {
      if (context !== undefined) this.#endWatches(context, session, watchId);
    }
  }

  holdsLocks(session: SessionPort): boolean {
    return this.#sessionLocks.holds(session);
  }

  releaseLocks(session: SessionPort): void {
    this.#sessionLocks.releaseAll(session);
  }

  /** @throws FencepostError `DATA_DAMAGED` if the body isn't a request */
  receiveRequest(fromNodeId: number, body: Buffer): void {
    this.#receiver.receive(fromNodeId, decodeRequest(body));
  }

  /** @throws FencepostError `DATA_DAMAGED` if the body isn't a reply */
  receiveReply(fromNodeId: number, body: Buffer): void {
    this.#forwarder.receive(fromNodeId, body);
  }

  /** Called when the link to a node breaks. Requests and replies in flight may be lost. */
  linkDown(nodeId: number): void {
    this.#receiver.linkDown(nodeId);
    this.#forwarder.linkDown(nodeId);
  }

  /**
   * Retries the commands that are waiting. Called at the end of every turn, because a partition may
   * have a new leader, or its replica here may have applied more entries.
   */
  leadersChanged(): void {
    this.#execution.leadersChanged();
    this.#receiver.pump();
    this.#forwarder.pump();
  }

  /** Returns the requests that wait for keys of a partition, in no particular order. */
  waitingIn(partition: number): readonly WaitingRequest[] {
    return this.#partitions.get(partition).queue.all;
  }

  /** The number of requests that wait for keys of partitions led here, and the longest wait. */
  get waiting(): PartitionContext['waiting'] {
    const all = this.#partitions.data.map(({ waiting }) => waiting);
    return {
      count: all.reduce((sum, { count }) => sum + count, 0),
      longestMs: Math.max(...all.map(({ longestMs }) => longestMs)),
    };
  }

  /** Runs the waiting commands whose keys have changed. Called before a turn ends. */
  serveWaiters(): void {
    this.#execution.serveWaiters();
  }

  /** Replies to the commands whose deadline has passed. Called about every 50 ms. */
  tick(nowMs: number): void {
    this.#clock.advance(nowMs);
    this.#forwarder.waits.endLate();
    this.#sessionLocks.tick(nowMs);
    if (this.#cluster === NO_PEERS) return;
    this.#forwarder.tick();
    this.#receiver.tick();
    this.#execution.tick();
    this.#receiver.pump();
  }

  #executeAt(
    context: PartitionContext,
    session: SessionPort,
    command: PartitionCommand,
    args: readonly ByteString[],
  ): Outcome {
    const waitMsMax = command.wait?.msMaxOf(args);
    if (waitMsMax !== undefined || isSessionLock(command, args)) {
      return this.#requestLock(context, session, command, args, waitMsMax);
    }
    this.#options.beginTurn();
    const requestId = this.#createRequestId(command, args);
    const runsAtOnce =
      this.#forwarder.mayRunAtOnce(context) &&
      (command.group !== 'scripting' || this.#gate.isOpen(command.name, args));
    if (!runsAtOnce) {
      const own = findOwnReplies(this.#execution, session, [{ command, args }]);
      if ('kind' in own) return new Outcome(own);
      const work = this.#workOf(session, args, requestId);
      const request = { context, work, policy: retryPolicyOf(command, requestId) };
      return this.#submit(session, request, (reply) => chooseReply(own[0], reply));
    }
    if (context.queue.size > 0) this.#execution.serveFirst(context, [{ db: session.db, args }]);
    context.enter(session, session.db, 'nothing', requestId, this.#cluster.nodeId, false);
    const outcome = this.#execution.runCommand(context, command, args);
    // Without peers, no other leader could run the command.
    if (!outcome.ready && this.#cluster !== NO_PEERS) {
      this.#recoverIfLost(outcome, context, session, command, args, requestId);
    }
    return outcome;
  }

  /** Runs a command of the node itself on the leader of partition 0. */
  askMeta(args: readonly ByteString[], complete: (reply: Reply) => void): void {
    this.#forwarder.askMeta(args, complete);
  }

  /** Waits until this node's replica of a partition is up to date; see `Forwarder.catchUp`. */
  catchUp(partition: number, done: (failure?: ErrorReply) => void): void {
    this.#options.beginTurn();
    this.#forwarder.catchUp(this.#partitions.get(partition), done);
  }

  /**
   * Delays the reply to an ACL command until this node knows the same users as the leader that ran
   * it. Otherwise, a client could create a user and then fail to log in.
   */
  #untilCaughtUp(outcome: Outcome): Outcome {
    const { meta } = this.#partitions;
    if (outcome.ready || meta.partition.ready) return outcome;
    const delayed = new Outcome(NONE, 1);
    outcome.onReady(() => {
      const { reply } = outcome;
      if (reply.kind === 'error') delayed.replace(reply);
      else this.#forwarder.catchUp(meta, () => delayed.replace(reply));
    });
    return delayed;
  }

  /**
   * Runs a command that may wait for its keys to change, or whose lock is released when the
   * connection closes.
   *
   * @param msMax how long the command waits; undefined if it doesn't
   */
  #requestLock(
    context: PartitionContext,
    session: SessionPort,
    command: PartitionCommand,
    args: readonly ByteString[],
    msMax: number | undefined,
  ): Outcome {
    const { server, beginTurn } = this.#options;
    this.#requestCount += 1;
    this.#waitIdPrefix ??= this.#requestIdPrefix || `0:${server.randomSeed().toString(36)}:`;
    const id = this.#waitIdPrefix + this.#requestCount.toString(36);
    const isForSession = isSessionLock(command, args);
    const requestId = isForSession ? sessionIdOf(id) : cancellableIdOf(id);
    const forLeader = isForSession ? withoutHeartbeat(args) : args;
    const work = {
      ...this.#workOf(session, forLeader, requestId),
      ...(msMax !== undefined && { ticket: NEW_TICKET }),
    };
    const outcome = new Outcome(NONE, 1);
    const send = (reply: Reply): void => outcome.replace(reply);
    const lock = { session, context, work, needsHeartbeats: forLeader.length < args.length };
    const complete = isForSession ? this.#sessionLocks.request(lock, send) : send;
    if (typeof complete === 'object') return new Outcome(complete);
    // A lock stores the id, so a second attempt recognizes it. A list element doesn't.
    const isLock = command.name === 'klock' || command.name === 'kmlock';
    const policy = retryPolicyOf(command, isLock ? requestId : '');
    beginTurn();
    const request = { context, work, policy, connectionId: session.id, complete };
    if (msMax === undefined) this.#forwarder.submit(request);
    else outcome.wait = this.#forwarder.waits.add(request, keysOf(command, args) ?? [], msMax);
    return outcome;
  }

  /**
   * Queues the command again if its outcome is lost. Allocates little, because this is called for
   * almost every command, but few outcomes are lost.
   */
  #recoverIfLost(
    outcome: Outcome,
    context: PartitionContext,
    session: SessionPort,
    command: PartitionCommand,
    args: readonly ByteString[],
    requestId: ByteString,
  ): void {
    const { db } = session;
    const arrival = this.#forwarder.arrive();
    const ownReply = command.runs === 'channel' ? outcome.reply : undefined;
    outcome.onLoss((loss, reason) => {
      const work = { ...this.#workOf(session, args, requestId), db };
      const policy = retryPolicyOf(command, requestId);
      const complete = (reply: Reply): void => outcome.replace(chooseReply(ownReply, reply));
      const request = { context, work, policy, connectionId: session.id, complete };
      this.#forwarder.recover(request, arrival, loss, reason);
    });
  }

  #endWatches(context: PartitionContext, { id }: SessionPort, watchId: number): void {
    const work: Work = { kind: 'unwatch', watchId };
    const complete = (): void => undefined;
    this.#forwarder.submit({ context, work, policy: READ_ONLY, connectionId: id, complete });
  }

  /** Has the leader run the work. `convert` turns its reply into the session's reply. */
  #submit(
    { id: connectionId }: SessionPort,
    { context, work, policy }: Pick<Request, 'context' | 'work' | 'policy'>,
    convert: (reply: Reply) => Reply,
  ): Outcome {
    const outcome = new Outcome(NONE, 1);
    const complete = (reply: Reply): void => outcome.replace(convert(reply));
    this.#options.beginTurn();
    this.#forwarder.submit({ context, work, policy, connectionId, complete });
    return outcome;
  }

  /** Has several leaders run work, and merges their replies in the order of the parts. */
  #submitAll(
    { id: connectionId }: SessionPort,
    parts: readonly Pick<Request, 'context' | 'work'>[],
    policy: RetryPolicy,
    merge: (replies: readonly Reply[]) => Reply,
  ): Outcome {
    const outcome = new Outcome(NONE, 1);
    const replies: Reply[] = parts.map(() => NONE);
    let missingCount = parts.length;
    this.#options.beginTurn();
    for (const [at, { context, work }] of parts.entries()) {
      const complete = (reply: Reply): void => {
        replies[at] = reply;
        missingCount -= 1;
        if (missingCount === 0) outcome.replace(findError(replies, policy) ?? merge(replies));
      };
      this.#forwarder.submit({ context, work, policy, connectionId, complete });
    }
    return outcome;
  }

  #mayRunAtOnce(context: PartitionContext, queue: readonly QueuedCommand[]): boolean {
    if (!this.#forwarder.mayRunAtOnce(context)) return false;
    return queue.every(
      ({ command, args }) => command.group !== 'scripting' || this.#gate.isOpen(command.name, args),
    );
  }

  #workOf(session: SessionPort, args: readonly ByteString[], requestId = ''): CommandWork {
    const { db } = session;
    return { kind: 'command', caller: this.#callerOf(session), db, requestId, args };
  }

  /** Describes the client to the node that runs its command. Truncates long client names. */
  #callerOf(session: SessionPort): Caller {
    const { peerAddress, name, account, protocol, noTouch, author } = session;
    return {
      peerAddress,
      name: name.slice(0, limits.forwardedNameBytesMax),
      account,
      protocol,
      noTouch,
      author,
    };
  }

  /** Returns '' unless the command needs an id because the cluster has no receipts yet. */
  #createRequestId(command: Command, args: readonly ByteString[]): ByteString {
    if (this.#requestIdPrefix === '' || this.#forwarder.usesReceipts) return '';
    if (!isAcquisition(command, args)) return '';
    this.#requestCount += 1;
    return this.#requestIdPrefix + this.#requestCount.toString(36);
  }
}

/**
 * Returns the error for a command that ran in several partitions, if any of them failed. If only
 * some of them may have made a change, the outcome of the command is uncertain.
 */
function findError(replies: readonly Reply[], { mutates }: RetryPolicy): ErrorReply | undefined {
  const errors = replies.filter((reply) => reply.kind === 'error');
  const [first] = errors;
  if (first === undefined) return undefined;
  const unclear = errors.find(({ text }) => text.startsWith('UNCERTAIN '));
  if (unclear !== undefined) return unclear;
  const down = errors.find(({ text }) => text.startsWith('CLUSTERDOWN '));
  if (down === undefined || !mutates || errors.length === replies.length) return down ?? first;
  return uncertain('some partitions had no leader');
}
