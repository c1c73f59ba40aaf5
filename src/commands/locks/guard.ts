import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { type Meter, stepsPerKey } from '../../base/meter.ts';
import {
  findAcquirer,
  hasOwnName,
  isSameClient,
  isSameProcess,
  type Sender,
  senderOf,
} from '../../doctor/client.ts';
import type { Doctor } from '../../doctor/doctor.ts';
import {
  afterRelease,
  findHandover,
  type Habits,
  isRegular,
  patternIdOf,
  withHandovers,
} from '../../doctor/habits.ts';
import { rememberedUntilMs } from '../../doctor/lapses.ts';
import { misfitSentence } from '../../doctor/wording.ts';
import { isAcquired, isGrantTo } from '../../keyspace/grant.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { type Lease, NEVER } from '../../keyspace/lease.ts';
import { type Change, changeBetween, endsEarlier } from '../../keyspace/lock-watcher.ts';
import { ownError, type Reply } from '../../resp/reply.ts';
import { type Command, type KeyCommand, keysOf } from '../command.ts';
import type { KeyContext, ServerPort } from '../context.ts';
import {
  admitSuspect,
  type KeyRecord,
  type Mark,
  readHabits,
  readKeyRecord,
  type Suspect,
  writeHabits,
  writeKeyRecord,
} from './guard-record.ts';
import { mayBeUnique } from './levels.ts';

/*
 * The rule of `--guard-locks`; design/doctor.md has the reasons.
 *
 * A client whose lease has expired is a suspect. Its next release or shorter expiry of another
 * lease of that key is blocked, and that uses up the suspicion. A command is judged by its result:
 * it runs, and if it has made a forbidden change, it is rolled back and runs again without the key.
 */

export const LOCKED = ownError(
  'locked',
  'LOCKED another owner holds this lock, and --guard-locks forbids overwriting it; ' +
    'acquire it with SET NX, or release it with KFORCE',
);

/** Returns the command with the guard applied to it. A script's commands are guarded one by one. */
export function guarding(command: Command): Command {
  if (command.runs !== 'keys' || !command.flags.includes('write')) return command;
  return {
    ...command,
    execute(context: KeyContext, args: readonly ByteString[]) {
      const { guard, server, caller } = context;
      if (server.guardedLocks === undefined || guard === undefined || caller.peerAddress === '') {
        return command.execute(context, args);
      }
      return guard.run({ command, context, args });
    },
  };
}

interface Call {
  readonly command: KeyCommand;
  readonly context: KeyContext;
  readonly args: readonly ByteString[];
}

/** A change that mustn't happen, and the record of its key afterwards. */
interface Block {
  readonly lease: Lease;
  readonly change: Change;
  readonly record: KeyRecord;
}

const countingCommands = new Set(['incr', 'incrby', 'incrbyfloat', 'decr', 'decrby']);

const deletingCommands = new Set(['del', 'unlink', 'getdel']);

/** Guards the locks of one partition. It has no state besides the records in the keyspace. */
export class Guard {
  /** Set when the partition's commands can run. */
  server: Pick<ServerPort, 'guardedLocks'> = {};
  readonly #doctor: Doctor;
  readonly #suspectCountMax: number;

  /** @param partitionCount the partitions of a node share the limit */
  constructor(doctor: Doctor, partitionCount = 1) {
    this.#doctor = doctor;
    this.#suspectCountMax = limits.suspectCountMax / Math.min(partitionCount, 32);
  }

