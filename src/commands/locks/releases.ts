import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { stepsPerKey } from '../../base/meter.ts';
import { grantedAtMs, hasKeptId, isForSession, keptId } from '../../keyspace/grant.ts';
import { findHold, isLock } from '../../keyspace/holders.ts';
import type { Lease } from '../../keyspace/lease.ts';
import {
  type ErrorReply,
  error,
  integer,
  ONE,
  type Reply,
  WRONG_TYPE,
  ZERO,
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
  word,
} from '../command.ts';
import type { KeyContext } from '../context.ts';
import { MILLISECONDS, parseExpiry } from '../keys/expiry.ts';
import type { OwnedLocks } from './async-waits.ts';

/*
 * The commands that release locks.
 *
 * Suppose that a pool has sent an acquisition twice, and that the second copy arrives after the
 * release. It takes the lock again, for a job that has ended. So `FINAL` ends the owner as well:
 * the partition remembers it (`keyspace/ended-owners.ts`), refuses its acquisitions and extensions,
 * and gives every copy of the release the first reply.
 */

/** A valid `KUNLOCK` or `KMUNLOCK`. */
export interface Release extends OwnedLocks {
  /** `FINAL`: the largest token that the owner has got, or 0 for any. Undefined without it. */
  readonly token: number | undefined;
  /** `KEEP`: the lease stays until this many ms after its grant. */
  readonly keepMs: number;
  readonly isEphemeral: boolean;
}

const FINAL: readonly ArgumentDoc[] = [
  { name: 'token', type: 'integer', token: 'FINAL', optional: true },
  { name: 'keep-ms', type: 'integer', token: 'KEEP', optional: true },
];

