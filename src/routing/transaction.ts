import { limits } from '../base/limits.ts';
import { selectDatabase } from '../commands/connection/connection.ts';
import {
  copyOfCaller,
  type ForwardedCommand,
  type OwnCommands,
} from '../commands/connection/work.ts';
import {
  type Caller,
  NOTHING_WRITTEN,
  type QueuedCommand,
  STOPPED,
  stepsOf,
  timeLimitReply,
} from '../commands/context.ts';
import { replyTooLong, reportQueued } from '../execution/execution.ts';
import type { PartitionContext } from '../execution/partition-map.ts';
import { Request } from '../execution/request.ts';
import { array, type ErrorReply, NULL, type Reply, replyBytes } from '../resp/reply.ts';
import { chooseReply, findOwnReplies, sessionContextOf } from './own-replies.ts';
import type { Client } from './share.ts';

export interface TransactionOptions extends Client {
  readonly context: PartitionContext;
  readonly queue: readonly QueuedCommand[];
  /** Ends the session's watches at the leader. */
  readonly endWatches: (watchId: number) => void;
}

/** Ends the error message if the session's commands fail after the leader has run the others. */
const WRITTEN = 'its writes were applied';

/**
 * One EXEC. The leader runs the commands that use its partition, as one request. Those that affect
 * only the session (SELECT, PING, CLIENT…) run on this node, once, however often the request runs:
 * in their order if this node leads, and otherwise before the request or after its reply.
 */
export class Transaction implements OwnCommands {
  readonly request: Request;
  replyBytes = 0;
  isInterrupted = false;
  readonly #options: TransactionOptions;
  /** The session's state when EXEC arrived. */
  readonly #db: number;
  readonly #watchId: number;
  readonly #isWatching: boolean;
  /** The position in the queue of each of the leader's commands. */
  readonly #positions: number[] = [];
  /** The replies that this node provides, by position in the queue. */
  readonly #ownReplies: (Reply | undefined)[] = [];
  /** The session's commands before this position have run. */
  #ranCount = 0;
  #isShown = false;
  /** The database that the session's commands have selected; undefined until one has run. */
  #selectedDb: number | undefined;

