import type { ByteString } from '../base/byte-string.ts';
import { assert, assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import {
  type Command,
  type CommandTable,
  hasArity,
  ownNameOf,
  prepareArguments,
  SpellingMap,
  wrongArity,
} from '../commands/command.ts';
import { refuseMonitor } from '../commands/connection/monitor.ts';
import {
  type CommandObserver,
  isReport,
  type SessionContext,
  type SessionPort,
  subscriptionCount,
  type Transaction,
  timeLimitReply,
} from '../commands/context.ts';
import { clusterOf } from '../commands/server/cluster-view.ts';
import { followHandshake } from '../commands/server/presentation.ts';
import { refuseLongArguments, VALUE_TOO_LONG } from '../commands/size-limits.ts';
import { refuseForbidden } from '../commands/users/acl.ts';
import type { Request } from '../execution/request.ts';
import { type ErrorReply, error, NONE, ownError, QUEUED, type Reply } from '../resp/reply.ts';
import { argumentOverheadBytes, type Excess } from '../resp/request-parser.ts';
import type { Router } from '../routing/router.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Connection } from './connection.ts';
import {
  denialOf,
  isOpenToAll,
  mayLackLogin,
  mustHangUp,
  needsCluster,
  usersUnknown,
} from './outage.ts';

/** What a command waits for before it is dispatched: see `Share`, or the queue of slow work. */
export type Postponement = 'no-open-wait' | 'no-request' | 'slow';

export interface DispatcherOptions {
  readonly commands: CommandTable;
  readonly router: Router | undefined;
  /** Set on a node without a cluster. Returns the error for the commands that need one. */
  readonly noCluster?: (() => ErrorReply) | undefined;
  readonly observer: CommandObserver;
  readonly turn: Turn;
}

/**
 * Runs requests: finds the command, checks whether it may run in the session's current state, and
 * then queues it for EXEC, runs it here, or passes it to the router. The order of the checks and
 * the error texts match those of Redis (`server.c`), because clients depend on them.
 */
export class Dispatcher {
  readonly #commands: CommandTable;
  readonly #router: Router | undefined;
  readonly #noCluster: DispatcherOptions['noCluster'];
  readonly #observer: CommandObserver;
  readonly #turn: Turn;
  readonly #entries: SpellingMap<Entry>;

  constructor({ commands, router, noCluster, observer, turn }: DispatcherOptions) {
    this.#commands = commands;
    this.#router = router;
    this.#noCluster = noCluster;
    this.#observer = observer;
    this.#turn = turn;
    this.#entries = entriesOf(commands.all);
  }

  /** Runs one command and replies exactly once, unless it returns what the command waits for. */
  dispatch(connection: Connection, args: readonly ByteString[]): Postponement | undefined {
    const { share, session } = connection;
    share.asyncWaits?.answerPoll();
    if (share.hasOpenWait) {
      const command = this.#commands.find(args);
      const mayFollow = command && hasArity(command, args.length);
      if (!mayFollow || !this.#router?.mayFollowWait(share, { command, args }))
        return 'no-open-wait';
    }
    const entry = this.#admit(connection, args);
    if (entry === undefined) return undefined;
    const { command } = entry;
    const isAlone = entry.mayRunAlone && mustRunAlone(connection, command);
    if (isAlone && this.#answerFromReplica(connection, command, args)) return undefined;
    if (isAlone && share.count > 0) return 'no-request';
    // A rollback can't undo the commands that use the session, so they get no trial.
    const queue = command.name === 'exec' ? session.transaction?.queue : undefined;
    if (queue?.some(({ command }) => isReport(command)) && !this.#turn.isRunningSlow) return 'slow';
    if (queue?.some(({ command }) => command.runs === 'meta')) share.scriptsCheckedBytes = 0;
    const request = this.#run(connection, command, args);
    if (!isAlone || request === undefined) return undefined;
    share.pauseBehind(request);
    checkScriptsWith(connection, request);
    // No later request has run, so no other reply can take the place of an omitted one.
    if (command.inOutage === 'setup' && !request.isAnswered) hangUpOnFailure(connection, request);
    return undefined;
  }

  /** Replies to a request that the parser discarded because it exceeded a limit. */
  rejectOversized(connection: Connection, excess: Excess, head: readonly ByteString[]): void {
    connection.share.asyncWaits?.answerPoll();
    this.#reject(connection, undefined, head, oversizedRequest(excess));
  }

  /** Returns the command if it runs now. Otherwise, it has been answered or queued for EXEC. */
  #admit(connection: Connection, args: readonly ByteString[]): Entry | undefined {
    const { session } = connection;
    const [name = '', subcommandName] = args;
    let entry = this.#entries.find(name);
    if (entry === undefined) return this.#reject(connection, undefined, args, unknownCommand(args));
    if (entry.subcommands !== undefined && subcommandName !== undefined) {
      const subcommand = entry.subcommands.find(subcommandName);
      if (subcommand === undefined) {
        const rejection = unknownSubcommand(entry.command, subcommandName);
        return this.#reject(connection, undefined, args, rejection);
      }
      entry = subcommand;
    }
    const { command } = entry;
    const { monitors } = this.#observer;
    const early =
      session.handshake === 'other' && session.csredisHandshake === 'other'
        ? undefined
        : followHandshake(connection.context, command, args);
    if (early !== undefined && early.kind !== 'error') return void connection.reply(early);
    let rejection = findRejection(connection, entry, args, this.#noCluster) ?? early;
    if (monitors.isActive && monitors.has(session)) rejection ??= refuseMonitor(command);
    if (rejection !== undefined) {
      // A library's health check expects its error.
      if (rejection !== early && hangsUp(connection, command, rejection))
        return void this.#observer.commandRefused(command, rejection);
      return this.#reject(connection, command, args, rejection);
    }
    const { transaction } = session;
    if (transaction === undefined || entry.inTransaction === 'runs') return entry;
    return this.#queue(connection, transaction, command, args);
  }

  /**
   * Answers SCRIPT LOAD or SCRIPT EXISTS of known scripts, and returns whether it did. A starting
   * StackExchange.Redis sends SCRIPT LOAD before every EVAL, and each would cost a commit if it
   * ran alone. See `checkScriptsWith` for why the replica may answer.
   */
  #answerFromReplica(
    connection: Connection,
    command: Command,
    args: readonly ByteString[],
  ): boolean {
    const requestEnd = connection.receivedBytes - connection.queryBytes;
    if (requestEnd > connection.share.scriptsCheckedBytes) return false;
    const reply = this.#router?.findScriptReply(command, args);
    if (reply !== undefined) this.#run(connection, command, args, reply);
    return reply !== undefined;
  }

  /**
   * Returns the request of a command whose reply may not be known yet.
   *
   * @param knownReply set if the command needs no leader
   */
  #run(
    connection: Connection,
    command: Command,
    args: readonly ByteString[],
    knownReply?: Reply,
  ): Request | undefined {
    const { session } = connection;
    session.lastCommandName = command.name;
    const { monitors } = this.#observer;
    const isMonitored = monitors.isActive;
    // A script is shown before the commands that it runs, and any other command after it has run.
    const isShownFirst = isMonitored && command.flags.includes('skip_monitor');
    if (isShownFirst) monitors.show(session, command, args);
    const queue = command.name === 'exec' ? session.transaction?.queue : undefined;
    const beganMicros = this.#turn.begin();
    let request: Request | undefined;
    let reply: Reply;
    if (knownReply !== undefined) reply = knownReply;
    else if (command.runs === 'session') {
      reply = runInSession(command, connection.context, args);
      request = connection.takeRequest();
    } else {
      assert(command.runs !== 'container', 'the arity of a container requires a subcommand');
      assert(this.#router !== undefined, 'only a port with a router has commands that need data');
      request = this.#router.execute(connection, command, args);
      reply = request.reply;
    }
    const hasFailed = reply.kind === 'error' && request?.isDone !== false;
    if (hasFailed && hangsUp(connection, command, reply)) connection.reply(NONE);
    else if (request !== undefined) {
      request.reportErrorTo(connection, args, queue);
      connection.replyLater(request);
    } else {
      if (reply.kind === 'error') connection.reportError(reply, args);
      connection.reply(reply);
    }
    if (session.tracking !== undefined) {
      connection.context.server.tracking.addReads(session, queue ?? [{ command, args }]);
      endCaching(session, command);
    }
    if (isMonitored && !isShownFirst) monitors.show(session, command, args);
    // The node that runs a request reads the clock, and reports the command.
    if (request?.state === 'withheld' && command.runs !== 'session') return request;
    const micros = this.#turn.readClock() - beganMicros;
    if (command.runs === 'session' || request?.chain === undefined) {
      this.#observer.commandDone(session, command, args, micros, request?.reply ?? reply);
      if (request?.chain !== undefined && !request.isAnswered) this.#countLaterError(request);
    }
    return request;
  }

  /** No leader reports EXEC or WATCH, and their replies may still turn out to be errors. */
  #countLaterError(request: Request): void {
    const reported = request.reply;
    request.addStep((reply, next) => {
      const isNewError = reply.kind === 'error' && reply !== reported && reply.isCounted !== true;
      if (isNewError) this.#observer.commandRefused(undefined, reply);
      next(reply);
    });
  }

  #queue(
    connection: Connection,
    transaction: Transaction,
    command: Command,
    args: readonly ByteString[],
  ): undefined {
    let bytes = transaction.bytes + commandOverheadBytes + argumentOverheadBytes * args.length;
    for (const argument of args) bytes += argument.length;
    const rejection = oversizedTransaction(transaction.queue.length + 1, bytes);
    if (rejection !== undefined) return this.#reject(connection, command, args, rejection);
    transaction.bytes = bytes;
    const prepared = prepareArguments(command, connection.context, args);
    if ('kind' in prepared) return this.#reject(connection, command, args, prepared);
    // After an error the transaction can only be discarded, so its commands aren't kept.
    if (!transaction.failed) transaction.queue.push({ command, args: prepared });
    connection.reply(QUEUED);
  }

  /** Replies with an error. An open transaction can then only be discarded. */
  #reject(
    connection: Connection,
    command: Command | undefined,
    args: readonly ByteString[],
    rejection: ErrorReply,
  ): undefined {
    const { session } = connection;
    connection.reportError(rejection, args);
    let reply = rejection;
    if (session.transaction !== undefined) {
      session.transaction.failed = true;
      session.transaction.queue.length = 0;
    }
    if (command?.name === 'exec') {
      session.transaction = undefined;
      connection.unwatch();
      reply = execAborted(rejection);
    }
    this.#observer.commandRefused(command, reply);
    connection.reply(reply);
    endCaching(session, command);
  }
}

