import { splitAddress } from '../../base/address.ts';
import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { isForceKeyword } from '../../base/force-reason.ts';
import { limits } from '../../base/limits.ts';
import { stepsPerKey } from '../../base/meter.ts';
import { holderOf, isAcquired } from '../../keyspace/grant.ts';
import type { Hold, OwnedHold } from '../../keyspace/hold.ts';
import {
  findHold,
  firstHoldersOf,
  holderCountOf,
  holdersOf,
  isLock,
  modeOf,
} from '../../keyspace/holders.ts';
import { kindOf } from '../../keyspace/key-kind.ts';
import { type Holder, type Lease, NEVER, type Place } from '../../keyspace/lease.ts';
import {
  array,
  bulk,
  bulkOrNull,
  type ErrorReply,
  error,
  integer,
  map,
  NULL,
  ONE,
  type Reply,
  ZERO,
} from '../../resp/reply.ts';
import { NOT_AN_INTEGER, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import {
  type Command,
  KEY,
  NO_KEYS,
  ONE_KEY,
  optionalChoice,
  word,
  wrongArity,
} from '../command.ts';
import type { KeyContext, WaitingCommand } from '../context.ts';
import { remainingMs, timeReply } from '../keys/expiry.ts';
import { INVALID_CURSOR, parseCursor, scanLeases } from '../keys/keys.ts';
import { kclients } from './kclients.ts';
import { findListHold, type List, parseDatabases } from './list-token.ts';
import {
  type DetailsContext,
  type LockOrder,
  lockOrders,
  scanSources,
  sortLeases,
} from './lock-orders.ts';
import { mergeRecoveryFields, recoveryFields } from './recovery-report.ts';

/*
 * Commands for operators: who holds a lock, and who waits for it. They return
 * maps, to which later versions may add fields.
 */

/**
 * `KGET key [OWNER owner [DATABASES db ...] | ACQUIRED | DETAILS]`. With `OWNER`, describes only
 * that holder, or returns nil. `DATABASES` is for the lists of `list-token.ts`. With `ACQUIRED`,
 * returns nil for a value that was stored instead of being acquired as a lock. `DETAILS` adds the
 * fields of `LockActivity`.
 */
export const kget: Command = {
  name: 'kget',
  arity: -2,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary: 'Returns the holders of a lock and the number of waiting clients, or nil if it is free.',
  complexity: 'O(N), where N is the number of holders; O(log(N)) with OWNER',
  arguments: [
    KEY,
    optionalChoice('condition', [
      {
        name: 'holder',
        type: 'block',
        arguments: [
          { name: 'owner', type: 'string', token: 'OWNER' },
          { name: 'db', type: 'integer', token: 'DATABASES', optional: true, multiple: true },
        ],
      },
      word('ACQUIRED'),
      word('DETAILS'),
    ]),
  ],
  runs: 'keys',
  execute(context, args) {
    const isList = args.length > 5 && asciiUpper(args[4] ?? '') === 'DATABASES';
    if (isList) return describeList(context, args);
    const [, key = '', option = 'OWNER', owner] = args;
    const condition = asciiUpper(option);
    const isAlone = args.length === 3 && (condition === 'ACQUIRED' || condition === 'DETAILS');
    if (args.length !== 2 && args.length !== 4 && !isAlone) return wrongArity('kget');
    if (condition !== 'OWNER' && !isAlone) return SYNTAX_ERROR;
    if (condition === 'DETAILS' && !hasDetails(context)) return NOT_IN_SCRIPTS;
    if (owner !== undefined) return describeOwner(context, { key, owner, databases: [context.db] });
    const lease = context.keyspace.read(context.db, key);
    if (lease === undefined) return NULL;
    if (condition === 'ACQUIRED' && lease.type !== 'holders' && !isAcquired(lease)) return NULL;
    return map(fieldsOf(context, lease, holdersOf(lease), condition === 'DETAILS'));
  },
};

function describeList(context: KeyContext, args: readonly ByteString[]): Reply {
  const [, key = '', option = '', owner = ''] = args;
  if (asciiUpper(option) !== 'OWNER') return SYNTAX_ERROR;
  const databases = parseDatabases(context, args.slice(5));
  if ('kind' in databases) return databases;
  return describeOwner(context, { key, owner, databases });
}

function describeOwner(context: KeyContext, list: List): Reply {
  const copy = findListHold(context, list);
  return copy === undefined ? NULL : map(fieldsOf(context, copy.lease, [copy.hold]));
}

export function hasDetails(context: KeyContext): context is DetailsContext {
  return context.hooks !== undefined && context.within !== 'script';
}

export const NOT_IN_SCRIPTS = error('ERR DETAILS and SORT are not allowed in scripts');

/** Returns the reply to `KLOCK … GET` if the lock is taken. */
export function describeLock(context: KeyContext, lease: Lease): Reply {
  return map(fieldsOf(context, lease));
}

/** Returns the fields of the first holder, and then those of the lock. */
function fieldsOf(
  context: KeyContext,
  lease: Lease,
  listed: readonly OwnedHold[] = firstHoldersOf(lease, limits.listedHolderCountMax),
  wantsDetails = false,
): Readonly<Record<string, Reply>> {
  const count = holderCountOf(lease);
  const kind = kindOf(lease);
  const details = wantsDetails && hasDetails(context) ? context : undefined;
  const describe = (hold: Hold, at = 0): ReturnType<typeof holderFields> => {
    context.meter.step(stepsPerKey);
    const fields = holderFields(context, hold);
    if (details === undefined || at >= limits.detailedHolderCountMax) return fields;
    return { ...fields, ...details.hooks.activity.holdDetailsOf(details, lease, hold) };
  };
  const holders = listed.map(describe);
  const limit = details && context.keyspace.history.findLimit(lease);
  // Each lock library has its own format for owners in a collection, so the owner is nil.
  const [first = describe(lease)] = holders;
  return {
    owner: first.owner,
    token: first.token,
    'ttl-ms': first['ttl-ms'],
    mode: modeReply(lease),
    waiters: integer(context.waitersOf(lease.db, lease.key).length),
    holders: array((holders.length === 0 ? [first] : holders).map(map)),
    ...(count > listed.length && { 'holder-count': integer(count) }),
    ...(kind !== 'lock' && { kind: bulk(kind) }),
    ...(limit !== undefined && { limit: integer(limit) }),
    ...details?.hooks.activity.lockDetailsOf(details, lease),
  };
}

function holderFields(context: KeyContext, holder: Hold & { readonly owner?: ByteString }) {
  const client = holderOf(holder);
  return {
    owner: bulkOrNull(holder.owner),
    token: integer(holder.token),
    'ttl-ms': timeReply(holder.expiresAtMs === NEVER ? -1 : remainingMs(context, holder)),
    'held-ms': client ? integer(context.keyspace.nowMs - client.sinceMs) : NULL,
    ...clientFields(client),
  };
}

/** @param client undefined if unknown, because an older version granted the lock */
export function clientFields(client: Holder | undefined) {
  return {
    'client-name': bulkOrNull(client?.name),
    'client-address': bulkOrNull(client?.peerAddress),
    'client-user': bulkOrNull(client?.account.name),
  };
}

function modeReply(lease: Lease): Reply {
  return isLock(lease) ? bulk(modeOf(lease)) : NULL;
}

/** `KLOCKS [cursor] [option ...]`. Works like SCAN, but doesn't need a cursor to start. */
const klocks: Command = {
  name: 'klocks',
  arity: -1,
  flags: ['readonly'],
  keys: NO_KEYS,
  tips: ['nondeterministic_output', 'request_policy:special'],
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary: 'Lists the locks that the user can read, one page at a time, like SCAN.',
  complexity: 'O(N), where N is the number of locks examined',
  arguments: [
    { name: 'cursor', type: 'integer', optional: true },
    { name: 'pattern', type: 'pattern', token: 'MATCH', optional: true },
    { name: 'text', type: 'string', token: 'SEARCH', optional: true },
    { name: 'count', type: 'integer', token: 'COUNT', optional: true },
    { ...word('NOEXPIRY'), optional: true },
    { ...word('WAITING'), optional: true },
    { ...word('DETAILS'), optional: true },
    {
      name: 'order',
      type: 'oneof',
      token: 'SORT',
      optional: true,
      arguments: [...lockOrders.keys()].map(word),
    },
    { name: 'limit', type: 'integer', token: 'LIMIT', optional: true },
    { ...word('PAGED'), optional: true },
  ],
  runs: 'cursor',
  execute(context, [, ...options]) {
    const cursor = /^[0-9]/.test(options[0] ?? '') ? options.shift() : '0';
    const parsed = parseListOptions(options);
    if ('kind' in parsed) return parsed;
    const { words, order, limit } = parsed;
    const details = hasDetails(context) ? context : undefined;
    if (details === undefined && (order || words.has('DETAILS'))) return NOT_IN_SCRIPTS;
    const step = findPage(context, cursor ?? '0', parsed);
    if ('kind' in step) return step;
    const { leases } = step;
    const sorted = order && details ? sortLeases(details, order, leases) : leases;
    const locks = sorted.slice(0, limit).map((lease) => {
      context.meter.step(stepsPerKey);
      const fields = fieldsOf(context, lease, undefined, words.has('DETAILS'));
      return map({ key: bulk(lease.key), ...fields });
    });
    return array([bulk(String(step.position)), array(locks)]);
  },
};

/** A key that clients wait for or are refused blocks them, whatever its kind. */
function findPage(
  context: KeyContext,
  cursor: ByteString,
  { words, others, order, search }: ListOptions,
): ReturnType<typeof scanLeases> {
  const options = ['COUNT', defaultCount, ...others];
  const { keyspace, db, meter, caller } = context;
  const isListed = (lease: Lease): boolean =>
    (lease.expiresAtMs === NEVER || !words.has('NOEXPIRY')) &&
    caller.account.permissions?.allowsReading(lease.key, meter) !== false &&
    (search === undefined || mentions(context, lease, search));
  if (words.has('WAITING')) {
    // Filter first, or the locks of other users would use up COUNT.
    return scanLeases(context, cursor, options, [...waitedLocks(context)].filter(isListed));
  }
  if (order?.sources === undefined || !hasDetails(context)) {
    const step = scanLocks(context, cursor, options);
    return 'kind' in step ? step : { ...step, leases: step.leases.filter(isListed) };
  }
  const position = parseCursor(cursor);
  if (position === undefined) return INVALID_CURSOR;
  const countMax = words.has('PAGED') ? limits.rankedKeyCountMax : Number.POSITIVE_INFINITY;
  const page = scanSources(context, order.sources, { cursor: position, countMax });
  const leases = [...page.keys].flatMap((key) => keyspace.peek(db, key) ?? []).filter(isListed);
  const all = [...options, 'COUNT', String(limits.scanCountMax)];
  const step = scanLeases(context, cursor, all, sortLeases(context, order, leases));
  return 'kind' in step ? step : { ...step, position: page.cursor };
}

/**
 * Returns whether the lock's name, or a holder's owner or client name, contains the text, or the
 * text is a holder's address or host. A part of an address would match every search for a number.
 */
function mentions({ meter }: KeyContext, lease: Lease, search: Search): boolean {
  const holds = isLock(lease) ? holdersOf(lease) : [{ ...lease, owner: '' }];
  const contains = (text: ByteString): boolean => {
    meter.step(1 + Math.floor(text.length / searchedBytesPerStep));
    return (search.isBinary ? text : searchTextOf(text)).includes(search.text);
  };
  const isSearched = (hold: (typeof holds)[number]): boolean => {
    const { name = '', peerAddress = '' } = holderOf(hold) ?? {};
    if (contains(hold.owner.slice(0, limits.searchedOwnerBytesMax)) || contains(name)) return true;
    if (!contains(peerAddress)) return false;
    const address = searchTextOf(peerAddress);
    return search.text === address || search.text === splitAddress(address).host;
  };
  return contains(lease.key) || holds.some(isSearched);
}

const searchedBytesPerStep = 32;

/** The text of `SEARCH`: its exact bytes if it is binary, and otherwise its `searchTextOf`. */
interface Search {
  readonly text: string;
  readonly isBinary: boolean;
}

/** Decoding makes all bytes that aren't UTF-8 look alike, so a search for them compares bytes. */
function searchOf(bytes: ByteString): Search {
  const text = searchTextOf(bytes);
  const isBinary = text.includes('\ufffd');
  return { text: isBinary ? bytes : text, isBinary };
}

/** In lower case, a sigma depends on its place in the word. */
function searchTextOf(text: ByteString): string {
  return Buffer.from(text, 'latin1').toString().toUpperCase();
}

/** Like `scanLeases`, without other keys. Continues after steps that have found only those. */
function scanLocks(
  context: KeyContext,
  cursor: ByteString,
  options: readonly ByteString[],
): ReturnType<typeof scanLeases> {
  let firstPosition: number | undefined;
  for (let next = cursor; ;) {
    const step = scanLeases(context, next, options);
    if ('kind' in step) return step;
    const { position } = step;
    const leases = step.leases.filter((lease) => kindOf(lease) === 'lock');
    firstPosition ??= position;
    const hasOnlyOthers = leases.length === 0 && step.leases.length > 0;
    const continues = hasOnlyOthers && firstPosition - position < limits.skippedKeyCountMax;
    if (position === 0 || !continues) return { position, leases };
    next = String(position);
  }
}

interface ListOptions {
  /** The options that have no value. */
  readonly words: ReadonlySet<ByteString>;
  /** The options of SCAN. */
  readonly others: readonly ByteString[];
  readonly order: LockOrder | undefined;
  readonly search: Search | undefined;
  /** The maximum number of locks of one page. */
  readonly limit: number | undefined;
}

function parseListOptions(options: readonly ByteString[]): ListOptions | ErrorReply {
  const words = new Set<ByteString>();
  const others: ByteString[] = [];
  let order: LockOrder | undefined;
  let limit: number | undefined;
  let search: Search | undefined;
  for (let at = 0; at < options.length;) {
    const word = asciiUpper(options[at] ?? '');
    const value = options[at + 1] ?? '';
    const isAlone = ['NOEXPIRY', 'WAITING', 'DETAILS', 'PAGED'].includes(word);
    if (isAlone) {
      words.add(word);
    } else if (word === 'SORT') {
      if (order !== undefined) return SYNTAX_ERROR;
      order = lockOrders.get(asciiUpper(value));
      if (order === undefined) return SYNTAX_ERROR;
    } else if (word === 'SEARCH') {
      if (search !== undefined || at + 1 === options.length) return SYNTAX_ERROR;
      search = searchOf(value);
    } else if (word === 'LIMIT') {
      if (limit !== undefined) return SYNTAX_ERROR;
      limit = Number(parseInteger(value));
      if (!(limit >= 1)) return Number.isNaN(limit) ? NOT_AN_INTEGER : SYNTAX_ERROR;
    } else {
      others.push(...options.slice(at, at + 2));
    }
    at += isAlone ? 1 : 2;
  }
  return { words, others, order, search, limit: limit ?? (order && Number(defaultCount)) };
}

/** Yields the locks that clients wait for, the longest queue first. */
function* waitedLocks(context: KeyContext): Iterable<Lease> {
  const { keyspace, db, meter } = context;
  const queues = [...context.waitedKeys(db)].sort(
    (one, other) => other.waiterCount - one.waiterCount,
  );
  for (const { key } of queues) {
    meter.step(stepsPerKey);
    const lease = keyspace.peek(db, key);
    if (lease !== undefined) yield lease;
  }
}

/** The default COUNT of KLOCKS and KWAITERS. */
const defaultCount = '100';

/** `KWAITERS key [COUNT count]` */
export const kwaiters: Command = {
  name: 'kwaiters',
  arity: -2,
  flags: ['readonly'],
  keys: ONE_KEY,
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary: 'Lists the clients that are waiting for a lock, in queue order.',
  complexity: 'O(N), where N is the number of clients returned',
  arguments: [KEY, { name: 'count', type: 'integer', token: 'COUNT', optional: true }],
  runs: 'keys',
  execute(context, [, key = '', ...options]) {
    const [word = 'COUNT', countText = defaultCount] = options;
    const isComplete = options.length === 0 || options.length === 2;
    if (asciiUpper(word) !== 'COUNT' || !isComplete) return SYNTAX_ERROR;
    const count = parseInteger(countText);
    if (count === undefined) return NOT_AN_INTEGER;
    if (count < 1) return SYNTAX_ERROR;
    const waiters: Reply[] = [];
    for (const request of context.waitersOf(context.db, key)) {
      if (waiters.length >= count) break;
      context.meter.step(stepsPerKey);
      waiters.push(describeWaiter(context, request));
    }
    return array(waiters);
  },
};

/** The owner and the mode are nil if the client doesn't wait for a lock but for a list (BLPOP). */
function describeWaiter({ keyspace }: KeyContext, { work, ticket }: WaitingCommand): Reply {
  const words = work.args.map(asciiUpper);
  const isGroup = words[0] === 'KMLOCK';
  const isLock = isGroup || words[0] === 'KLOCK';
  const options = isGroup ? [] : words.slice(4);
  const limitAt = isLock ? options.indexOf('LIMIT') : -1;
  const others = limitAt >= 0 ? 'limit' : 'exclusive';
  return map({
    owner: isLock ? bulkOrNull(work.args[isGroup ? 2 + Number(words[1]) : 2]) : NULL,
    mode: isLock ? bulk(options.includes('SHARED') ? 'shared' : others) : NULL,
    'waiting-ms': integer(Math.max(0, keyspace.nowMs - ticket.sinceMs)),
    ...clientFields(work.caller),
    ...(limitAt >= 0 && { limit: integer(Number(options[limitAt + 1])) }),
  });
}

/** `KSTATS` */
const kstats: Command = {
  name: 'kstats',
  arity: 1,
  flags: ['readonly', 'fast'],
  keys: NO_KEYS,
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary: 'Counts the locks, counters, waiting clients and grants, and lists lagging nodes.',
  complexity: 'O(1); in a recovery period O(N), where N is the number of locks that it refuses',
  arguments: [],
  runs: 'every',
  execute(context) {
    const { keyspace, waiting, lags, term } = context;
    const { committed } = keyspace;
    const { counter, data } = committed.kindCounts();
    // A key's kind is counted at the commit. Until then, a new key counts as a lock.
    let keyCount = 0;
    for (let db = 0; db < committed.databaseCount; db += 1) keyCount += keyspace.size(db);
    return map({
      held: integer(Math.max(0, keyCount - counter - data)),
      waiters: integer(waiting.count),
      'longest-wait-ms': integer(waiting.longestMs),
      // Every leader counts only its own grants.
      grants: integer(keyspace.history.counts.events.granted),
      terms: integer(term),
      counters: integer(counter),
      'data-keys': integer(data),
      ...Object.fromEntries([...lags].map(([id, count]) => [`lag-node${id}`, integer(count)])),
      ...recoveryFields(context, ({ locks }) => [...locks].filter((it) => mayGet(context, it))),
    });
  },
  merge(replies) {
    const merged = new Map<string, number>();
    for (const reply of replies) {
      for (const [name, value] of reply.kind === 'map' ? reply.entries : []) {
        if (name.kind !== 'bulk' || value.kind !== 'integer') continue;
        const total = merged.get(name.value) ?? 0;
        const count = Number(value.value);
        const isLongest = name.value === 'longest-wait-ms';
        merged.set(name.value, isLongest ? Math.max(total, count) : total + count);
      }
    }
    const totals = Object.fromEntries([...merged].map(([name, total]) => [name, integer(total)]));
    return map({ ...totals, ...mergeRecoveryFields(replies) });
  },
};

/** Like KGET, the refusals of a lock show its name and its clients. */
function mayGet({ caller, meter }: KeyContext, { key }: Place): boolean {
  meter.step(1);
  return caller.account.permissions?.findDenial(kget, [kget.name, key], meter) === undefined;
}

/**
 * `KFORCE key [OWNER owner] [TOKEN token] [reason]`. With `OWNER`, only that owner loses the lock,
 * and only if it still holds it. With `TOKEN`, a later lease of the same owner stays too.
 */
const kforce: Command = {
  name: 'kforce',
  arity: -2,
  flags: ['write'],
  keys: ONE_KEY,
  keyUse: 'RM delete',
  purpose: 'force',
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary: "Releases another client's lock. Returns 1, or 0 if none matches. Deletes only locks.",
  complexity: 'O(1)',
  arguments: [
    KEY,
    { name: 'owner', type: 'string', token: 'OWNER', optional: true },
    { name: 'token', type: 'integer', token: 'TOKEN', optional: true },
    { name: 'reason', type: 'string', optional: true },
  ],
  runs: 'keys',
  execute({ keyspace, db }, [, key = '', ...options]) {
    const isOneOwner = asciiUpper(options[0] ?? '') === 'OWNER';
    const [, owner] = isOneOwner ? options.splice(0, 2) : [];
    const hasToken = options.length > 1 && asciiUpper(options[0] ?? '') === 'TOKEN';
    const token = hasToken ? parseInteger(options.splice(0, 2)[1] ?? '') : undefined;
    if (hasToken && token === undefined) return NOT_AN_INTEGER;
    const [reason = '', ...more] = options;
    if (isForceKeyword(reason) || (isOneOwner && owner === undefined)) return LACKS_VALUE;
    if (more.length > 0) return SYNTAX_ERROR;
    if (reason.length > limits.forceReasonBytesMax) return REASON_TOO_LONG;
    const lease = keyspace.find(db, key);
    if (lease === undefined) return ZERO;
    if (kindOf(lease) === 'counter') return IS_COUNTER;
    if (kindOf(lease) === 'data' && !isLeasedList(lease)) return IS_DATA;
    if (hasToken && owner === undefined && lease.type === 'holders') return NEEDS_OWNER;
    const hold = owner === undefined ? lease : findHold(lease, owner);
    if (hold === undefined || (hasToken && hold.token !== Number(token))) return ZERO;
    keyspace.force(lease, reason);
    if (owner === undefined) keyspace.delete(db, key);
    else keyspace.release(lease, owner);
    return ONE;
  },
};

/** A script that finds a key missing, and creates it with an expiry, may keep a lock in a list. */
function isLeasedList(lease: Lease): boolean {
  return lease.type === 'list' && isAcquired(lease) && lease.expiresAtMs !== NEVER;
}

const IS_COUNTER = error(
  'WRONGTYPE the key is a counter, not a lock: it would start again at 1, and repeat tokens. ' +
    'If you are sure, delete it with DEL',
);

const IS_DATA = error(
  'WRONGTYPE the key is a list or a rate limit, not a lock. If you are sure, delete it with DEL',
);

const LACKS_VALUE = error('ERR syntax error: write OWNER owner, TOKEN token, and then the reason');

const NEEDS_OWNER = error('ERR the lock can have several holders: name the owner as well');

const REASON_TOO_LONG = error(`ERR the reason is longer than ${limits.forceReasonBytesMax} bytes`);

export const lockInspectionCommands: readonly Command[] = [
  kget,
  klocks,
  kclients,
  kwaiters,
  kstats,
  kforce,
];