  run(call: Call): Reply {
    const { command, context, args } = call;
    const { keyspace, db, meter } = context;
    if (countingCommands.has(command.name)) return this.#count(call);
    const leases = new Map<ByteString, Lease>();
    for (const key of keysOf(command, args) ?? []) {
      meter.step(stepsPerKey);
      if (!this.#guards(key, meter)) continue;
      const lease = keyspace.peek(db, key);
      if (lease === undefined && deletingCommands.has(command.name)) acquit(context, key);
      if (lease !== undefined && isGuardable(lease, call)) leases.set(key, lease);
    }
    if (leases.size === 0) return command.execute(context, args);
    const savepoint = keyspace.savepoint();
    let reply = command.execute(context, args);
    if (keyspace.effectCount === savepoint.effectCount) return reply;
    const blocks = [...leases.values()].flatMap((lease) => findBlock(call, lease) ?? []);
    if (blocks.length > 0) {
      keyspace.rollback(savepoint);
      reply = runBlocked(call, blocks);
    }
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
    if (!isAcquired(lease) || !this.#guards(lease.key)) return;
    const { suspects, mark: stored } = readKeyRecord(keyspace, lease);
    const mark = stored?.token === lease.token ? stored : undefined;
    const holder = findAcquirer(lease);
    if (holder === undefined) return;
    const { handover, release } = mark ?? {};
    if (handover !== undefined) {
      this.#changeHabits(keyspace, lease, holder, (habits) => withHandovers(habits, handover));
    }
    if (release === 'shortened') return;
    this.#addSuspect(keyspace, lease, suspects, release === 'blocked' ? -1 : 0);
  }

  #guards(key: ByteString, meter?: Meter): boolean {
    // The name of its record has to stay below the length that V8 hashes.
    return key.length <= limits.uniqueKeyBytesMax && !!this.server.guardedLocks?.(key, meter);
  }

  #count({ command, context, args }: Call): Reply {
    const { keyspace, db, caller, meter } = context;
    const [, key = ''] = args;
    const reply = command.execute(context, args);
    if (reply.kind === 'error' || !this.#guards(key, meter)) return reply;
    const count = (habits: Habits): Habits => withHandovers(habits, 'clients');
    this.#changeHabits(keyspace, { db, key }, senderOf(caller), count);
    return reply;
  }

  /**
   * Records what an applied change says about the lease and its pattern.
   *
   * @param counted the patterns whose habits the command has changed; it does so only once
   */
  #learn(call: Call, lease: Lease, counted: Set<number>): void {
    const { keyspace, caller } = call.context;
    const after = keyspace.peek(lease.db, lease.key);
    if (changeBetween(lease, after) === 'replace') {
      // Renews the habits. If they expired, the guard would refuse these overwrites again.
      this.#changeHabits(keyspace, lease, senderOf(caller), (habits) => habits);
    }
    if (after !== undefined) return maybeMark(keyspace, lease, after);
    if (call.command.name === 'kforce') {
      return this.leaseExpired(keyspace, { ...lease, expiresAtMs: keyspace.nowMs });
    }
    // Only the releases that the guard could block count.
    if (call.command.group === 'lease') return;
    if (namesOwner(call, lease) && mayBeUnique(lease.value)) return;
    const sender = senderOf(caller);
    const handover = findHandover(findAcquirer(lease), sender);
    if (handover !== undefined && this.#passesBlame(keyspace, lease, sender)) return;
    const patternId = patternIdOf(lease.key);
    if (counted.has(patternId)) return;
    counted.add(patternId);
    if (handover !== undefined && !isRegular(readHabits(keyspace, lease)[handover])) {
      const { suspects } = readKeyRecord(keyspace, lease);
      this.#addSuspect(keyspace, { ...lease, expiresAtMs: keyspace.nowMs }, suspects, -1, handover);
    }
    this.#changeHabits(keyspace, lease, sender, (habits) => afterRelease(habits, handover));
  }

  /**
   * Returns whether a late holder has ended the lease. Its victim will then end the next one, and
   * none of that is a handover: it would switch the guard off where it is needed most.
   */
  #passesBlame(keyspace: Keyspace, lease: Lease, sender: Sender): boolean {
    const { suspects } = readKeyRecord(keyspace, lease);
    const at = suspects.findIndex((each) => !each.handover && isSameProcess(each, sender));
    if (at < 0 || isRegular(readHabits(keyspace, lease).clients)) return false;
    // A pool has to become known, although each of its connections may once have lost a lease.
    const isPool = isSameClient(sender, findAcquirer(lease)) && hasOwnName(sender);
    if (isPool) return false;
    const ended = { ...lease, expiresAtMs: keyspace.nowMs };
    this.#addSuspect(keyspace, ended, suspects.toSpliced(at, 1), -1);
    return true;
  }

  #addSuspect(
    keyspace: Keyspace,
    lease: Lease,
    others: readonly Suspect[],
    protects: number,
    handover?: keyof Habits,
  ): void {
    const holder = findAcquirer(lease);
    if (holder === undefined || keyspace.isFull) return;
    if (isRegular(readHabits(keyspace, lease).clients)) return;
    if (!admitSuspect(keyspace, lease, this.#suspectCountMax)) return;
    const { value } = lease;
    const owner = mayBeUnique(value) || value.length > limits.uniqueOwnerBytesMax ? '' : value;
    const suspect = { ...holder, owner, untilMs: rememberedUntilMs(lease), protects, handover };
    writeKeyRecord(keyspace, lease, { suspects: [...others, suspect] });
  }

  #changeHabits(
    keyspace: Keyspace,
    subject: Pick<Lease, 'db' | 'key'>,
    sender: Sender,
    change: (habits: Habits) => Habits,
  ): void {
    const before = readHabits(keyspace, subject);
    const habits = change(before);
    const isSame = habits.clients === before.clients && habits.connections === before.connections;
    if (isSame && !before.isStale) return;
    writeHabits(keyspace, subject, habits);
    // It is repeated, because findings don't survive a restart.
    if (isRegular(habits.clients) && (before.isStale || !isRegular(before.clients))) {
      this.#doctor.report(keyspace, 'guard-does-not-fit', subject, sender, misfitSentence);
    }
  }
}

/**
 * A release of a free key is the one that a suspect still owed. If another client has ended its
 * lease, such as a worker that was refused the lock, that was therefore no handover.
 */
function acquit({ keyspace, db, caller }: KeyContext, key: ByteString): void {
  const { suspects } = readKeyRecord(keyspace, { db, key });
  const at = suspects.findIndex((suspect) => isSameProcess(suspect, senderOf(caller)));
  if (at < 0) return;
  writeKeyRecord(keyspace, { db, key }, { suspects: suspects.toSpliced(at, 1) });
  const handover = suspects[at]?.handover;
  if (handover === undefined) return;
  const habits = withHandovers(readHabits(keyspace, { db, key }), handover, -1);
  writeHabits(keyspace, { db, key }, habits);
}

