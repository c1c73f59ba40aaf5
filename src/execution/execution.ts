import type { ByteString } from '../base/byte-string.ts';
import { assert, assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { type CommandTable, keysOf } from '../commands/command.ts';
import {
  type Caller,
  isRefused,
  type KeyContext,
  mayAddData,
  NOTHING_WRITTEN,
  OUT_OF_HEAP,
  OUT_OF_MEMORY,
  outOfMemory,
  type QueuedCommand,
  type Rollback,
  type ServerPort,
  type SessionContext,
  type SessionPort,
  STOPPED,
  stepsOf,
  timeLimitReply,
} from '../commands/context.ts';
import { deletedAccount } from '../commands/users/users.ts';
import { findOwnerOfRequest } from '../keyspace/holders.ts';
import { Outcome, reportDroppedAsUnknown } from '../partition/outcome.ts';
import type { ReceiptOrder } from '../partition/receipts.ts';
import {
  array,
  type ErrorReply,
  error,
  integer,
  NULL_ARRAY,
  OK,
  type Reply,
  replyBytes,
} from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Worker } from '../scheduler/work-queue.ts';
import {
  isPartitionCommand,
  type PartitionCommand,
  type PartitionContext,
  type PartitionMap,
} from './partition-map.ts';
import { RedlockDetector } from './redlock-detector.ts';
import type { KeyQueue, WaitingRequest } from './wait-queue.ts';
import { type Watched, type Watcher, WatchRegistry } from './watch-registry.ts';
import {
  type CommandWork,
  commandsOf,
  type ForwardedCommand,
  NEW_TICKET,
  type Work,
} from './work.ts';

export interface ExecutionOptions {
  readonly nodeId: number;
  readonly partitions: PartitionMap;
  readonly server: ServerPort;
  readonly commands: CommandTable;
  readonly turn: Turn;
  /** Starts the node's turn if none is open, and updates the time in every partition. */
  readonly beginTurn: () => void;
}

/** Work for a client that is connected to this node or another one. */
export interface Order {
  /** The client's node. */
  readonly nodeId: number;
  readonly work: Work;
  /** Set if the reply must be recoverable from the log. */
  readonly receipt?: ReceiptOrder | undefined;
}

/** The client of a transaction. */
interface TransactionSource {
  readonly caller: Caller;
  readonly nodeId: number;
  /** Set if the queue includes the commands that use the session. */
  readonly session?: SessionPort;
}

/** Without `db`, the command runs in the database that the session has selected. */
type TransactionCommand = QueuedCommand & { readonly db?: number };

const TOO_LARGE = error(
  `ERR the transaction would write more than ${limits.transactionEffectBytesMax} bytes; ` +
    'nothing was written',
);
const REPLY_TOO_LONG = replyTooLong(NOTHING_WRITTEN);
const TRANSACTION_OUT_OF_MEMORY = error(
  `EXECABORT Transaction discarded because of: ${OUT_OF_MEMORY.text}`,
);
const TRANSACTION_OUT_OF_HEAP = error(
  `EXECABORT Transaction discarded because of: ${OUT_OF_HEAP.text}`,
);
/** The limit of each error that rolls back a transaction, except for the time limit. */
const transactionLimits: ReadonlyMap<Reply, Rollback['limit']> = new Map([
  [TOO_LARGE, 'written_bytes'],
  [REPLY_TOO_LONG, 'reply_size'],
  [TRANSACTION_OUT_OF_MEMORY, 'maxmemory'],
  [TRANSACTION_OUT_OF_HEAP, 'maxmemory'],
]);
const TOO_MANY_WAITING = error(
  `ERR too many clients are waiting: the maximum is ${limits.waitingPerKeyMax} per key and ` +
    `${limits.waitingCountMax} per partition`,
);
const TOO_MANY_WATCHED = error(
  `ERR the clients of this node watch more than ${limits.forwardedWatchCountMax} keys in a ` +
    'partition that another node leads',
);

/**
 * Returns the error that replaces a very long reply. Nodes encode, send and decode each reply in
 * one step, so a very long one would block them.
 *
 * @param consequence what happened to the command's writes
 */