/** Closes the connection if it must not get this reply, and returns whether it did. */
function hangsUp(connection: Connection, command: Command | undefined, reply: Reply): boolean {
  return mustHangUp(command, reply) && connection.hangUp(reply.text);
}

function hangUpOnFailure(connection: Connection, request: Request): void {
  request.addStep((reply, next) =>
    next(hangsUp(connection, request.command, reply) ? NONE : reply),
  );
}

/**
 * Lets a request that runs alone vouch for the commands that the connection has already received.
 *
 * Suppose that a client sends SCRIPT LOAD after another node has acknowledged a SCRIPT FLUSH. This
 * node's replica may still have the script, so it must not answer. But the reply of the leader of
 * partition 0 names its last script change. Once the replica has applied that change, it has every
 * flush that was acknowledged before those commands arrived.
 */
function checkScriptsWith({ share, receivedBytes }: Connection, request: Request): void {
  share.scriptsCheckedBytes = 0;
  if (request.command?.group !== 'scripting' || request.isAnswered) return;
  request.addStep((reply, next) => {
    if (reply.kind !== 'error') share.scriptsCheckedBytes = receivedBytes;
    next(reply);
  });
}

/**
 * Whether a request would otherwise leave the order of its connection. It then waits for the
 * earlier ones, and the later ones wait for it.
 */
