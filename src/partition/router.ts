import type { ByteString } from '../base/byte-string.ts';
import { assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { isLongKey } from '../commands/arguments.ts';
import { type Command, type CommandTable, keysOf, prepareArguments } from '../commands/command.ts';
import { selectDatabase } from '../commands/connection.ts';
import {
  NOTHING_WRITTEN,
  type QueuedCommand,
  type Sender,
  type ServerPort,
  type SessionPort,
  stepsOf,
  timeLimitReply,
} from '../commands/context.ts';
import { cursorPartition, cursorReply } from '../commands/keys.ts';
import { isSessionLock } from '../commands/locks.ts';
import { cancellableIdOf, sessionIdOf } from '../keyspace/lease.ts';
import {
  array,
  type ErrorReply,
  error,
  NONE,
  NULL,
  NULL_ARRAY,
  OK,
  type Reply,
  replyBytes,
} from '../resp/reply.ts';
import { Execution, hold, replyTooLong } from './execution.ts';
import {
  isAcquisition,
  READ_ONLY,
  type RetryPolicy,
  retryPolicyOf,
  retryPolicyOfQueue,
} from './forward-queue.ts';
import { Forwarder } from './forwarder.ts';
import {
  type CommandWork,
  decodeRequest,
  type ForwardedCommand,
  NEW_TICKET,
  NO_PEERS,
  type PeerPort,
  type Work,
} from './forwarding-protocol.ts';
import { WaitClock } from './log-clock.ts';
import { Outcome, uncertain } from './outcome.ts';
import type { Partition } from './partition.ts';
import { type PartitionCommand, type PartitionContext, PartitionMap } from './partition-map.ts';
import { RequestReceiver } from './request-receiver.ts';
import { ScriptGate } from './script-gate.ts';
import { SessionLocks } from './session-locks.ts';
import type { Turn } from './turn.ts';
import type { WaitingRequest } from './wait-queue.ts';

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
  /** Empty on a node without peers, which never retries a command. */
  readonly #requestIdPrefix: ByteString;
  /** A node without peers only has ids for requests that wait. */
  #waitIdPrefix: ByteString | undefined;
  #requestCount = 0;

  constructor(options: RouterOptions) {
    const { server, cluster = NO_PEERS } = options;
    const partitions = new PartitionMap(options.partitions, options);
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
      submit: (...request) => this.#forwarder.submit(...request),
      isOpen: ({ id }) => server.sessions.find(id) !== undefined,
    });
    this.#requestIdPrefix = cluster === NO_PEERS ? '' : `${cluster.nodeId}:${cluster.startId}:`;
  }

  execute(session: SessionPort, command: PartitionCommand, args: readonly ByteString[]): Outcome {
    switch (command.runs) {
      case 'every': {
        const work = this.#workOf(session, args, '');
        const requests = this.#partitions.data.map((context) => ({ context, work }));
        return this.#submitAll(requests, retryPolicyOf(command, ''), command.merge);
      }
      case 'cursor': {
        // SCAN visits the partitions one after another. The cursor identifies the next one.
        const count = this.#partitions.data.length;
        const next = cursorPartition(args, count);
        const context = this.#partitions.get(next.partition + 1);
        const work = this.#workOf(session, next.args, '');
        return this.#submit(context, work, retryPolicyOf(command, ''), (reply) =>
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
    return this.#mayRunAtOnce(context, queue)
      ? this.#runQueueHere(context, session, queue)
      : this.#forwardQueue(context, session, queue);
  }

  watch(session: SessionPort, keys: readonly ByteString[]): Outcome {
    const { db, id: sessionId, watchedKeys } = session;
    if (watchedKeys.length + keys.length > limits.watchedKeyCountMax) {
      return new Outcome(TOO_MANY_WATCHED);
    }
    const all = [...watchedKeys.map(({ key }) => key), ...keys];
    if (keys.some(isLongKey) && all.filter(isLongKey).length > limits.watchedLongKeyCountMax) {
      return new Outcome(TOO_MANY_LONG_WATCHED);
    }
    const known = new Set(watchedKeys.filter((each) => each.db === db).map(({ key }) => key));
    const byPartition = new Map<PartitionContext, ByteString[]>();
    for (const key of keys) {
      const context = this.#partitions.findForKeys([key]);
      if (context === undefined || known.has(key)) continue;
      known.add(key);
      watchedKeys.push({ db, key });
      const others = byPartition.get(context);
      if (others === undefined) byPartition.set(context, [key]);
      else others.push(key);
    }
    if (byPartition.size === 0) return new Outcome(OK);
    const requests = [...byPartition].map(([context, added]) => {
      const work: Work = { kind: 'watch', sessionId, db, keys: added };
      return { context, work };
    });
    return this.#submitAll(requests, READ_ONLY, () => OK);
  }

  unwatch(session: SessionPort): void {
    const contexts = new Set(
      session.watchedKeys.map(({ key }) => this.#partitions.findForKeys([key])),
    );
    session.watchedKeys.length = 0;
    for (const context of contexts) {
      if (context !== undefined) this.#endWatches(context, session.id);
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
  serveWaiting(): void {
    this.#execution.serveWaiting();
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
      const own = this.#findOwnReplies(session, [{ command, args }]);
      if ('kind' in own) return new Outcome(own);
      const work = this.#workOf(session, args, requestId);
      return this.#submit(context, work, retryPolicyOf(command, requestId), (reply) =>
        chooseReply(own[0], reply),
      );
    }
    if (context.queue.size > 0) this.#execution.serveFirst(context, [{ db: session.db, args }]);
    const outcome = this.#execution.runCommand(context, session, command, args, requestId);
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
    const work = {
      ...this.#workOf(session, args, requestId),
      ...(msMax !== undefined && { ticket: NEW_TICKET }),
    };
    const answered = isForSession && this.#sessionLocks.request(session, context, work);
    if (typeof answered === 'object') return new Outcome(answered);
    const outcome = new Outcome(NONE, 1);
    const policy = { idempotent: isAcquisition(command, args), mutates: true };
    const complete = (reply: Reply): void => {
      if (answered !== false) answered(reply);
      outcome.replace(reply);
    };
    beginTurn();
    if (msMax === undefined) {
      this.#forwarder.submit(context, work, policy, complete);
    } else {
      outcome.wait = this.#forwarder.waits.add(
        { context, work, policy, complete },
        keysOf(command, args) ?? [],
        msMax,
      );
    }
    return outcome;
  }

  /**
   * Forwards the command if its outcome is lost. Allocates little, because this is called for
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
    const { db, protocol } = session;
    const arrival = this.#forwarder.arrive();
    const ownReply = command.runs === 'channel' ? outcome.reply : undefined;
    outcome.onLoss((loss, reason) => {
      const sender = this.#senderOf(session);
      const work: Work = { kind: 'command', sender, db, protocol, requestId, args };
      const policy = retryPolicyOf(command, requestId);
      const complete = (reply: Reply): void => outcome.replace(chooseReply(ownReply, reply));
      this.#forwarder.recover(context, { work, policy, arrival, complete }, { loss, reason });
    });
  }

  /**
   * Runs a transaction here at once: all of its commands in order, including those that affect only
   * the session.
   */
  #runQueueHere(
    context: PartitionContext,
    session: SessionPort,
    queue: readonly QueuedCommand[],
  ): Outcome {
    const { db, protocol, id: sessionId } = session;
    const watchedCount = session.watchedKeys.length;
    session.watchedKeys.length = 0;
    const { nodeId } = this.#cluster;
    if (context.queue.size > 0) {
      this.#execution.serveFirst(context, splitQueue(queue, db).forwarded);
    }
    if (!this.#execution.takeWatches(context, { nodeId, sessionId }, watchedCount)) {
      const aborted = hold(context, NULL_ARRAY);
      // Nothing has run, so the reply is still true if this node stops leading.
      aborted.onLoss(() => aborted.replace(NULL_ARRAY));
      return aborted;
    }
    this.#showQueue(session, queue);
    const outcome = this.#execution.runTransaction(context, queue, () => session);
    const first = outcome.reply;
    if (first.kind !== 'array') {
      session.db = db;
      return outcome;
    }
    const selectedDb = session.db;
    const arrival = this.#forwarder.arrive();
    const sender = this.#senderOf(session);
    outcome.onLoss((loss, reason) => {
      // The commands that affect only the session don't run again.
      const { forwarded, local } = splitQueue(queue, db);
      const localReplies = new Map([...local.keys()].map((at) => [at, first.items[at] ?? NULL]));
      const own = queue.map(({ command }, at) =>
        command.runs === 'channel' ? first.items[at] : undefined,
      );
      const kind = 'transaction';
      const work: Work = { kind, sender, protocol, sessionId, watchedCount, queue: forwarded };
      const policy = retryPolicyOfQueue(queue, watchedCount);
      const complete = (reply: Reply): void => {
        if (reply.kind !== 'array' && session.db === selectedDb) session.db = db;
        outcome.replace(chooseReplies(own, joinReplies(reply, localReplies)));
      };
      this.#forwarder.recover(context, { work, policy, arrival, complete }, { loss, reason });
    });
    return outcome;
  }

  /** Has the leader run a transaction, except for the commands that affect only the session. */
  #forwardQueue(
    context: PartitionContext,
    session: SessionPort,
    queue: readonly QueuedCommand[],
  ): Outcome {
    this.#showQueue(session, queue);
    const { db, protocol, id: sessionId } = session;
    const watchedCount = session.watchedKeys.length;
    session.watchedKeys.length = 0;
    const { forwarded, local } = splitQueue(queue, db);
    const localReplies = new Map<number, Reply>();
    // Without watched keys, the transaction runs unless it fails as a whole. Apply its effects on
    // the session now, because the session's next commands depend on them.
    if (watchedCount === 0) {
      const refusal = this.#runLocal(session, local, localReplies, NOTHING_WRITTEN);
      if (refusal !== undefined) {
        session.db = db;
        return new Outcome(refusal);
      }
    }
    const selectedDb = session.db;
    if (forwarded.length === 0 && watchedCount === 0) {
      return new Outcome(joinReplies(array([]), localReplies));
    }
    const ownReplies = this.#findOwnReplies(session, queue);
    if ('kind' in ownReplies) {
      session.db = db;
      if (watchedCount > 0) this.#endWatches(context, sessionId);
      return new Outcome(ownReplies);
    }
    const sender = this.#senderOf(session);
    const kind = 'transaction';
    const work: Work = { kind, sender, protocol, sessionId, watchedCount, queue: forwarded };
    const policy = retryPolicyOfQueue(queue, watchedCount);
    return this.#submit(context, work, policy, (reply) => {
      // The session may have selected another database in the meantime.
      if (reply.kind === 'error' && session.db === selectedDb) session.db = db;
      if (watchedCount > 0 && reply.kind === 'error') this.#endWatches(context, sessionId);
      const isOpen = this.#options.server.sessions.find(sessionId) !== undefined;
      if (watchedCount > 0 && reply.kind === 'array' && isOpen) {
        const refusal = this.#runLocal(session, local, localReplies, WRITTEN);
        if (refusal !== undefined) return refusal;
      }
      return chooseReplies(ownReplies, joinReplies(reply, localReplies));
    });
  }

  /** Shows a transaction to monitoring clients, before the commands that its scripts run. */
  #showQueue({ db, peerAddress }: SessionPort, queue: readonly QueuedCommand[]): void {
    const { monitors } = this.#options.server.observer;
    if (!monitors.isActive) return;
    const source = { db, peerAddress };
    for (const { command, args } of queue) {
      if (command.name === 'select') selectDatabase(source, args[1] ?? '');
      monitors.show(source, command, args);
    }
  }

  /**
   * Runs the commands of a transaction that affect only its session, with their own time limit.
   *
   * @param replies receives their replies, by position in the transaction
   * @param consequence what happened to the other commands, for the error message
   * @returns the error that stopped them, if any
   */
  #runLocal(
    session: SessionPort,
    queue: SplitQueue['local'],
    replies: Map<number, Reply>,
    consequence: string,
  ): ErrorReply | undefined {
    const context = this.#execution.sessionContext(session, 'transaction');
    const { timeLimit } = context.server;
    let bytes = 0;
    timeLimit.begin();
    try {
      const run = this.#execution.observed();
      for (const [at, queued] of queue) {
        const { command, args } = queued;
        if (command.runs !== 'session') continue;
        timeLimit.step(stepsOf(command));
        const reply = run(session, queued, () => command.execute(context, args));
        replies.set(at, reply);
        bytes += replyBytes(reply);
        if (bytes > limits.replyBytesMax) return replyTooLong(consequence);
      }
    } catch (thrown) {
      return timeLimitReply(thrown, consequence);
    }
    return undefined;
  }

  /**
   * Returns the replies that only this node can compute, by position in the queue: PUBLISH returns
   * the number of subscribers on this node. Returns an error if that takes too long.
   */
  #findOwnReplies(
    session: SessionPort,
    queue: readonly QueuedCommand[],
  ): readonly (Reply | undefined)[] | ErrorReply {
    const context = this.#execution.sessionContext(session, 'nothing');
    context.server.timeLimit.begin();
    try {
      return queue.map(({ command, args }) =>
        command.runs === 'channel' ? command.localReply(context, args) : undefined,
      );
    } catch (thrown) {
      return timeLimitReply(thrown);
    }
  }

  #endWatches(context: PartitionContext, sessionId: number): void {
    this.#forwarder.submit(context, { kind: 'unwatch', sessionId }, READ_ONLY, () => undefined);
  }

  /**
   * Forwards the work to its leader. `convert` turns the leader's reply into the session's reply.
   */
  #submit(
    context: PartitionContext,
    work: Work,
    policy: RetryPolicy,
    convert: (reply: Reply) => Reply,
  ): Outcome {
    const outcome = new Outcome(NONE, 1);
    this.#options.beginTurn();
    this.#forwarder.submit(context, work, policy, (reply) => outcome.replace(convert(reply)));
    return outcome;
  }

  /** Forwards work to several leaders and merges their replies in the order of the requests. */
  #submitAll(
    requests: readonly { readonly context: PartitionContext; readonly work: Work }[],
    policy: RetryPolicy,
    merge: (replies: readonly Reply[]) => Reply,
  ): Outcome {
    const outcome = new Outcome(NONE, 1);
    const replies: Reply[] = requests.map(() => NONE);
    let missingCount = requests.length;
    this.#options.beginTurn();
    for (const [at, { context, work }] of requests.entries()) {
      this.#forwarder.submit(context, work, policy, (reply) => {
        replies[at] = reply;
        missingCount -= 1;
        if (missingCount > 0) return;
        outcome.replace(findError(replies, policy) ?? merge(replies));
      });
    }
    return outcome;
  }

  #mayRunAtOnce(context: PartitionContext, queue: readonly QueuedCommand[]): boolean {
    if (!this.#forwarder.mayRunAtOnce(context)) return false;
    return queue.every(
      ({ command, args }) => command.group !== 'scripting' || this.#gate.isOpen(command.name, args),
    );
  }

  #workOf(session: SessionPort, args: readonly ByteString[], requestId: ByteString): CommandWork {
    const { db, protocol } = session;
    return { kind: 'command', sender: this.#senderOf(session), db, protocol, requestId, args };
  }

  /** Describes the client to the node that runs its command. Truncates long client names. */
  #senderOf(session: SessionPort): Sender {
    const { peerAddress, name, noTouch, account } = session;
    return {
      peerAddress,
      name: name.slice(0, limits.forwardedNameBytesMax),
      noTouch,
      origin: session.origin,
      account,
      isRestricted: account.permissions !== undefined,
    };
  }

  /** Returns '' for a command that can't be retried after its outcome is lost. */
  #createRequestId(command: Command, args: readonly ByteString[]): ByteString {
    if (this.#requestIdPrefix === '' || !isAcquisition(command, args)) return '';
    this.#requestCount += 1;
    return this.#requestIdPrefix + this.#requestCount.toString(36);
  }
}

