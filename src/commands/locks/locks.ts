import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { stepsPerKey } from '../../base/meter.ts';
import { timing } from '../../base/timing.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import { hasKeptId, isForSession, isOffer, isOfferId } from '../../keyspace/grant.ts';
import type { Hold } from '../../keyspace/hold.ts';
import { findHold, holderCountOf, isLock, type LockMode, modeOf } from '../../keyspace/holders.ts';
import { type Lease, NEVER, type Token } from '../../keyspace/lease.ts';
import {
  array,
  type ErrorReply,
  error,
  integer,
  NULL,
  NULL_ARRAY,
  ownError,
  type Reply,
  WRONG_TYPE,
} from '../../resp/reply.ts';
import { NOT_AN_INTEGER, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import {
  type ArgumentDoc,
  COUNTED_KEYS,
  type Command,
  KEY,
  KEYS,
  keysOf,
  ONE_KEY,
  OWNER,
  optionalChoice,
  TTL_MS,
  word,
} from '../command.ts';
import type { Work } from '../connection/work.ts';
import type { KeyContext } from '../context.ts';
import { MILLISECONDS, parseExpiry } from '../keys/expiry.ts';
import type { AsyncCall } from './async-waits.ts';
import { describeLock } from './lock-inspection.ts';
import { decodeTicket, findQueueError, type QueueCall, type QueueOptions } from './queue-call.ts';
import { INVALID_COUNT, releaseCommands } from './releases.ts';

/*
 * Fencepost's own lock commands (design/locks.md). A lock is an ordinary string key whose value is
 * the owner, so these commands and SET, GET or DEL can be used on the same lock. Unlike those,
 * KLOCK and KEXTEND return the fencing token. A lock with several holders has a type of its own;
 * see `holders.ts`.
 */

/** The reply doesn't wait for the disks (design/consensus.md). */
const EPHEMERAL: ArgumentDoc = { ...word('EPHEMERAL'), optional: true };

const WAIT: ArgumentDoc = { name: 'wait-ms', type: 'integer', token: 'WAIT', optional: true };

/** The wait doesn't block its connection (`async-waits.ts`). */
const ASYNC: ArgumentDoc = { name: 'id', type: 'integer', token: 'ASYNC', optional: true };

/** The wait belongs to the owner, and each command replies at once (`execution/places.ts`). */
const QUEUE: readonly ArgumentDoc[] = [
  { name: 'ticket', type: 'string', token: 'QUEUE', optional: true },
  { name: 'channel', type: 'string', token: 'NOTIFY', optional: true },
];

/**
 * `KLOCK key owner ttl-ms [option ...]`. If the owner already holds the lock, it gets the same
 * token, and the lease never becomes shorter. So a client that got no reply can simply send the
 * command again.
 */
const klock: Command = {
  name: 'klock',
  arity: -4,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW update',
  purpose: 'lock',
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary: 'Acquires a lock. Returns its fencing token, or nil if another owner holds it.',
  complexity: 'O(log(N)), where N is the number of holders',
  arguments: [
    KEY,
    OWNER,
    TTL_MS,
    optionalChoice('mode', [word('SHARED'), { name: 'n', type: 'integer', token: 'LIMIT' }]),
    WAIT,
    ASYNC,
    ...QUEUE,
    { ...word('GET'), optional: true },
    { ...word('WITHREPEAT'), optional: true },
    { ...word('SESSION'), optional: true },
    { ...word('HEARTBEAT'), optional: true },
    EPHEMERAL,
  ],
  wait: {
    msMaxOf: (args) => blockingMsOf(parseOptions(args)),
    // An owner may wait on several connections, for example because it lost one and tried again.
    ownerOf: ([, , owner]) => owner,
    canRun(lease, args, isFirst) {
      if (lease === undefined || findHold(lease, args[2] ?? '') !== undefined) return true;
      if (!isFirst) return false;
      const options = parseOptions(args);
      return !('kind' in options) && hasRoom(lease, options);
    },
    endReply(context, args) {
      const options = parseOptions(args);
      const lease = context.keyspace.find(context.db, args[1] ?? '');
      if ('kind' in options || !options.wantsHolder || lease === undefined) return NULL;
      return holderFor(context, lease);
    },
  },
  runs: 'keys',
  execute(context, args) {
    const { keyspace, db } = context;
    const [, key = '', owner = '', ttl = ''] = args;
    const options = parseOptions(args);
    if ('kind' in options) return options;
    if (owner === '') return NO_OWNER;
    if (options.asyncAt > 0) return refuseAsync(context);
    if (options.ticket !== undefined && isNested(context)) return NO_QUEUE;
    if (options.isEphemeral) context.isEphemeral = true;
    if (options.isSession) {
      if (context.within !== 'nothing') return NO_SESSION;
      if (Number(ttl) > 0 && Number(ttl) < limits.sessionLockMsMin) return SHORT_SESSION_LOCK;
    }
    const expiresAtMs = parseExpiry(context, ttl, { unit: MILLISECONDS, commandName: 'klock' });
    if (typeof expiresAtMs !== 'number') return expiresAtMs;
    if (hasEnded(context, key, owner)) return OWNER_ENDED;
    const { mode } = options;
    const lease = keyspace.find(db, key);
    if (lease !== undefined) {
      const hold = findHold(lease, owner);
      if (hold !== undefined && mode !== modeOf(lease)) return OTHER_MODE;
      if (hold !== undefined) {
        // The lease may also come from this request's earlier attempt, or from during its wait.
        const isRepeat = options.wantsRepeat && !context.hasWaited && !keyspace.isOwnGrant(hold);
        return grantReply(options, renew(context, lease, { owner, hold, expiresAtMs }), isRepeat);
      }
      if (!hasRoom(lease, options) || isOvertaking(context, key, options)) {
        // A client that waits gets the holder at the end; see `endReply`.
        if (mayWait(context, options)) return NULL;
        keyspace.countRefusal(lease);
        return options.wantsHolder ? holderFor(context, lease) : NULL;
      }
      const bytes = collectionOf(lease).textBytes + owner.length;
      if (bytes > limits.collectionBytesMax) return OWNERS_TOO_LONG;
    } else if (mayWait(context, options) && context.isPollersTurn(db, key)) return NULL;
    const untilMs = beginGrant(context, options, owner, expiresAtMs);
    if (mode === 'exclusive')
      return grantReply(options, keyspace.lock(db, key, owner, untilMs).token);
    const token = keyspace.join(db, key, owner, untilMs, mode);
    if (mode === 'limit') keyspace.history.noteLimit({ db, key, token }, options.limit);
    return grantReply(options, token);
  },
};

function grantReply({ wantsRepeat }: LockOptions, token: Token, isRepeat = false): Reply {
  return wantsRepeat ? array([integer(token), integer(Number(isRepeat))]) : integer(token);
}

function isNested({ within }: KeyContext): boolean {
  return within === 'script' || within === 'transaction';
}

/** A lease with `KEEP` shows that its owner has ended, even if the leader has forgotten that. */
export function hasEnded(context: KeyContext, key: ByteString, owner: ByteString): boolean {
  const { hooks, keyspace, db } = context;
  const lease = keyspace.find(db, key);
  if (lease !== undefined && isKeptFor(lease, owner)) return true;
  return hooks?.endedOwners.has({ db, key, owner }) === true;
}

function isKeptFor(lease: Lease, owner: ByteString): boolean {
  const hold = findHold(lease, owner);
  return hold !== undefined && hasKeptId(hold);
}

export const OWNER_ENDED = error(
  'ERR this owner has released the lock with FINAL; use a new owner',
);

/**
 * Returns the expiry of the leases that the request is about to get. No client gets the reply to a
 * place, so its lease is only an offer, which its owner claims by repeating the command.
 */
function beginGrant(
  { keyspace }: KeyContext,
  { channel }: QueueOptions,
  owner: ByteString,
  expiresAtMs: number,
): number {
  keyspace.noteLocked(expiresAtMs);
  if (!isOfferId(keyspace.requestId)) return expiresAtMs;
  if (channel !== undefined) keyspace.publish(channel, owner);
  return keyspace.nowMs + timing.offerLeaseMs;
}

/** Describes the holder of a lock, unless the user may not read the key. */
function holderFor(context: KeyContext, lease: Lease): Reply {
  const { permissions } = context.caller.account;
  const mayRead = permissions?.allowsReading(lease.key, context.meter) !== false;
  return mayRead ? describeLock(context, lease) : NULL;
}

interface Renewal {
  readonly owner: ByteString;
  readonly hold: Hold;
  readonly expiresAtMs: number;
}

/**
 * Repeats an acquisition. The owner keeps its token, and the later expiry applies. Even the old
 * expiry is written again, because the owner relies on the lease from now on: the lease must be as
 * new as this request, belong to it, and have its margin.
 */
function renew({ keyspace }: KeyContext, lease: Lease, renewal: Renewal): Token {
  const { owner, hold, expiresAtMs } = renewal;
  // No client relies on the reply to a place, or on the time of an offer.
  if (isOfferId(keyspace.requestId)) return hold.token;
  keyspace.noteLocked(expiresAtMs);
  if (isOffer(hold)) return keyspace.extend(lease, owner, expiresAtMs);
  const isLater = hold.expiresAtMs !== NEVER && expiresAtMs > hold.expiresAtMs;
  return keyspace.extend(lease, owner, isLater ? expiresAtMs : hold.expiresAtMs);
}

/** Returns whether the lock allows another holder. */
function hasRoom(lease: Lease, { mode, limit }: LockOptions): boolean {
  return lease.type === 'holders' && mode === modeOf(lease) && holderCountOf(lease) < limit;
}

/** Returns whether a new holder would overtake a client that waits for the lock. */
function isOvertaking(context: KeyContext, key: ByteString, options: WaitOptions): boolean {
  if (context.isPollersTurn(context.db, key)) return mayWait(context, options);
  return !context.hasWaited && context.waitersOf(context.db, key, klock).length > 0;
}

function mayWait({ within }: KeyContext, { waitMs, ticket }: WaitOptions): boolean {
  return (waitMs > 0 || ticket !== undefined) && within === 'nothing';
}

/** A script with a misspelt variable sends an empty owner. All its runs would share the lock. */
const NO_OWNER = error('ERR the owner is empty');

const OTHER_MODE = error('ERR this owner already holds the lock in another mode');

const OWNERS_TOO_LONG = ownError(
  'size',
  `ERR the holders of a lock can take at most ${limits.collectionBytesMax} bytes`,
);

interface WaitOptions extends QueueOptions {
  /** `WAIT`: how long to wait for the lock; 0 to return at once. */
  readonly waitMs: number;
  /** The position of `ASYNC` among the arguments; 0 without it. */
  readonly asyncAt: number;
}

/** The options of KLOCK. */
interface LockOptions extends WaitOptions {
  /** `SHARED` or `LIMIT`: other clients may hold the lock at the same time. */
  readonly mode: LockMode;
  /** How many clients may hold the lock. */
  readonly limit: number;
  /** `SESSION`: the client's node extends the lock while the connection is open. */
  readonly isSession: boolean;
  /** `GET`: if the lock is taken, the reply describes its holder. */
  readonly wantsHolder: boolean;
  /** `WITHREPEAT`: the token is followed by whether the owner already held the lock. */
  readonly wantsRepeat: boolean;
  /** `EPHEMERAL`: the reply doesn't wait for the disks. */
  readonly isEphemeral: boolean;
}

const NO_OPTIONS: LockOptions = {
  waitMs: 0,
  asyncAt: 0,
  ticket: undefined,
  channel: undefined,
  mode: 'exclusive',
  limit: 1,
  isSession: false,
  wantsHolder: false,
  wantsRepeat: false,
  isEphemeral: false,
};

function parseOptions(args: readonly ByteString[], firstAt = 4): LockOptions | ErrorReply {
  if (args.length === firstAt) return NO_OPTIONS;
  const options: { -readonly [name in keyof LockOptions]: LockOptions[name] } = { ...NO_OPTIONS };
  let needsHeartbeats = false;
  let hasWait = false;
  for (let at = firstAt; at < args.length; at += 1) {
    const option = asciiUpper(args[at] ?? '');
    switch (option) {
      case 'SHARED':
        if (options.mode === 'limit') return SYNTAX_ERROR;
        options.mode = 'shared';
        options.limit = limits.holderCountMax;
        break;
      case 'SESSION':
        options.isSession = true;
        break;
      case 'HEARTBEAT':
        needsHeartbeats = true;
        break;
      case 'GET':
        options.wantsHolder = true;
        break;
      case 'WITHREPEAT':
        options.wantsRepeat = true;
        break;
      case 'EPHEMERAL':
        options.isEphemeral = true;
        break;
      case 'WAIT': {
        if (hasWait) return SYNTAX_ERROR;
        at += 1;
        const waitMs = parseWait(args[at]);
        if (typeof waitMs !== 'number') return waitMs;
        options.waitMs = waitMs;
        hasWait = true;
        break;
      }
      case 'ASYNC':
        if (options.asyncAt > 0 || at + 1 === args.length) return SYNTAX_ERROR;
        options.asyncAt = at;
        at += 1;
        if (parseInteger(args[at] ?? '') === undefined) return NOT_AN_INTEGER;
        break;
      case 'QUEUE':
      case 'NOTIFY': {
        const name = option === 'QUEUE' ? 'ticket' : 'channel';
        if (options[name] !== undefined || at + 1 === args.length) return SYNTAX_ERROR;
        at += 1;
        options[name] = args[at];
        break;
      }
      case 'LIMIT': {
        at += 1;
        const limit = parseInteger(args[at] ?? '');
        if (limit === undefined) return at < args.length ? NOT_AN_INTEGER : SYNTAX_ERROR;
        if (limit < 1 || limit > limits.holderCountMax) return INVALID_LIMIT;
        if (options.mode === 'shared' || options.mode === 'limit') return SYNTAX_ERROR;
        options.mode = 'limit';
        options.limit = Number(limit);
        break;
      }
      default:
        return SYNTAX_ERROR;
    }
  }
  if (needsHeartbeats && !options.isSession) return HEARTBEAT_WITHOUT_SESSION;
  return findConflict(options, hasWait) ?? findQueueError(options) ?? options;
}

function findConflict(options: LockOptions, hasWait: boolean): ErrorReply | undefined {
  // With these options, the client's node or the queue reads the token from the reply.
  const needsToken = options.isSession || options.ticket !== undefined || options.asyncAt > 0;
  if (options.wantsRepeat && needsToken) return REPEAT_CONFLICT;
  const needsConnection = options.isSession || options.wantsHolder;
  if (options.ticket !== undefined && (hasWait || needsConnection)) return QUEUE_CONFLICT;
  if (options.asyncAt === 0) return undefined;
  if (!hasWait) return ASYNC_WITHOUT_WAIT;
  return needsConnection ? ASYNC_CONFLICT : undefined;
}

const REPEAT_CONFLICT = error("ERR WITHREPEAT can't be combined with SESSION, QUEUE or ASYNC");

const QUEUE_CONFLICT = error("ERR QUEUE can't be combined with WAIT, SESSION or GET");

const NO_QUEUE = error("ERR QUEUE can't be used in a script or transaction");

/** Parses the argument of WAIT, in ms. */
function parseWait(text: ByteString | undefined): number | ErrorReply {
  if (text === undefined) return SYNTAX_ERROR;
  const ms = parseInteger(text);
  if (ms === undefined) return NOT_AN_INTEGER;
  return ms < 0 ? NEGATIVE_WAIT : Number(ms);
}

const NEGATIVE_WAIT = error('ERR the time to wait is negative');

const INVALID_LIMIT = ownError(
  'count',
  `ERR the limit must be between 1 and ${limits.holderCountMax}`,
);

const NO_SESSION = error("ERR KLOCK with SESSION can't be used in a script or transaction");

/**
 * The client's node removes the option from a plain call, unless it is of a release that doesn't
 * know it. Its client must then get the same error as from a leader of that release.
 */
function refuseAsync({ within }: KeyContext): ErrorReply {
  return within === 'nothing' ? SYNTAX_ERROR : NO_ASYNC;
}

const NO_ASYNC = error("ERR ASYNC can't be used in a script or transaction");

const ASYNC_WITHOUT_WAIT = error('ERR ASYNC needs WAIT');

/** With GET, the results that a connection hasn't fetched could take gigabytes. */
const NO_SESSION_EXTENSION = error(
  "ERR KEXTEND of a lock with SESSION can't be used in a script or transaction: send it on its own",
);

const ASYNC_CONFLICT = error("ERR ASYNC can't be combined with SESSION or GET");

const HEARTBEAT_WITHOUT_SESSION = error('ERR HEARTBEAT needs SESSION');

const SHORT_SESSION_LOCK = error(
  `ERR with SESSION, the time to live must be at least ${limits.sessionLockMsMin} ms`,
);

function blockingMsOf(options: WaitOptions | ErrorReply): number | undefined {
  return 'kind' in options || options.asyncAt > 0 ? undefined : options.waitMs || undefined;
}

/** Returns undefined unless the call is a valid KLOCK or KMLOCK with `ASYNC`. */
export function findAsyncCall(
  command: Command,
  args: readonly ByteString[],
): AsyncCall | undefined {
  if (args.length < 8 || (command.name !== 'klock' && command.name !== 'kmlock')) return undefined;
  const options = command.name === 'klock' ? parseOptions(args) : parseGroup(args);
  if ('kind' in options || options.asyncAt === 0) return undefined;
  const { waitMs, asyncAt } = options;
  return {
    id: parseInteger(args[asyncAt + 1] ?? '') ?? 0,
    keys: keysOf(command, args) ?? [],
    owner: command.wait?.ownerOf?.(args) ?? '',
    waitMs,
    isPlain: 'mode' in options && options.mode === 'exclusive',
    args: args.toSpliced(asyncAt, 2),
  };
}

/** A request, as far as its node and its leader both know it. */
interface SentCommand {
  readonly command: Pick<Command, 'name'> | undefined;
  readonly work: Work;
}

/** Returns the locks that a valid KLOCK or KMLOCK names, and its options for `QUEUE`. */
export function findLockCall({ command, work }: SentCommand): LockCall | undefined {
  const isGroup = command?.name === 'kmlock';
  if (work.kind !== 'command' || !(isGroup || command?.name === 'klock')) return undefined;
  const { db, args } = work;
  const options = isGroup ? parseGroup(args) : parseOptions(args);
  if ('kind' in options) return undefined;
  const { keys, owner } = 'keys' in options ? options : { keys: args.slice(1, 2), owner: args[2] };
  const { ticket = '', channel } = options;
  const call = { db, keys, owner: owner ?? '', ticket: decodeTicket(ticket), channel };
  return { ...call, isQueued: ticket !== '' };
}

export type LockCall = QueueCall & { readonly isQueued: boolean };

/** Returns whether the call is `KLOCK … SESSION`. */
export function isSessionLock({ name }: Command, args: readonly ByteString[]): boolean {
  if (name !== 'klock' || args.length === 4) return false;
  const options = parseOptions(args);
  return !('kind' in options) && options.isSession;
}

/**
 * Removes `HEARTBEAT` from a valid `KLOCK … SESSION`. Only the node of the client hears the
 * heartbeats, so the leader has no use for the option.
 */
export function withoutHeartbeat(args: readonly ByteString[]): readonly ByteString[] {
  return args.filter((arg, at) => at < 4 || asciiUpper(arg) !== 'HEARTBEAT');
}

/** Parses the only option of KEXTEND. Returns false if it is invalid. */
function parseEphemeral(context: KeyContext, args: readonly ByteString[], at: number): boolean {
  if (args.length === at) return true;
  context.isEphemeral = true;
  return args.length === at + 1 && asciiUpper(args[at] ?? '') === 'EPHEMERAL';
}

/**
 * `KEXTEND key owner ttl-ms [EPHEMERAL]`. Replaces the expiry. As with PEXPIRE, the new expiry can
 * be earlier than the old one. Nodes extend the locks of their clients with it (`KLOCK … SESSION`),
 * and name the request that acquired the lock. Such an extension never shortens the lease.
 */
const kextend: Command = {
  name: 'kextend',
  arity: -4,
  flags: ['write', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW update',
  purpose: 'edit',
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary: 'Extends a lock. Returns its fencing token, or nil if the owner no longer holds it.',
  complexity: 'O(log(N)), where N is the number of holders',
  arguments: [KEY, OWNER, TTL_MS, EPHEMERAL],
  runs: 'keys',
  execute(context, args) {
    const { keyspace, db } = context;
    const [, key = '', owner = '', ttl = ''] = args;
    if (!parseEphemeral(context, args, 4)) return SYNTAX_ERROR;
    const expiresAtMs = parseExpiry(context, ttl, { unit: MILLISECONDS, commandName: 'kextend' });
    if (typeof expiresAtMs !== 'number') return expiresAtMs;
    const lease = keyspace.find(db, key);
    if (lease === undefined) return NULL;
    const hold = findHold(lease, owner);
    const isForNode = keyspace.requestId !== '';
    if (isForNode && (hold === undefined || !keyspace.isOwnGrant(hold))) return NULL;
    if (!isLock(lease)) return WRONG_TYPE;
    if (hold === undefined || hasEnded(context, key, owner)) return NULL;
    // Only a command of its own can name the lock's request, without which its node would stop.
    if (isNested(context) && isForSession(hold)) return NO_SESSION_EXTENSION;
    // The node's extension may overtake a longer one of the holder, on which that relies.
    const untilMs = isForNode ? Math.max(expiresAtMs, hold.expiresAtMs) : expiresAtMs;
    return integer(keyspace.extend(lease, owner, untilMs));
  },
};

/**
 * `KMLOCK numkeys key [key ...] owner ttl-ms [option ...]`. Acquires all locks in one step, or
 * none. A client that waits reserves no lock, so two clients that need the same locks can't
 * block each other, whatever the order of their keys.
 */
const kmlock: Command = {
  name: 'kmlock',
  arity: -5,
  flags: ['write', 'denyoom', 'movablekeys'],
  keys: COUNTED_KEYS,
  keyUse: 'RW update',
  purpose: 'lock',
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary:
    'Acquires several locks in one step. Returns their tokens, or nil if any of them is taken.',
  complexity: 'O(N), where N is the number of keys',
  arguments: [{ name: 'numkeys', type: 'integer' }, KEYS, OWNER, TTL_MS, WAIT, ASYNC, ...QUEUE],
  wait: {
    msMaxOf: (args) => blockingMsOf(parseGroup(args)),
    ownerOf: groupOwnerOf,
    canRun: (lease, args) =>
      lease === undefined || findHold(lease, groupOwnerOf(args)) !== undefined,
    needsAllKeys: true,
  },
  runs: 'keys',
  execute(context, args) {
    const { keyspace, db, meter } = context;
    const group = parseGroup(args);
    if ('kind' in group) return group;
    if (group.asyncAt > 0) return refuseAsync(context);
    if (group.ticket !== undefined && isNested(context)) return NO_QUEUE;
    const { keys, owner, ttl } = group;
    const expiresAtMs = parseExpiry(context, ttl, { unit: MILLISECONDS, commandName: 'kmlock' });
    if (typeof expiresAtMs !== 'number') return expiresAtMs;
    if (keys.some((key) => hasEnded(context, key, owner))) return OWNER_ENDED;
    for (const key of keys) {
      meter.step(stepsPerKey);
      const lease = keyspace.find(db, key);
      if (mayWait(context, group) && context.isPollersTurn(db, key)) return NULL_ARRAY;
      if (lease === undefined) continue;
      if (findHold(lease, owner) === undefined) {
        if (!mayWait(context, group)) keyspace.countRefusal(lease);
        return NULL_ARRAY;
      }
      if (modeOf(lease) !== 'exclusive') return OTHER_MODE;
    }
    const untilMs = beginGrant(context, group, owner, expiresAtMs);
    const tokens = keys.map((key) => {
      const lease = keyspace.find(db, key);
      if (lease === undefined) return keyspace.lock(db, key, owner, untilMs).token;
      return renew(context, lease, { owner, hold: lease, expiresAtMs });
    });
    return array(tokens.map(integer));
  },
};

/** Called for each key of a waiting client, so this doesn't parse all arguments. */
function groupOwnerOf(args: readonly ByteString[]): ByteString {
  return args[2 + Number(args[1])] ?? '';
}

interface LockGroup extends WaitOptions {
  readonly keys: readonly ByteString[];
  readonly owner: ByteString;
  readonly ttl: ByteString;
}

function parseGroup(args: readonly ByteString[]): LockGroup | ErrorReply {
  const keys = keysOf(kmlock, args);
  if (keys === undefined || keys.length === 0) return INVALID_COUNT;
  if (keys.length > limits.lockGroupCountMax) return TOO_MANY_LOCKS;
  const [owner, ttl, ...words] = args.slice(2 + keys.length);
  const areKnown = words.every((it, at) => at % 2 === 1 || /^(wait|async|queue|notify)$/i.test(it));
  if (owner === undefined || ttl === undefined || words.length > 4) return SYNTAX_ERROR;
  if (owner === '') return NO_OWNER;
  const options = areKnown ? parseOptions(args, 4 + keys.length) : SYNTAX_ERROR;
  if ('kind' in options) return options;
  const { waitMs, asyncAt, ticket, channel } = options;
  return { keys, owner, ttl, waitMs, asyncAt, ticket, channel };
}

const TOO_MANY_LOCKS = ownError(
  'count',
  `ERR at most ${limits.lockGroupCountMax} locks can be acquired at once`,
);

const { kunlock, kmunlock } = releaseCommands;

export const lockCommands: readonly Command[] = [klock, kextend, kunlock, kmlock, kmunlock];