function mustRunAlone(connection: Connection, command: Command): boolean {
  const { session } = connection;
  if (!clusterOf(connection.context.server).enabled) return false;
  // Partition 0 has its own leader and its own queue.
  if (command.runs === 'meta') return true;
  // With watched keys, only the leader's reply shows whether commands such as SELECT run at all.
  const queue = session.watchedKeys.length > 0 ? (session.transaction?.queue ?? []) : [];
  return queue.some(({ command: { runs, name } }) => runs === 'session' && name !== 'ping');
}

/**
 * Ends the effect of CLIENT CACHING after the command or transaction that follows it. As in Redis,
 * other CLIENT commands may come in between.
 */
function endCaching({ tracking, transaction }: SessionPort, command: Command | undefined): void {
  if (tracking === undefined || transaction !== undefined) return;
  if (command?.name.startsWith('client|') !== true) tracking.isCachingGiven = false;
}

/** A command with the precomputed properties that `dispatch` needs. */
interface Entry {
  readonly command: Command;
  readonly subcommands: SpellingMap<Entry> | undefined;
  readonly needsLogin: boolean;
  readonly mayRunAlone: boolean;
  readonly inTransaction: 'is queued' | 'runs' | 'is rejected';
  readonly isAllowedWhileSubscribed: boolean;
}

function entriesOf(commands: readonly Command[]): SpellingMap<Entry> {
  return new SpellingMap(new Map(commands.map((each) => [ownNameOf(each), entryOf(each)])));
}

function entryOf(command: Command): Entry {
  const { name, flags } = command;
  return {
    command,
    subcommands: command.subcommands && entriesOf(command.subcommands),
    needsLogin: !flags.includes('no_auth'),
    mayRunAlone: command.runs === 'meta' || name === 'exec',
    inTransaction: inTransaction(command),
    isAllowedWhileSubscribed: allowedWhileSubscribed.has(name),
  };
}

function inTransaction({ name, flags }: Command): Entry['inTransaction'] {
  if (flags.includes('no_multi') || neverInTransaction.has(name)) return 'is rejected';
  return neverQueued.has(name) ? 'runs' : 'is queued';
}

/**
 * Redis runs these commands in a transaction. Here, another node may run the other commands of the
 * transaction first, so it has no access to the ACL file, and the keys would not be tracked.
 */