/** `KUNLOCK key owner [FINAL token [KEEP ms]] [EPHEMERAL]` */
const kunlock: Command = {
  name: 'kunlock',
  arity: -3,
  flags: ['write', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RM delete',
  purpose: 'edit',
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary: 'Releases a lock. Returns 1, or 0 if the owner no longer holds it.',
  complexity: 'O(log(N)), where N is the number of holders',
  arguments: [KEY, OWNER, ...FINAL, { ...word('EPHEMERAL'), optional: true }],
  runs: 'keys',
  execute(context, args) {
    const [, key = '', owner = ''] = args;
    if (args.length > 3) {
      const parsed = parseOptions([key], args, 2);
      if ('kind' in parsed) return parsed;
      if (parsed.isEphemeral) context.isEphemeral = true;
      if (parsed.token !== undefined) return releaseFinally(context, parsed);
    }
    const lease = context.keyspace.find(context.db, key);
    if (lease === undefined) return ZERO;
    if (!isLock(lease)) return WRONG_TYPE;
    return release(context, lease, owner) ? ONE : ZERO;
  },
};

/** `KMUNLOCK numkeys key [key ...] owner [FINAL token [KEEP ms]]` */
const kmunlock: Command = {
  name: 'kmunlock',
  arity: -4,
  flags: ['write', 'movablekeys'],
  keys: COUNTED_KEYS,
  keyUse: 'RM delete',
  purpose: 'edit',
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary: 'Releases several locks in one step. Returns how many of them the owner still held.',
  complexity: 'O(N), where N is the number of keys',
  arguments: [{ name: 'numkeys', type: 'integer' }, KEYS, OWNER, ...FINAL],
  runs: 'keys',
  execute(context, args) {
    const { keyspace, db, meter } = context;
    const parsed = parseGroup(args);
    if ('kind' in parsed) return parsed;
    if (parsed.token !== undefined) return releaseFinally(context, parsed);
    let count = 0;
    for (const key of parsed.keys) {
      meter.step(stepsPerKey);
      const lease = keyspace.find(db, key);
      if (lease !== undefined && release(context, lease, parsed.owner)) count += 1;
    }
    return integer(count);
  },
};

export const releaseCommands = { kunlock, kmunlock } as const;

export const INVALID_COUNT = error('ERR invalid numkeys value');

/** Returns undefined unless the call is a valid `KUNLOCK` or `KMUNLOCK`. */
export function findRelease(
  command: Pick<Command, 'name'> | undefined,
  args: readonly ByteString[],
): Release | undefined {
  if (!isRelease(command)) return undefined;
  const isGroup = command?.name === kmunlock.name;
  const parsed = isGroup ? parseGroup(args) : parseOptions(args.slice(1, 2), args, 2);
  return 'kind' in parsed ? undefined : parsed;
}

export function isRelease(command: Pick<Command, 'name'> | undefined): boolean {
  return command?.name === kunlock.name || command?.name === kmunlock.name;
}

function parseGroup(args: readonly ByteString[]): Release | ErrorReply {
  const keys = keysOf(kmunlock, args);
  if (keys === undefined || keys.length === 0) return INVALID_COUNT;
  const parsed = parseOptions(keys, args, 2 + keys.length);
  return 'kind' in parsed || !parsed.isEphemeral ? parsed : SYNTAX_ERROR;
}

function parseOptions(
  keys: readonly ByteString[],
  args: readonly ByteString[],
  ownerAt: number,
): Release | ErrorReply {
  const owner = args[ownerAt];
  if (owner === undefined) return SYNTAX_ERROR;
  let token: number | undefined;
  let keepMs: number | undefined;
  let isEphemeral = false;
  for (let at = ownerAt + 1; at < args.length; at += 1) {
    const option = asciiUpper(args[at] ?? '');
    if (option === 'EPHEMERAL' && !isEphemeral) {
      isEphemeral = true;
      continue;
    }
    const isNew =
      option === 'FINAL' ? token === undefined : option === 'KEEP' && keepMs === undefined;
    at += 1;
    if (!isNew || at === args.length) return SYNTAX_ERROR;
    const number = parseInteger(args[at] ?? '');
    if (typeof number !== 'number' || number < 0) return NOT_AN_INTEGER;
    if (option === 'FINAL') token = number;
    else keepMs = number;
  }
  if (token === undefined && keepMs !== undefined) return KEEP_WITHOUT_FINAL;
  return { keys, owner, token, keepMs: keepMs ?? 0, isEphemeral };
}

const KEEP_WITHOUT_FINAL = error('ERR KEEP needs FINAL');

/** Releases the lock for its owner. Returns false if the owner doesn't hold it. */
function release({ keyspace }: KeyContext, lease: Lease, owner: ByteString): boolean {
  const hold = findHold(lease, owner);
  if (hold === undefined) return false;
  // Take the lease over first. Otherwise its connection would be closed, as it is after DEL.
  if (isForSession(hold)) keyspace.extend(lease, owner, hold.expiresAtMs);
  keyspace.release(lease, owner);
  return true;
}

/**
 * Every copy releases what it finds, because `FINAL 0` may follow a release whose token was too
 * small. Only the reply comes from the first one.
 */
function releaseFinally(context: KeyContext, call: Release): Reply {
  const { keyspace, db, hooks, meter, within } = context;
  const { keys, owner, keepMs } = call;
  if (within === 'script' || within === 'transaction') return NESTED_FINAL;
  if (keepMs > 0) {
    const refusal = parseExpiry(context, `${keepMs}`, { unit: MILLISECONDS, commandName: 'keep' });
    if (typeof refusal !== 'number') return refusal;
  }
  let heldCount = 0;
  for (const key of keys.length > 1 ? new Set(keys) : keys) {
    meter.step(stepsPerKey);
    const wasHeld = endHold(context, key, call);
    if (hooks?.endedOwners.end(keyspace, { db, key, owner }, wasHeld) ?? wasHeld) heldCount += 1;
  }
  // A power failure can make the cluster forget such an owner, which costs no holder its lock.
  if (heldCount === 0 && !keyspace.hasChangedKey) context.isEphemeral = true;
  return heldCount === 0 ? ZERO : integer(heldCount);
}

const NESTED_FINAL = error("ERR FINAL can't be used in a script or transaction");

/** Returns whether the owner had the lease that the release names. */
function endHold(context: KeyContext, key: ByteString, call: Release): boolean {
  const { keyspace, db } = context;
  const { keys, owner, token = 0, keepMs } = call;
  const lease = keyspace.find(db, key);
  const hold = lease && findHold(lease, owner);
  if (lease === undefined || hold === undefined) return false;
  // The owner has acquired the lock again, and may rely on that lease.
  if (token > 0 && hold.token > token) return false;
  const isNamed = keys.length === 1 ? hold.token === token : token > 0;
  // The minimum hold counts from the grant, so it doesn't matter when a copy arrives.
  const keptUntilMs = isNamed && keepMs > 0 ? grantedAtMs(hold) + keepMs : 0;
  if (keptUntilMs <= keyspace.nowMs) release(context, lease, owner);
  else if (!hasKeptId(hold)) keyspace.extend(lease, owner, keptUntilMs, keptId);
  return isNamed;
}
