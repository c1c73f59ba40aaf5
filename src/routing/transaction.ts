import { limits } from '../base/limits.ts';
import { selectDatabase } from '../commands/connection/connection.ts';
import {
  type Caller,
  NOTHING_WRITTEN,
  type QueuedCommand,
  type Rollback,
  type SessionPort,
  stepsOf,
  timeLimitReply,
  type WatchedKey,
} from '../commands/context.ts';
import { type Execution, replyTooLong, withhold } from '../execution/execution.ts';
import type { PartitionContext } from '../execution/partition-map.ts';
import type { ForwardedCommand, Work } from '../execution/work.ts';
import type { Outcome } from '../partition/outcome.ts';
import { array, type ErrorReply, NULL, NULL_ARRAY, type Reply, replyBytes } from '../resp/reply.ts';
import { chooseReply, findOwnReplies } from './own-replies.ts';
import { type Request, retryPolicyOf } from './request.ts';

export interface TransactionOptions {
  readonly context: PartitionContext;
  readonly session: SessionPort;
  readonly caller: Caller;
  readonly queue: readonly QueuedCommand[];
  readonly execution: Execution;
  /** Has the leader forget the session's watches. */
  readonly endWatches: (watchId: number) => void;
}

/** Ends the error message if the session's commands fail after the leader has run the others. */
const WRITTEN = 'its writes were applied';

/**
 * One EXEC. The leader runs the commands that use its partition. Those that affect only the session
 * (SELECT, PING, CLIENT…) run on this node, once, however often the others are sent.
 */
export class Transaction {
  readonly #options: TransactionOptions;
  /** The session's state when EXEC arrived. */
  readonly #db: number;
  readonly #watchId: number;
  readonly #watchedCount: number;
  readonly #watched: readonly WatchedKey[];
  /** The replies that this node provides, by position in the queue. */
  #ownReplies: (Reply | undefined)[] = [];
  /** The database that the session's commands have selected; undefined until they have run. */
  #selectedDb: number | undefined;

  /** Takes over the session's watches. */
  constructor(options: TransactionOptions) {
    const { db, watchedKeys } = options.session;
    this.#options = options;
    this.#db = db;
    this.#watchId = watchedKeys[0]?.watchId ?? 0;
    this.#watchedCount = watchedKeys.length;
    this.#watched = watchedKeys.length > limits.recheckedWatchCountMax ? [] : [...watchedKeys];
    watchedKeys.length = 0;
  }