const neverInTransaction = new Set(['acl|load', 'client|tracking', 'client|caching']);

const neverQueued = new Set(['exec', 'discard', 'multi', 'watch', 'quit', 'reset']);

const allowedWhileSubscribed = new Set([
  'ping',
  'subscribe',
  'ssubscribe',
  'unsubscribe',
  'sunsubscribe',
  'psubscribe',
  'punsubscribe',
  'quit',
  'reset',
]);

/** Memory that a queued command takes in addition to its arguments. */
const commandOverheadBytes = 64;

/** Returns the error for a request that may not run now. */
function findRejection(
  connection: Connection,
  entry: Entry,
  args: readonly ByteString[],
  noCluster: DispatcherOptions['noCluster'],
): ErrorReply | undefined {
  const { session, context } = connection;
  const { command } = entry;
  if (!hasArity(command, args.length)) return wrongArity(command.name);
  if (!session.authenticated && entry.needsLogin) return denialOf(context, command, NOAUTH);
  if (session.transaction !== undefined && entry.inTransaction === 'is rejected') {
    return neverInTransaction.has(command.name) ? UNSUPPORTED_IN_TRANSACTION : NOT_IN_TRANSACTION;
  }
  if (session.protocol === 2 && !entry.isAllowedWhileSubscribed && subscriptionCount(session) > 0) {
    return notWhileSubscribed(command);
  }
  if (noCluster !== undefined && needsCluster(command)) return noCluster();
  if (mayLackLogin(context) && !isOpenToAll(command)) return usersUnknown(context);
  const tooLong = refuseLongArguments(command, args);
  if (tooLong !== undefined || session.account.permissions === undefined) return tooLong;
  const denial = refuseForbidden(context, command, args);
  return denial && denialOf(context, command, denial);
}

/** Runs a command that doesn't touch keys, within the time limit. */
function runInSession(
  command: Extract<Command, { readonly runs: 'session' }>,
  context: SessionContext,
  args: readonly ByteString[],
): Reply {
  context.server.timeLimit.begin();
  try {
    return command.execute(context, args);
  } catch (thrown) {
    return timeLimitReply(thrown);
  }
}

const NOAUTH = error('NOAUTH Authentication required.');
const NOT_IN_TRANSACTION = error('ERR Command not allowed inside a transaction');
const UNSUPPORTED_IN_TRANSACTION = ownError('unsupported', NOT_IN_TRANSACTION.text);
const TOO_MANY_ARGUMENTS = ownError(
  'count',
  `ERR a request has more than ${limits.argumentCountMax} arguments`,
);
const TOO_MANY_BYTES = ownError('size', "ERR a request is larger than 'client-query-buffer-limit'");

/** An error quotes at most this many bytes of a command's name, and of its arguments. */
const quotedBytesMax = 128;

function unknownCommand(args: readonly ByteString[]): ErrorReply {
  const [name = ''] = args;
  let quoted = '';
  for (let at = 1; at < args.length && quoted.length < quotedBytesMax; at += 1) {
    quoted += `'${args[at]?.slice(0, quotedBytesMax - quoted.length)}' `;
  }
  const quotedName = name.slice(0, quotedBytesMax);
  return error(`ERR unknown command '${quotedName}', with args beginning with: ${quoted}`);
}

function unknownSubcommand(container: Command, name: ByteString): ErrorReply {
  const quotedName = name.slice(0, quotedBytesMax);
  return error(`ERR unknown subcommand '${quotedName}'. Try ${container.name.toUpperCase()} HELP.`);
}

function notWhileSubscribed(command: Command): ErrorReply {
  return error(
    `ERR Can't execute '${command.name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / ` +
      'RESET are allowed in this context',
  );
}

function oversizedRequest(excess: Excess): ErrorReply {
  switch (excess) {
    case 'argument bytes':
      return VALUE_TOO_LONG;
    case 'argument count':
      return TOO_MANY_ARGUMENTS;
    case 'request bytes':
      return TOO_MANY_BYTES;
    default:
      return assertNever(excess);
  }
}

function oversizedTransaction(commandCount: number, bytes: number): ErrorReply | undefined {
  if (commandCount > limits.transactionCommandCountMax) {
    return ownError(
      'count',
      `ERR transaction has more than ${limits.transactionCommandCountMax} commands`,
    );
  }
  if (bytes > limits.transactionBytesMax) {
    return ownError('size', `ERR transaction has more than ${limits.transactionBytesMax} bytes`);
  }
  return undefined;
}

/** Returns the reply to an EXEC that was itself rejected, for example because of its arity. */
function execAborted({ text }: ErrorReply): ErrorReply {
  return error(`EXECABORT Transaction discarded because of: ${text.replace(/^ERR /, '')}`);
}