/** A value that was stored without a condition is no lock, and a lock without expiry could stay. */
function isGuardable(lease: Lease, { command, context }: Call): boolean {
  if (lease.expiresAtMs === NEVER || !isAcquired(lease)) return false;
  // Other commands and scripts remove their own element, and the key goes with the last one.
  return lease.type === 'string' || (command.group === 'generic' && context.within !== 'script');
}

function findBlock(call: Call, lease: Lease): Block | undefined {
  const { command, context } = call;
  const { keyspace, caller } = context;
  if (command.group === 'lease' || isGrantTo(lease, caller)) return undefined;
  const change = changeBetween(lease, keyspace.peek(lease.db, lease.key));
  if (change === undefined || change === 'extend') return undefined;
  // A suspect may have joined a collection again, whose holders share one expiry.
  if (change === 'shorten' && lease.type !== 'string') return undefined;
  const isNamed = namesOwner(call, lease);
  if (isNamed && mayBeUnique(lease.value)) return undefined;
  const sender = senderOf(caller);
  const handover = findHandover(findAcquirer(lease), sender) ?? 'connections';
  const habits = readHabits(keyspace, lease);
  if (isRegular(habits.clients) || isRegular(habits[handover])) return undefined;
  const { token } = lease;
  const { suspects, mark: stored } = readKeyRecord(keyspace, lease);
  const mark: Mark = stored?.token === token ? stored : { token };
  const isOwnClient = handover === 'connections';
  const isSender = (suspect: Suspect): boolean =>
    isSameClient(suspect, sender) &&
    (!isOwnClient || suspect.address === sender.address) &&
    (!isNamed || suspect.owner === lease.value);
  const suspect =
    suspects.find((each) => each.protects === token && isSender(each)) ??
    suspects.find((each) => each.protects === 0 && isSender(each));
  if (suspect !== undefined && !(isOwnClient && isStore(command, change))) {
    const spent = suspects.map((each) => (each === suspect ? { ...each, protects: token } : each));
    return { lease, change, record: { suspects: spent, mark: { ...mark, release: 'blocked' } } };
  }
  const isChecked = isNamed || context.within === 'script' || context.within === 'transaction';
  if (change !== 'replace' || isChecked || hasOption(call, /^ifdeq$/i)) return undefined;
  if (isOwnClient && (hasOwnName(sender) || hasOption(call, /^xx$/i))) return undefined;
  return { lease, change, record: { suspects, mark: { ...mark, handover } } };
}

/** Returns the reply for missing keys. A command that stores a value gets an error instead. */
function runBlocked({ command, context, args }: Call, blocks: readonly Block[]): Reply {
  const { keyspace } = context;
  const hidden = new Set(blocks.map(({ lease }) => lease.key));
  const isRefused = blocks.some(({ change }) => isStore(command, change));
  const reply = isRefused ? LOCKED : keyspace.without(hidden, () => command.execute(context, args));
  for (const { lease, change, record } of blocks) {
    writeKeyRecord(keyspace, lease, record);
    keyspace.noteEncounter({ kind: 'blocked', lease, change });
  }
  return reply;
}

/** A holder that shortens its lease lets it expire on purpose, as ShedLock's `lockAtLeastFor`. */
function maybeMark(keyspace: Keyspace, before: Lease, after: Lease): void {
  const isShortened = endsEarlier(after, before);
  if (!isShortened && after.token === before.token) return;
  const { suspects, mark } = readKeyRecord(keyspace, before);
  const earlier = mark?.token === before.token ? mark : undefined;
  const release = earlier?.release ?? (isShortened ? 'shortened' : undefined);
  if (release === undefined || (mark?.token === after.token && mark.release === release)) return;
  writeKeyRecord(keyspace, after, { suspects, mark: { ...earlier, token: after.token, release } });
}

function isStore({ flags }: KeyCommand, change: Change): boolean {
  return change === 'replace' || flags.includes('denyoom');
}

function namesOwner({ context, args }: Call, { type, value }: Lease): boolean {
  if (type !== 'string') return false;
  return lastIndexIn(args, value) >= 2 || lastIndexIn(context.scriptRequest ?? [], value) >= 4;
}

/** A longer request gets an index, because a search for each of its keys takes quadratic time. */
const searchedCountMax = 16;

const indexes = new WeakMap<readonly ByteString[], ReadonlyMap<ByteString, number>>();

function lastIndexIn(args: readonly ByteString[], value: ByteString): number {
  if (args.length <= searchedCountMax) return args.lastIndexOf(value);
  const index = indexes.get(args) ?? new Map(args.map((arg, at) => [arg, at]));
  indexes.set(args, index);
  return index.get(value) ?? -1;
}

/** Options come last, after any number of keys. */
function hasOption({ args }: Call, option: RegExp): boolean {
  return args.slice(Math.max(3, args.length - searchedCountMax)).some((arg) => option.test(arg));
}