  /** Runs all commands in their order. This node must lead the partition. */
  runHere(nodeId: number): Outcome {
    const { context, session, queue, execution } = this.#options;
    if (context.queue.size > 0) execution.serveFirst(context, this.#partitionCommands());
    const watched = { watchedCount: this.#watchedCount, watched: this.#watched };
    if (!execution.takeWatches(context, { nodeId, watchId: this.#watchId }, watched)) {
      return withhold(context, NULL_ARRAY);
    }
    this.#show();
    const outcome = execution.runTransaction(context, queue, { caller: session, nodeId, session });
    const { reply } = outcome;
    if (reply.kind === 'array') {
      this.#selectedDb = session.db;
      this.#ownReplies = queue.map(({ command: { runs } }, at) =>
        runs === 'session' || runs === 'channel' ? reply.items[at] : undefined,
      );
    } else {
      session.db = this.#db;
    }
    return outcome;
  }

  /** Does this node's part before the request is sent. Returns the reply if none is needed. */
  prepareToForward(): Reply | undefined {
    const { session, queue, execution } = this.#options;
    this.#show();
    // Without watched keys, the transaction runs unless it fails as a whole. Apply its effects on
    // the session now, because the session's next commands depend on them.
    if (this.#watchedCount === 0) {
      const refusal = this.#runSessionCommands(NOTHING_WRITTEN);
      if (refusal !== undefined) return this.#finish(refusal);
      if (queue.every(({ command }) => command.runs === 'session')) return this.#finish(array([]));
    }
    const counts = findOwnReplies(execution, session, queue);
    if ('kind' in counts) return this.#finish(this.#stop('time', counts, NOTHING_WRITTEN));
    for (const [at, count] of counts.entries()) this.#ownReplies[at] ??= count;
    return undefined;
  }

  /** Returns the request that has a leader run the transaction, and completes `outcome`. */
  requestFor(outcome: Outcome): Request {
    const { context, session, caller, queue } = this.#options;
    const commands = queue.map(({ command }) => command).filter(({ runs }) => runs !== 'session');
    const writes = commands.filter((command) => retryPolicyOf(command).mutates);
    const work: Work = {
      kind: 'transaction',
      caller,
      watchId: this.#watchId,
      watchedCount: this.#watchedCount,
      watched: this.#watched,
      queue: this.#partitionCommands(),
    };
    const policy = {
      mutates: writes.length > 0,
      idempotent: writes.length === 0,
      changesMeta: writes.some(({ runs }) => runs === 'meta'),
    };
    const complete = (reply: Reply): void => outcome.replace(this.#finish(reply));
    return { context, work, policy, connectionId: session.id, complete };
  }

  /** Turns the leader's reply into the client's. */
  #finish(reply: Reply): Reply {
    const { context, session, queue, endWatches } = this.#options;
    if (reply.kind !== 'array') {
      // The session may have selected another database in the meantime.
      if (session.db === this.#selectedDb) session.db = this.#db;
      if (reply.kind === 'error' && this.#watchedCount > 0) endWatches(this.#watchId);
      return reply;
    }
    if (this.#selectedDb === undefined && context.server.sessions.find(session.id) !== undefined) {
      const refusal = this.#runSessionCommands(WRITTEN);
      if (refusal !== undefined) return refusal;
    }
    const items = reply.items[Symbol.iterator]();
    return array(
      queue.map(({ command }, at) => {
        const own = this.#ownReplies[at];
        if (command.runs === 'session') return own ?? NULL;
        return chooseReply(own, items.next().value ?? NULL);
      }),
    );
  }

  /**
   * Runs the commands that affect only the session, with their own time limit.
   *
   * @param consequence what happened to the other commands, for the error message
   * @returns the error that stopped them, if any
   */
  #runSessionCommands(consequence: string): ErrorReply | undefined {
    const { session, queue, execution } = this.#options;
    const context = execution.sessionContext(session, 'transaction');
    const { timeLimit } = context.server;
    let bytes = 0;
    timeLimit.begin();
    try {
      const run = execution.observed();
      for (const [at, queued] of queue.entries()) {
        const { command, args } = queued;
        if (command.runs !== 'session') continue;
        timeLimit.step(stepsOf(command));
        const reply = run(session, queued, () => command.execute(context, args));
        this.#ownReplies[at] = reply;
        bytes += replyBytes(reply);
        if (bytes > limits.replyBytesMax) {
          return this.#stop('reply_size', replyTooLong(consequence), consequence);
        }
      }
      return undefined;
    } catch (thrown) {
      return this.#stop('time', timeLimitReply(thrown, consequence), consequence);
    } finally {
      this.#selectedDb = session.db;
    }
  }

  /** Reports a limit that discards the transaction, as the leader would. Returns the refusal. */
  #stop(limit: Rollback['limit'], refusal: ErrorReply, consequence: string): ErrorReply {
    const { context, session } = this.#options;
    const { observer } = context.server;
    if (consequence === NOTHING_WRITTEN) observer.rolledBack(session, { limit, refusal });
    return refusal;
  }

  /** Returns the leader's commands, each with the database that a preceding SELECT has chosen. */
  #partitionCommands(): readonly ForwardedCommand[] {
    const commands: ForwardedCommand[] = [];
    const selecting = { db: this.#db };
    for (const { command, args } of this.#options.queue) {
      if (command.name === 'select') selectDatabase(selecting, args[1] ?? '');
      if (command.runs !== 'session') commands.push({ db: selecting.db, args });
    }
    return commands;
  }

  /** Shows the transaction to monitoring clients, before the commands that its scripts run. */
  #show(): void {
    const { context, session, queue } = this.#options;
    const { monitors } = context.server.observer;
    if (!monitors.isActive) return;
    const source = { db: this.#db, peerAddress: session.peerAddress };
    for (const { command, args } of queue) {
      if (command.name === 'select') selectDatabase(source, args[1] ?? '');
      monitors.show(source, command, args);
    }
  }
}