export function replyTooLong(consequence: string): ErrorReply {
  const text = `the reply is larger than ${limits.replyBytesMax} bytes`;
  return error(`ERR ${text}; ${consequence}`);
}

/** Returns the end of the error for a command that exceeds a limit. */
function remedyFor({ name }: PartitionCommand): string {
  return name === 'keys' ? 'use SCAN instead' : NOTHING_WRITTEN;
}

/**
 * Runs commands in the ready partitions that this node leads. The outcome of a command is held
 * until nothing that the command read or wrote can be lost. A command that exceeds the time limit
 * is rolled back.
 */
export class Execution {
  readonly #options: ExecutionOptions;
  readonly #server: ServerPort;
  readonly #meta: PartitionContext;
  readonly #watches: readonly WatchRegistry[];
  /** One per partition. Each is queued while `serveWaiters` has to continue in the next turn. */
  readonly #waiters: readonly Worker[];
  readonly #redlockDetector = new RedlockDetector();

  constructor(options: ExecutionOptions) {
    this.#options = options;
    this.#server = options.server;
    this.#meta = options.partitions.meta;
    this.#watches = options.partitions.all.map(
      ({ partition }) => new WatchRegistry(partition, options.nodeId),
    );
    this.#waiters = options.partitions.data.map((context) => {
      const worker: Worker = {
        isQueued: false,
        work: () => {
          if (!this.#serveChanged(context)) options.turn.enqueue(worker);
        },
      };
      return worker;
    });
  }

  /** Runs work whose session is on another node, or may have sent other commands meanwhile. */
  run(context: PartitionContext, order: Order): Outcome {
    const { work, receipt } = order;
    const { beginTurn, turn } = this.#options;
    beginTurn();
    this.serveFirst(context, commandsOf(work));
    const beganMicros = turn.begin();
    const { effectCount } = context.keyspace;
    const outcome = this.#runWork(context, order);
    if (outcome.ticket === undefined) this.#record(context, receipt, outcome, effectCount);
    const micros = Math.round(turn.readClock() - beganMicros);
    if (this.#server.timeLimit.isSubstantial) outcome.micros += micros;
    if (work.kind === 'command') this.#report(context, work, micros, outcome.reply);
    return outcome;
  }

  /** @param context as returned by `enter` */
  runCommand(
    context: PartitionContext,
    command: PartitionCommand,
    args: readonly ByteString[],
  ): Outcome {
    const { effectBytes: bytesBefore, effectCount } = context.keyspace;
    const reply = this.#execute(context, command, args);
    const changedBytes = context.keyspace.effectBytes - bytesBefore;
    const commandName = command.name;
    this.#redlockDetector.check(context, { commandName, args, reply, effectCount });
    const isEarly = this.#repliesEarly(context, command);
    const outcome =
      command.group === 'scripting'
        ? this.#holdWithMeta(context, reply, { isEarly })
        : withhold(context, reply, isEarly);
    outcome.micros = this.#options.turn.countStoring(changedBytes);
    return outcome;
  }

  /**
   * Runs queued commands as one unit, with one time limit for all of them. Rolls them back if they
   * would write more than fits in one log entry, or if their replies would take too much memory.
   */
  runTransaction(
    context: PartitionContext,
    queue: readonly TransactionCommand[],
    source: TransactionSource,
  ): Outcome {
    const keyspaces = [context.keyspace, this.#meta.keyspace];
    const savepoints = keyspaces.map((keyspace) => ({ keyspace, point: keyspace.savepoint() }));
    const bytesBefore = context.keyspace.effectBytes;
    this.#server.timeLimit.begin();
    let reply: Reply;
    try {
      reply = this.#runQueue(context, queue, source);
    } catch (thrown) {
      reply = timeLimitReply(thrown);
    }
    context.leave();
    this.#meta.leave();
    if (reply.kind === 'error') {
      for (const { keyspace, point } of savepoints) keyspace.rollback(point);
      const rollback = { limit: transactionLimits.get(reply) ?? 'time', refusal: reply };
      this.#server.observer.rolledBack(source.caller, rollback);
    }
    const changesMeta = queue.some(({ command }) => command.runs === 'meta');
    const outcome = this.#holdWithMeta(context, reply, { changesMeta });
    const changedBytes = context.keyspace.effectBytes - bytesBefore;
    outcome.micros = this.#options.turn.countStoring(changedBytes);
    return outcome;
  }

  /**
   * Serves the clients that wait for keys which have changed. Called at the end of each turn, so
   * that a release and the next grant share a log entry. If this takes too long, it continues in
   * the next turn, after other commands.
   */
  serveWaiters(): void {
    for (const waiter of this.#waiters) if (!waiter.isQueued) waiter.work();
    for (const { queue } of this.#options.partitions.data) if (queue.size > 0) queue.noteChanges();
  }

  /**
   * Serves the clients that wait for the keys of commands which are about to run. Otherwise, the
   * commands would overtake them.
   */
  serveFirst(context: PartitionContext, commands: readonly ForwardedCommand[]): void {
    const { queue, keyspace } = context;
    if (queue.size === 0) return;
    const untilMicros = this.#options.turn.begin() + limits.turnMicrosMax;
    for (const { db, args } of commands) {
      const command = this.#options.commands.find(args);
      for (const key of (command && keysOf(command, args)) ?? []) {
        const waiting = queue.find(db, key);
        if (waiting === undefined) continue;
        // Expires the lease if it is due.
        keyspace.peek(db, key);
        if (!this.#serveKey(context, waiting, untilMicros, false)) return;
      }
    }
  }

  /** Removes a session's watches. Returns whether all of its watched keys are unchanged. */
  takeWatches({ partition }: PartitionContext, watcher: Watcher, watched: Watched): boolean {
    return this.#watches[partition.id]?.take(watcher, watched) === true;
  }

  /** Removes all watches of a node that restarted or disconnected. */
  forgetNode(nodeId: number): void {
    for (const watches of this.#watches) watches.dropNode(nodeId);
    for (const { queue } of this.#options.partitions.all) queue.dropNode(nodeId);
  }

  tick(): void {
    for (const watches of this.#watches) watches.tick();
  }

  /** Called when a partition may have stopped leading. */
  leadersChanged(): void {
    for (const { queue } of this.#options.partitions.all) queue.loseIfDeposed();
  }

  sessionContext(session: SessionPort, within: KeyContext['within']): SessionContext {
    const server = this.#server;
    const { commands } = this.#options;
    return { session, caller: session, server, commands, meter: server.timeLimit, within };
  }

  /**
   * Returns a function that runs the commands of a transaction one after the other and reports each
   * to the observer. It reads the clock once per command.
   */
  observed(): (caller: Caller, queued: QueuedCommand, execute: () => Reply) => Reply {
    const { observer } = this.#server;
    let beganMicros = observer.micros();
    return (caller, { command, args }, execute) => {
      let reply: Reply = STOPPED;
      try {
        reply = execute();
      } finally {
        const endMicros = observer.micros();
        observer.commandDone(caller, command, args, endMicros - beganMicros, reply);
        beganMicros = endMicros;
      }
      return reply;
    };
  }

  /** @param effectCount the number of effects in this turn before the request ran */
  #record(
    { partition, keyspace }: PartitionContext,
    receipt: ReceiptOrder | undefined,
    { reply }: Outcome,
    effectCount: number,
  ): void {
    if (receipt === undefined) return;
    const hasEffects = keyspace.effectCount > effectCount;
    const { scriptsIndex } = this.#meta.partition;
    partition.receipts.record(receipt, { reply, hasEffects, scriptsIndex });
  }

  #runWork(context: PartitionContext, { nodeId, work, receipt }: Order): Outcome {
    const watches = this.#watches[context.partition.id];
    switch (work.kind) {
      case 'command': {
        const command = this.#options.commands.find(work.args);
        if (!isPartitionCommand(command)) return new Outcome(unknownHere(work.args));
        this.#enter(context, work, nodeId, false);
        if (work.ticket === undefined) return this.runCommand(context, command, work.args);
        return this.#runOrWait(context, { nodeId, work, receipt, ticket: work.ticket }, command);
      }
      case 'end-wait':
        return this.#endWait(context, work);
      case 'transaction':
        if (this.takeWatches(context, { nodeId, watchId: work.watchId }, work)) {
          return this.#runForwardedQueue(context, work, nodeId);
        }
        return withhold(context, NULL_ARRAY);
      case 'watch':
        if (watches?.add({ nodeId, watchId: work.watchId }, work.db, work.keys) === true) {
          return withhold(context, integer(context.partition.raft.lastIndex));
        }
        return new Outcome(TOO_MANY_WATCHED);
      case 'unwatch':
        watches?.drop({ nodeId, watchId: work.watchId });
        return new Outcome(OK);
      case 'read-index':
        return readIndex(context);
      default:
        return assertNever(work);
    }
  }

  /** Runs a command. If it returns nil, queues it until its keys change. */
  #runOrWait(
    context: PartitionContext,
    { nodeId, work, receipt, ticket }: Omit<WaitingRequest, 'command' | 'outcome'>,
    command: PartitionCommand,
  ): Outcome {
    const reply = this.#execute(context, command, work.args);
    if (reply.kind !== 'null' && reply.kind !== 'null-array') {
      return withhold(context, reply, this.#repliesEarly(context, command));
    }
    const { queue } = context;
    const outcome = new Outcome(reply, 1);
    outcome.ticket = ticket.term === NEW_TICKET.term ? queue.nextTicket() : ticket;
    const request = { nodeId, work, receipt, command, ticket: outcome.ticket, outcome };
    return queue.add(request) ? outcome : new Outcome(TOO_MANY_WAITING);
  }

  /**
   * Ends the wait of a request. It gets the reply nil, which is held like any other reply. If the
   * request has already got a lock, releases the lock, provided that `keys` contains it.
   */
  #endWait(
    context: PartitionContext,
    { requestId, db, keys }: Extract<Work, { readonly kind: 'end-wait' }>,
  ): Outcome {
    const { keyspace, partition, queue } = context;
    const request = queue.take(requestId);
    if (request !== undefined) {
      const { work, command, outcome } = request;
      this.#enter(context, work, request.nodeId, true);
      this.#server.timeLimit.begin();
      try {
        const reply = command.wait?.endReply?.(context, work.args);
        if (reply !== undefined) outcome.settle(reply);
      } catch (thrown) {
        outcome.settle(timeLimitReply(thrown));
      }
      context.leave();
      partition.withhold(outcome);
      // With keys, the client has disconnected.
      if (keys.length === 0) keyspace.history.counts.timeoutCount += 1;
    }
    for (const key of keys) {
      const lease = keyspace.peek(db, key);
      const owner = lease && findOwnerOfRequest(lease, requestId);
      if (lease !== undefined && owner !== undefined) keyspace.release(lease, owner);
    }
    return withhold(context, OK);
  }

  /** Returns false if requests are left for the next turn. */
  #serveChanged(context: PartitionContext): boolean {
    const { queue, partition } = context;
    if (queue.size === 0 || !partition.ready) return true;
    const untilMicros = this.#options.turn.readClock() + limits.turnMicrosMax;
    for (const changed of queue.changed) {
      if (!this.#serveKey(context, changed, untilMicros, true)) return false;
    }
    return true;
  }

  /**
   * Runs the requests that can succeed because their key has changed, in order. Serving has its own
   * time limit: if it depended on the rest of the turn, a busy node would never get to it.
   *
   * @param mayPause false if a newcomer runs next: the time then limits only the search
   * @returns false if it is over
   */
  #serveKey(
    context: PartitionContext,
    waiting: KeyQueue,
    untilMicros: number,
    mayPause: boolean,
  ): boolean {
    const { queue, partition } = context;
    const { beginTurn, turn } = this.#options;
    const findNext = (): WaitingRequest | undefined =>
      queue.findNext(waiting, () => turn.readClock() >= untilMicros);
    for (let next = findNext(); next !== undefined; next = findNext()) {
      // Reads the clock, because the next lease starts now.
      const isOver = turn.readClock() >= untilMicros;
      if ((isOver && mayPause) || partition.full) return false;
      beginTurn();
      const { work, command, outcome, ticket, receipt } = next;
      assert(isPartitionCommand(command), 'commands that wait run in a partition');
      queue.take(work.requestId);
      const { effectCount } = context.keyspace;
      this.#enter(context, work, next.nodeId, true);
      outcome.settle(this.#execute(context, command, work.args));
      this.#record(context, receipt, outcome, effectCount);
      outcome.isEarly = this.#repliesEarly(context, command);
      partition.withhold(outcome);
      const { nowMs, history } = context.keyspace;
      history.counts.waitMs.add(nowMs - ticket.sinceMs);
    }
    return queue.isChecked(waiting);
  }

  /**
   * Whether the reply to the command that has just run needn't wait for the disks. Reads always
   * wait: if a client caches a value that a power failure then undoes, nothing invalidates it.
   */
  #repliesEarly({ isEphemeral }: PartitionContext, { runs, flags }: PartitionCommand): boolean {
    return isEphemeral && runs === 'keys' && !flags.includes('readonly');
  }

  #enter(context: PartitionContext, work: CommandWork, nodeId: number, hasWaited: boolean): void {
    const caller = this.#withRules(work.caller);
    context.enter(caller, work.db, 'nothing', work.requestId, nodeId, hasWaited);
  }

  /** `ScriptGate` ensures that this node knows the rules that the client's node knew. */
  #withRules(caller: Caller): Caller {
    const { name, permissions } = caller.account;
    if (permissions === undefined) return caller;
    return { ...caller, account: this.#server.users.find(name) ?? deletedAccount(name) };
  }

  #report(
    { partition }: PartitionContext,
    { caller, args }: Extract<Work, { readonly kind: 'command' }>,
    micros: number,
    reply: Reply,
  ): void {
    if (caller.peerAddress === '') return;
    const command = this.#options.commands.find(args);
    if (command === undefined) return;
    const { observer } = this.#server;
    const isFurtherPart = command.runs === 'every' && partition.id > 1;
    if (isFurtherPart) observer.partitionDone(caller, command, args, micros);
    else observer.commandDone(caller, command, args, micros, reply);
  }

  /** Runs the command for which the context was entered. Rolls it back if it exceeds a limit. */
  #execute(
    context: PartitionContext,
    command: PartitionCommand,
    args: readonly ByteString[],
  ): Reply {
    const { keyspace } = context;
    const savepoint = keyspace.savepoint();
    const needsReserve = keyspace.isFull && mayAddData(command);
    this.#server.timeLimit.begin();
    let refusal = outOfMemory(keyspace);
    let limit: Rollback['limit'] = 'maxmemory';
    try {
      const reply = command.execute(context, args);
      if (replyBytes(reply) > limits.replyBytesMax) {
        refusal = replyTooLong(remedyFor(command));
        limit = 'reply_size';
      } else if (!needsReserve || keyspace.fitsReserve(savepoint)) return reply;
    } catch (thrown) {
      refusal = timeLimitReply(thrown, remedyFor(command));
      limit = 'time';
    } finally {
      context.leave();
    }
    if (command.group === 'scripting' && command.runs === 'keys') {
      this.#server.observer.rolledBack(context.caller, { limit, refusal, script: args });
    }
    keyspace.rollback(savepoint);
    return refusal;
  }

  #runForwardedQueue(
    context: PartitionContext,
    { caller, queue }: Extract<Work, { readonly kind: 'transaction' }>,
    nodeId: number,
  ): Outcome {
    const found: (QueuedCommand & ForwardedCommand)[] = [];
    for (const { db, args } of queue) {
      const command = this.#options.commands.find(args);
      if (!isPartitionCommand(command)) return new Outcome(unknownHere(args));
      found.push({ command, db, args });
    }
    return this.runTransaction(context, found, { caller: this.#withRules(caller), nodeId });
  }

  /**
   * Returns the replies of all commands, or the error that requires the transaction to be rolled
   * back.
   */
  #runQueue(
    context: PartitionContext,
    queue: readonly TransactionCommand[],
    source: TransactionSource,
  ): Reply {
    const { keyspace } = context;
    const { effectCount } = keyspace;
    const effectBytesMax = keyspace.effectBytes + limits.transactionEffectBytesMax;
    const full = keyspace.isLimitedByHeap ? TRANSACTION_OUT_OF_HEAP : TRANSACTION_OUT_OF_MEMORY;
    const replies: Reply[] = [];
    let bytes = 0;
    const run = this.observed();
    for (const queued of queue) {
      this.#server.timeLimit.step(stepsOf(queued.command));
      if (isRefused(keyspace, queued.command, queued.args)) return full;
      const reply = run(source.caller, queued, () => this.#executeQueued(context, source, queued));
      replies.push(reply);
      bytes += replyBytes(reply);
      if (bytes > limits.replyBytesMax) return REPLY_TOO_LONG;
      if (keyspace.effectBytes > effectBytesMax) return TOO_LARGE;
    }
    const needsReserve = keyspace.isFull && queue.some(({ command }) => mayAddData(command));
    if (needsReserve && !keyspace.fitsReserve({ effectCount })) return full;
    return array(replies);
  }

  #executeQueued(
    context: PartitionContext,
    { caller, nodeId, session }: TransactionSource,
    { command, args, db = session?.db ?? 0 }: TransactionCommand,
  ): Reply {
    switch (command.runs) {
      case 'every':
      case 'cursor':
        if (this.#options.partitions.data.length > 1) {
          return error(`ERR '${command.name}' in a transaction needs a server with one partition`);
        }
        return command.execute(context.enter(caller, db, 'transaction', '', nodeId, false), args);
      case 'keys':
      case 'channel':
        return command.execute(context.enter(caller, db, 'transaction', '', nodeId, false), args);
      case 'meta':
        if (!this.#meta.partition.ready) {
          return error(`ERR '${command.name}' in a transaction needs the leader of partition 0`);
        }
        return command.execute(
          this.#meta.enter(caller, db, 'transaction', '', nodeId, false),
          args,
        );
      case 'session':
        assert(session !== undefined, 'commands that use the session stay on its node');
        return command.execute(this.sessionContext(session, 'transaction'), args);
      case 'container':
        throw new TypeError(`${command.name} can't run without a subcommand`);
      default:
        return assertNever(command);
    }
  }

  /**
   * Also waits for partition 0 if it has uncommitted effects: the command may have added a script
   * there, or run one that another session has just added. Adding a script twice does no harm, so
   * the command may run again if its own partition drops it. If only partition 0 loses its leader,
   * the reply is still correct: at worst, the next EVALSHA returns NOSCRIPT.
   */
  #holdWithMeta(
    context: PartitionContext,
    reply: Reply,
    { changesMeta = false, isEarly = false },
  ): Outcome {
    const meta = this.#meta;
    if (context === meta || !meta.keyspace.hasUncommitted) return withhold(context, reply, isEarly);
    const outcome = new Outcome(reply, 2);
    if (changesMeta) {
      for (const { partition } of [context, meta])
        partition.withhold(reportDroppedAsUnknown(outcome));
    } else {
      const release = (): void => outcome.release();
      context.partition.withhold(outcome);
      meta.partition.withhold({ release, lose: release });
    }
    return outcome;
  }
}

/**
 * Returns an outcome that waits for everything that the partition has executed so far.
 *
 * @param isEarly whether it needn't wait for the disks
 */
export function withhold({ partition }: PartitionContext, reply: Reply, isEarly = false): Outcome {
  const outcome = new Outcome(reply, 1);
  outcome.isEarly = isEarly;
  partition.withhold(outcome);
  return outcome;
}

/** Returns the index of an entry that follows or contains everything that has run here so far. */
function readIndex({ partition }: PartitionContext): Outcome {
  const outcome = new Outcome(integer(0), 1);
  partition.withhold({
    // Only now is the index of the current turn's entry known.
    release: () => outcome.replace(integer(partition.appliedIndex)),
    lose: (loss, reason) => outcome.lose(loss, reason),
  });
  return outcome;
}

/** Only a node that runs another version forwards commands that this node doesn't know. */
function unknownHere([name = '']: readonly ByteString[]): ErrorReply {
  return error(`ERR unknown command '${name.slice(0, 128)}' on the leader of the partition`);
}