/**
 * Added to the error message if a transaction's session commands fail after its partition has run
 * the others.
 */
const WRITTEN = 'its writes were applied';

/** The queue of a transaction, split by where its commands run. */
interface SplitQueue {
  /**
   * The partition's commands, in order, each with the database that a preceding SELECT has chosen.
   */
  readonly forwarded: readonly ForwardedCommand[];
  /** The session's own commands (SELECT, PING, CLIENT…), by position in the queue. */
  readonly local: ReadonlyMap<number, QueuedCommand>;
}

function splitQueue(queue: readonly QueuedCommand[], db: number): SplitQueue {
  const forwarded: ForwardedCommand[] = [];
  const local = new Map<number, QueuedCommand>();
  const selecting = { db };
  for (const [at, queued] of queue.entries()) {
    const { command, args } = queued;
    if (command.runs !== 'session') {
      forwarded.push({ db: selecting.db, args });
      continue;
    }
    if (command.name === 'select') selectDatabase(selecting, args[1] ?? '');
    local.set(at, queued);
  }
  return { forwarded, local };
}

/** Inserts the replies to the session's own commands into those from the partition. */
function joinReplies(reply: Reply, localReplies: ReadonlyMap<number, Reply>): Reply {
  if (reply.kind !== 'array' || localReplies.size === 0) return reply;
  const items: Reply[] = [];
  const remaining = reply.items[Symbol.iterator]();
  for (let at = 0; at < reply.items.length + localReplies.size; at += 1) {
    items.push(localReplies.get(at) ?? remaining.next().value ?? NULL);
  }
  return array(items);
}

/** Returns this node's own reply, unless it has none or the leader returned an error. */
function chooseReply(own: Reply | undefined, reply: Reply): Reply {
  return own === undefined || reply.kind === 'error' ? reply : own;
}

function chooseReplies(own: readonly (Reply | undefined)[], reply: Reply): Reply {
  if (reply.kind !== 'array' || own.every((each) => each === undefined)) return reply;
  return array(reply.items.map((item, at) => chooseReply(own[at], item)));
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