  /** Takes over the session's watches. */
  constructor(options: TransactionOptions) {
    const { session } = options;
    const { watchedKeys } = session;
    this.#options = options;
    this.#db = session.db;
    this.#watchId = watchedKeys[0]?.watchId ?? 0;
    this.#isWatching = watchedKeys.length > 0;
    this.request = new Request({
      kind: 'transaction',
      caller: copyOfCaller(session),
      watchId: this.#watchId,
      watchedCount: watchedKeys.length,
      watched: watchedKeys.length > limits.recheckedWatchCountMax ? [] : [...watchedKeys],
      queue: this.#partitionCommands(),
      own: this,
    }).addStep((reply, next) => next(this.#finish(reply)));
    watchedKeys.length = 0;
  }

  /** Does this node's part of a request that can't run at once. It may need no leader. */
  prepare(): void {
    const { context, session, queue } = this.#options;
    this.#show();
    // Without watched keys, the transaction runs unless it fails as a whole. Apply its effects on
    // the session now, because the session's next commands depend on them.
    if (!this.#isWatching) {
      const refusal = this.#runRest(NOTHING_WRITTEN);
      if (refusal !== undefined) return this.request.finish(refusal);
      if (this.#positions.length === 0) return this.request.finish(array([]));
    }
    const counts = findOwnReplies(context, session, queue);
    if ('kind' in counts) return this.request.finish(this.#stop(counts, NOTHING_WRITTEN));
    for (const [at, count] of counts.entries()) this.#ownReplies[at] ??= count;
  }

  /** Called after the first attempt of a request that could run at once. */
  noteAttempt(): void {
    const { share, queue } = this.#options;
    const { reply } = this.request;
    if (reply.kind === 'array') {
      // Another leader would count its own subscribers.
      for (const [at, position] of this.#positions.entries()) {
        if (queue[position]?.command.runs === 'channel')
          this.#ownReplies[position] = reply.items[at];
      }
    } else if (this.#positions.length < queue.length) {
      // The state of the session isn't final yet.
      share.pauseBehind(this.request);
    }
  }

  runBefore(index: number): Caller | undefined {
    const { context, session, queue } = this.#options;
    const { observer, sessions, timeLimit } = context.server;
    const end = this.#positions[index] ?? queue.length;
    let caller: Caller | undefined;
    this.isInterrupted = true;
    this.#show();
    for (; this.#ranCount < end && this.replyBytes <= limits.replyBytesMax; this.#ranCount += 1) {
      const queued = queue[this.#ranCount];
      // A closed connection, even one that the transaction has closed, must not subscribe again.
      if (queued?.command.runs !== 'session' || !sessions.find(session.id)) continue;
      const { command, args } = queued;
      timeLimit.call(stepsOf(command, args));
      const beganMicros = observer.micros();
      let reply: Reply = STOPPED;
      try {
        reply = command.execute(sessionContextOf(context, session, 'transaction'), args);
      } finally {
        this.#selectedDb = session.db;
        const micros = observer.micros() - beganMicros;
        timeLimit.whenCounted(() => observer.commandDone(session, command, args, micros, reply));
      }
      reportQueued(context, session, args, reply);
      this.#ownReplies[this.#ranCount] = reply;
      this.replyBytes += replyBytes(reply);
      caller = session;
    }
    this.isInterrupted = false;
    return caller;
  }

  /** Turns the leader's reply into the client's. */
  #finish(reply: Reply): Reply {
    const { session, queue, endWatches } = this.#options;
    if (reply.kind !== 'array') {
      // The session may have selected another database in the meantime.
      if (session.db === this.#selectedDb) session.db = this.#db;
      if (reply.kind === 'error' && this.#isWatching) endWatches(this.#watchId);
      return reply;
    }
    if (this.#ranCount < queue.length) {
      const refusal = this.#runRest(WRITTEN);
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
   * Runs the session's remaining commands, with their own time limit.
   *
   * @param consequence what happened to the other commands, for the error message
   * @returns the error that stopped them, if any
   */
  #runRest(consequence: string): ErrorReply | undefined {
    this.#options.context.server.timeLimit.begin();
    try {
      this.runBefore(this.#positions.length);
    } catch (thrown) {
      return this.#stop(timeLimitReply(thrown, consequence), consequence);
    }
    if (this.replyBytes <= limits.replyBytesMax) return undefined;
    return this.#stop(replyTooLong(consequence), consequence);
  }

  /** Reports a limit that discards the transaction, as the leader would. Returns the refusal. */
  #stop(refusal: ErrorReply, consequence: string): ErrorReply {
    const { observer } = this.#options.context.server;
    if (consequence === NOTHING_WRITTEN) observer.rolledBack(refusal);
    return refusal;
  }

  /** Returns the leader's commands, each with the database that a preceding SELECT has chosen. */
  #partitionCommands(): readonly ForwardedCommand[] {
    const commands: ForwardedCommand[] = [];
    const selecting = { db: this.#db };
    for (const [at, { command, args }] of this.#options.queue.entries()) {
      if (command.name === 'select') selectDatabase(selecting, args[1] ?? '');
      if (command.runs === 'session') continue;
      commands.push({ db: selecting.db, args });
      this.#positions.push(at);
    }
    return commands;
  }

  /** Shows the transaction to monitoring clients, before the commands that its scripts run. */
  #show(): void {
    const { context, session, queue } = this.#options;
    const { monitors } = context.server.observer;
    if (this.#isShown) return;
    this.#isShown = true;
    if (!monitors.isActive) return;
    const source = { db: this.#db, peerAddress: session.peerAddress };
    for (const { command, args } of queue) {
      if (command.name === 'select') selectDatabase(source, args[1] ?? '');
      monitors.show(source, command, args);
    }
  }
}
