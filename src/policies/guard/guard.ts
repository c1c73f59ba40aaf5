import type { ByteString } from '../../base/byte-string.ts';
import { assert } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { type Meter, stepsPerKey } from '../../base/meter.ts';
import { Attempt } from '../../commands/attempt.ts';
import { type Command, type KeyCommand, keysOf, purposeOf } from '../../commands/command.ts';
import type { KeyContext, ServerPort } from '../../commands/context.ts';
import { isAcquired, isGrantTo } from '../../keyspace/grant.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { type Lease, NEVER } from '../../keyspace/lease.ts';
import { type Change, changeBetween } from '../../keyspace/lock-watcher.ts';
import { ownError, type Reply } from '../../resp/reply.ts';
import { findAcquirer, hasOwnName, isSameClient, type Sender, senderOf } from '../doctor/client.ts';
import type { Doctor } from '../doctor/doctor.ts';
import { type Habits, isRegular } from '../doctor/habits.ts';
import { mayBeUnique } from '../redlock/levels.ts';
import { lastIndexIn } from '../verdict/owner-check.ts';
import { GuardLearner } from './guard-learner.ts';
import {
  type KeyRecord,
  markOf,
  readHabits,
  readKeyRecord,
  type Suspect,
  UNBOUND,
  writeKeyRecord,
} from './guard-record.ts';

/*
 * Decides which changes `--guard-locks` blocks. `policies/hooks.ts` wraps every write command in
 * the guard, and reports expiries to it. It blocks two kinds of changes:
 *
 * A lapsed change. Worker A takes a lock with SET NX, and works for too long. Its lease expires,
 * worker B takes the lock, and A then sends DEL. The guard ignores that DEL, so B keeps the lock.
 *
 * A blind overwrite. Worker B holds a lock, and worker A sends a SET that checks no owner. The
 * guard refuses it with LOCKED.
 *
 * The guard judges a command by its result: the command runs, and if it has made such a change, it
 * is rolled back and runs again as if the key were missing.
 *
 *   client     a host, a user and a client name. A pool is one client with several connections.
 *   suspect    a client whose lease of this key has expired, like A, so its release may yet come.
 *              It is bound to the first later lease that it tries to change, and only that lease
 *              is protected from it, because the guard may be wrong about it.
 *   handover   a release by another client than the holder, or by another of its connections
 *   habits     how common both kinds of handover are for keys with this pattern, such as `job:*`
 *   mark       a note on the current lease, which says what its expiry will mean
 *
 * `guard-learner.ts` records suspects and habits. design/doctor.md lists the guard's promises.
 */

export const LOCKED = ownError(
  'locked',
  'LOCKED another owner holds this lock, and --guard-locks forbids overwriting it; ' +
    'acquire it with SET NX, or release it with KFORCE',
);

/** Returns the command with the guard applied to it. A script's commands are guarded one by one. */
export function guarding(
  command: Command,
  findGuard: (context: KeyContext) => Guard | undefined,
): Command {
  if (command.runs !== 'keys' || !command.flags.includes('write')) return command;
  return {
    ...command,
    execute(context: KeyContext, args: readonly ByteString[]) {
      const guard = context.server.guardedLocks && findGuard(context);
      // Commands that the node itself runs have no address, and come from no lapsed holder.
      if (!guard || context.caller.peerAddress === '') return command.execute(context, args);
      return guard.run({ command, context, args });
    },
  };
}

interface Call {
  readonly command: KeyCommand;
  readonly context: KeyContext;
  readonly args: readonly ByteString[];
}

/** A change that could cost the holder its lock, and that another connection has made. */
interface Intrusion {
  /** The lease before the change. */
  readonly lease: Lease;
  readonly change: Change;
  readonly sender: Sender;
  /** `connections` if the sender and the holder are the same client, and otherwise `clients`. */
  readonly handover: keyof Habits;
  /** Whether the owner is an argument. That proves nothing for a shared one, like `1`. */
  readonly isNamed: boolean;
}

/** A change that mustn't happen, and the record of its key afterwards. */
interface Block {
  readonly lease: Lease;
  readonly change: Change;
  readonly record: KeyRecord;
}

/** Guards the locks of one partition. It has no state besides the records in the keyspace. */
export class Guard {
  /** Set when the partition's commands can run. */
  server: Pick<ServerPort, 'guardedLocks'> = {};
  readonly #learner: GuardLearner;

  /** @param partitionCount the partitions of a node share the limit on suspects */
  constructor(doctor: Doctor, partitionCount = 1) {
    this.#learner = new GuardLearner(doctor, partitionCount);
  }

  /** Runs a command, undoes it if it must be blocked, and learns from its result. */
  run(call: Call): Reply {
    const { command, context, args } = call;
    const { keyspace, db, meter } = context;
    const purpose = purposeOf(command, args);
    if (purpose === 'count') return this.#runIncrement(call);
    const leases = new Map<ByteString, Lease>();
    for (const key of keysOf(command, args) ?? []) {
      meter.step(stepsPerKey);
      if (!this.#guards(key, meter)) continue;
      const lease = keyspace.peek(db, key);
      if (lease === undefined) {
        if (purpose === 'delete') this.#learner.freeKeyReleased(context, key);
      } else if (isGuardable(lease, call)) {
        leases.set(key, lease);
      }
    }
    if (leases.size === 0) return command.execute(context, args);
    const attempt = new Attempt(context);
    const firstEffect = attempt.begin();
    let reply = command.execute(context, args);
    if (keyspace.effectCount === firstEffect) return reply;
    const blocks = [...leases.values()].flatMap((lease) => findBlock(call, lease) ?? []);
    if (blocks.length > 0) reply = runBlocked(call, blocks, attempt);
    const counted = new Set<number>();
    for (const lease of leases.values()) this.#learn(call, lease, counted);
    return reply;
  }

  /** Returns whether the guard has to see the commands of a script with these keys. */
  guardsAny(keys: readonly ByteString[], meter: Meter): boolean {
    return this.server.guardedLocks !== undefined && keys.some((key) => this.#guards(key, meter));
  }

  /** Called on the leader, after it has expired or forced a lease. */
  leaseExpired(keyspace: Keyspace, lease: Lease): void {
    if (isAcquired(lease) && this.#guards(lease.key)) this.#learner.leaseExpired(keyspace, lease);
  }

  #guards(key: ByteString, meter?: Meter): boolean {
    // The name of its record has to stay below the length that V8 hashes.
    return key.length <= limits.uniqueKeyBytesMax && !!this.server.guardedLocks?.(key, meter);
  }

  /** An increment is never blocked, because it shows that the key is a counter and no lock. */
  #runIncrement({ command, context, args }: Call): Reply {
    const [, key = ''] = args;
    const reply = command.execute(context, args);
    if (reply.kind === 'error') return reply;
    if (this.#guards(key, context.meter)) this.#learner.keyCounted(context, key);
    return reply;
  }

  /**
   * Passes on what the command has done to a lease.
   *
   * @param counted the patterns whose habits the command has already changed
   */
  #learn(call: Call, lease: Lease, counted: Set<number>): void {
    const { command, context, args } = call;
    const { keyspace } = context;
    const after = keyspace.peek(lease.db, lease.key);
    if (after !== undefined) return this.#learner.leaseChanged(context, lease, after);
    // The holder doesn't know that an operator has forced its lease, just as after an expiry.
    if (purposeOf(command, args) === 'force') {
      return this.leaseExpired(keyspace, { ...lease, expiresAtMs: keyspace.nowMs });
    }
    // A release that the guard would never block says nothing about the ones that it could.
    if (!isAuthorized(call, lease)) this.#learner.leaseReleased(context, lease, counted);
  }
}

/** Returns whether the guard protects this lease from this command. */
function isGuardable(lease: Lease, { command, context }: Call): boolean {
  // A value that was stored without a condition is no lock: a cache's SET and DEL always work.
  if (!isAcquired(lease)) return false;
  // A lock without an expiry would stay forever if the guard blocked its real release.
  if (lease.expiresAtMs === NEVER) return false;
  if (lease.type === 'string') return true;
  // A collection is protected only from commands for the whole key, such as a bare DEL. Redisson's
  // script and a semaphore's ZREM remove their own element, and the key goes with the last one.
  return command.group === 'generic' && context.within !== 'script';
}

/** Returns the block for what the command has just done to a lease; undefined if that may stand. */
function findBlock(call: Call, lease: Lease): Block | undefined {
  const intrusion = findIntrusion(call, lease);
  if (intrusion === undefined) return undefined;
  const { keyspace } = call.context;
  if (isCustomary(intrusion, readHabits(keyspace, lease))) return undefined;
  const { change, handover } = intrusion;
  const record = readKeyRecord(keyspace, lease);
  const mark = markOf(record, lease);

  // A lapsed change. The suspect is bound to this lease, so the guard blocks it again if it
  // retries, but not for a later lease. The mark keeps the holder from becoming the next suspect:
  // if the guard is wrong, this was the real release, and the lease now has to expire.
  const suspect = findSuspect(intrusion, record.suspects);
  if (suspect !== undefined && !isOwnStore(call, intrusion)) {
    const suspects = bind(record.suspects, suspect, lease);
    return { lease, change, record: { suspects, mark: { ...mark, release: 'blocked' } } };
  }

  // A blind overwrite. If the holder now lets its lease expire, it had meant to hand the key over,
  // as when a worker replaces a web process' `pending` by `done`. The mark makes that expiry
  // count as a handover, so the guard learns to allow such overwrites.
  if (isBlindOverwrite(call, intrusion)) {
    return { lease, change, record: { suspects: record.suspects, mark: { ...mark, handover } } };
  }

  // The sender has lost no lease, like an operator who sends DEL with redis-cli.
  return undefined;
}

/** Returns undefined if the change can't hurt the holder, or clearly has its consent. */
function findIntrusion(call: Call, lease: Lease): Intrusion | undefined {
  const { keyspace, caller } = call.context;
  // The holder's own connection: Django's `cache.delete` after its `cache.add`.
  if (isGrantTo(lease, caller)) return undefined;
  const change = changeBetween(lease, keyspace.peek(lease.db, lease.key));
  // No harm: a heartbeat's PEXPIRE. If it is the holder's, a block would end its lease early.
  if (change === undefined || change === 'extend') return undefined;
  // A semaphore's holders share one expiry, so a suspect that has joined again may shorten it.
  if (change === 'shorten' && lease.type !== 'string') return undefined;
  if (isAuthorized(call, lease)) return undefined;
  const sender = senderOf(caller);
  const handover = isSameClient(sender, findAcquirer(lease)) ? 'connections' : 'clients';
  return { lease, change, sender, handover, isNamed: namesOwner(call, lease) };
}

/** Returns whether the request itself shows that it means this lease, whichever client sends it. */
function isAuthorized(call: Call, lease: Lease): boolean {
  // Fencepost's own commands: KUNLOCK checks the owner, and KFORCE overrides it on purpose.
  if (call.command.group === 'lease') return true;
  // A random owner: redis-py's `Lock` passes it to its script. A lapsed holder has another one.
  return namesOwner(call, lease) && mayBeUnique(lease.value);
}

/** Returns whether such handovers are how the programs use keys of this pattern. */
function isCustomary({ handover }: Intrusion, habits: Habits): boolean {
  // Laravel's unique jobs: a web process takes the lock, and any worker releases it.
  if (isRegular(habits.clients)) return true;
  // ShedLock on a pool: any connection releases the lock. Other clients are still blocked.
  return handover === 'connections' && isRegular(habits.connections);
}

/** Returns the suspect that has sent the change, unless it is bound to another lease. */
function findSuspect(intrusion: Intrusion, suspects: readonly Suspect[]): Suspect | undefined {
  const own = suspects.filter((suspect) => isSentBy(suspect, intrusion));
  // A client that has lost two leases is two suspects. Its retry must not use up the second one.
  const bound = own.find(({ protects }) => protects === intrusion.lease.token);
  return bound ?? own.find(({ protects }) => protects === UNBOUND);
}

function isSentBy(suspect: Suspect, { lease, sender, handover, isNamed }: Intrusion): boolean {
  if (!isSameClient(suspect, sender)) return false;
  // Workers A and B are unnamed processes on one host, so they look like one client. Only the
  // connection that lost the lease is suspected then, because any other may be in B's pool.
  if (handover === 'connections' && suspect.address !== sender.address) return false;
  // A request that names the current owner can only be lapsed if A had the same one, such as `1`.
  return !isNamed || suspect.owner === lease.value;
}

/**
 * Returns whether the holder's own client stores a value, as ShedLock does with SET XX through any
 * connection of its pool. A block would be an error, and the holder would fail to keep its lock.
 */
function isOwnStore({ command }: Call, { handover, change }: Intrusion): boolean {
  return handover === 'connections' && isStore(command, change);
}

/** Returns the suspects, with one of them bound to the lease. */
function bind(suspects: readonly Suspect[], suspect: Suspect, { token }: Lease): Suspect[] {
  const isAvailable = suspect.protects === UNBOUND || suspect.protects === token;
  assert(isAvailable, 'an expired lease prolongs at most one later lease');
  return suspects.map((each) => (each === suspect ? { ...each, protects: token } : each));
}

/** Returns whether the command replaces the owner, and can't have checked which one that is. */
function isBlindOverwrite(call: Call, { change, sender, handover, isNamed }: Intrusion): boolean {
  if (change !== 'replace') return false;
  // The command compares the owner: `SET key new IFEQ old`, or IFDEQ with the owner's digest.
  if (isNamed || hasOption(call, /^ifdeq$/i)) return false;
  // Earlier commands may have compared it: a script's GET, or WATCH and GET before MULTI.
  const { within } = call.context;
  if (within === 'script' || within === 'transaction') return false;
  if (handover === 'clients') return true;
  // The sender may be the holder's pool. A client name shows that, and so does ShedLock's XX, which
  // expects the key to exist. Without either, it may be any other process on the holder's host.
  return !hasOwnName(sender) && !hasOption(call, /^xx$/i);
}

/** Returns the reply for missing keys. A command that stores a value gets an error instead. */
function runBlocked(
  { command, context, args }: Call,
  blocks: readonly Block[],
  attempt: Attempt,
): Reply {
  const { keyspace } = context;
  for (const block of blocks) assertPromises(command, block);
  const hidden = new Set(blocks.map(({ lease }) => lease.key));
  const isRefused = blocks.some(({ change }) => isStore(command, change));
  if (isRefused) attempt.rollback();
  else attempt.discard();
  const reply = isRefused ? LOCKED : keyspace.without(hidden, () => command.execute(context, args));
  for (const { lease, change, record } of blocks) {
    writeKeyRecord(keyspace, lease, record);
    keyspace.noteEncounter({ kind: 'blocked', lease, change });
  }
  return reply;
}

/** Checks the promises that limit the damage of a wrong block. */
function assertPromises(command: KeyCommand, { lease, change, record }: Block): void {
  assert(change !== 'extend', 'the guard never blocks a longer expiry');
  assert(lease.expiresAtMs !== NEVER, 'a lease that the guard protects expires');
  assert(record.mark?.token === lease.token, 'a lease that the guard protects is marked');
  if (isStore(command, change)) return;
  const hasSuspect = record.suspects.some(({ protects }) => protects === lease.token);
  assert(hasSuspect, 'the guard blocks a change without an error only for a suspect');
}

/** Returns whether the command would create the key if it were missing, as SET and APPEND do. */
function isStore({ flags }: KeyCommand, change: Change): boolean {
  return change === 'replace' || flags.includes('denyoom');
}

/** Returns whether the owner follows the key, in the command or in the script that calls it. */
function namesOwner({ context, args }: Call, { type, value }: Lease): boolean {
  if (type !== 'string') return false;
  return lastIndexIn(args, value) >= 2 || lastIndexIn(context.scriptRequest ?? [], value) >= 4;
}

/** Options come last, after any number of keys. */
function hasOption({ args }: Call, option: RegExp): boolean {
  const firstAt = Math.max(3, args.length - limits.ownerArgumentCountMax);
  return args.slice(firstAt).some((arg) => option.test(arg));
}
