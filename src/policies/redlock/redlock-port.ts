import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { redlockPortVersion } from '../../base/versions.ts';
import type { PartitionCommand } from '../../commands/command.ts';
import type { Work } from '../../commands/connection/work.ts';
import { digestOf } from '../../commands/keys/set-options.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import { isKeyEffect, keyOf } from '../../keyspace/effect.ts';
import { hasImpliedExpiry, isAcquired } from '../../keyspace/grant.ts';
import { changesOf, isShortened, type KeyChange } from '../../keyspace/key-changes.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { type Lease, NEVER, type Place } from '../../keyspace/lease.ts';
import { type ErrorReply, ownError, type Reply } from '../../resp/reply.ts';
import type { PolicyContext } from '../context.ts';
import { hasOwnerLength, isHeldBy, mayBeUnique } from './levels.ts';
import { FLUSHES_LIST, OWNER_NOT_NAMED } from './port-refusals.ts';
import { idOf } from './vote-mask.ts';
import { hasListLease, isHeldByList } from './vote-record.ts';

/*
 * The Redlock port refuses a command that would end or shorten a list's lease without naming its
 * owner, because no votes can be counted for it.
 *
 * Suppose that worker A releases with a plain DEL to each node. On separate servers, each DEL
 * removes A's own copy. Here the first one would end the only lease, worker B would take the lock,
 * and A's second DEL would end B's lease.
 *
 * A command is judged by its changes, so that the rule covers scripts and every other command.
 */

interface PortCall {
  readonly command: PartitionCommand;
  readonly args: readonly ByteString[];
  /** The keys that its transaction watches. The client may have compared their owners itself. */
  readonly watched?: readonly Place[] | undefined;
}

const OLD_LEADER = ownError(
  'unsupported',
  'ERR the leader runs Fencepost 0.5.0 or older, which lacks the Redlock port; finish the ' +
    'upgrade of all nodes',
);

/** An older leader would run the writes of the Redlock port without counting their votes. */
export function refuseToForward(
  { work, command }: { readonly work: Work; readonly command: PartitionCommand | undefined },
  cluster: { protocolVersionOf(nodeId: number): number },
  leaderId: number,
): ErrorReply | undefined {
  if (!('caller' in work) || work.caller.usesRedlockPort !== true) return undefined;
  if (cluster.protocolVersionOf(leaderId) >= redlockPortVersion) return undefined;
  const mayWrite = !command || (command.runs === 'keys' && !command.flags.includes('readonly'));
  return mayWrite ? OLD_LEADER : undefined;
}

/** Runs a command. The caller must roll the request back if `isPortRefusal` accepts the reply. */
export function runCommand(
  context: PolicyContext,
  command: PartitionCommand,
  args: readonly ByteString[],
  watched?: readonly Place[],
): Reply {
  if (context.caller.usesRedlockPort !== true) return command.execute(context, args);
  return runOnRedlockPort(context, { command, args, watched });
}

function runOnRedlockPort(context: PolicyContext, call: PortCall): Reply {
  const { keyspace, meter } = context;
  const { effectCount } = keyspace;
  let flushesList = false;
  let reply: Reply;
  // A flush also deletes the votes, so it can't be judged afterwards.
  keyspace.beforeFlush = (db) => {
    flushesList ||= hasListLease(keyspace, db, meter);
  };
  try {
    reply = call.command.execute(context, call.args);
  } finally {
    keyspace.beforeFlush = undefined;
  }
  if (flushesList) return FLUSHES_LIST;
  return weakensUnnamedList(context, call, effectCount) ? OWNER_NOT_NAMED : reply;
}

function weakensUnnamedList(context: PolicyContext, call: PortCall, firstEffect: number): boolean {
  const { keyspace, meta, meter } = context;
  if (changesOnlyNamed(keyspace, call, firstEffect)) return false;
  const changes = changesOf(keyspace, firstEffect);
  if (isScriptOfHolder(context, call, changes)) return false;
  const { args, watched = [] } = call;
  const named = new Set(args);
  const source = sourceOf(call, meta);
  // `DELEX key IFDEQ digest` compares the owner too, and so may the text of a script.
  const isNamed = (owner: ByteString): boolean =>
    named.has(owner) || named.has(digestOf(owner, meter)) || source.includes(owner);
  const unnamed = changes.filter((change) => {
    const { before } = change;
    if (before === undefined) return false;
    if (before.type === 'zset' && isScriptOfRival(call, source, change)) return false;
    const owners = weakenedOwners(before, change);
    meter.step(owners.length);
    return owners.some((owner) => isHeldByList(keyspace, before, owner) && !isNamed(owner));
  });
  if (unnamed.length === 0) return false;
  const chosen = new Set([...watched, ...forcedKeys(keyspace, firstEffect)].map(idOf));
  return unnamed.some((change) => !chosen.has(idOf(change)));
}

/** Spares the usual request the search: it changes no string but those of its own owner. */
function changesOnlyNamed(keyspace: Keyspace, { args }: PortCall, firstEffect: number): boolean {
  if (args.length > limits.ownerArgumentCountMax) return false;
  for (let at = firstEffect; at < keyspace.effectCount; at += 1) {
    const before = keyspace.leaseBefore(at);
    if (before === undefined || keyspace.committed.isHidden(before.db)) continue;
    if (before.type !== 'string' || !args.includes(before.value)) return false;
  }
  return true;
}

/**
 * Returns whether a script names a holder of its first key. Such a script may also delete the data
 * about its lock in further keys, or set the expiry that the members of a sorted set share.
 */
function isScriptOfHolder(
  { keyspace, db }: PolicyContext,
  call: PortCall,
  changes: readonly KeyChange[],
): boolean {
  const [, , , key = ''] = call.args;
  const change = changes.find((each) => each.db === db && each.key === key);
  const before = change === undefined ? keyspace.findStored(db, key) : change.before;
  return ownersOf(call).some((owner) => isHeldBy(before, owner));
}

/**
 * Returns whether a script asks to join a sorted set. Symfony and semaphores remove the expired
 * members first, even if they then fail.
 */
function isScriptOfRival(call: PortCall, source: ByteString, { after }: KeyChange): boolean {
  const owners = ownersOf(call);
  const hasJoined = after?.type === 'zset' && owners.some((owner) => isHeldBy(after, owner));
  return hasJoined || (owners.some(mayBeUnique) && /rangebyscore/i.test(source));
}

/** Returns the owners that the change has removed, or whose lease it has shortened. */
function weakenedOwners(before: Lease, change: KeyChange): readonly ByteString[] {
  // SETNX leaves the expiry to a later PEXPIRE. Refusing that would leave the lock forever.
  const hadExpiry = before.expiresAtMs !== NEVER && !hasImpliedExpiry(before);
  const isShorter = hadExpiry && isShortened(change);
  const isWeakened = (owner: ByteString): boolean => isShorter || !isHeldBy(change.after, owner);
  // A value that a script has stored unconditionally gets votes too, but it is no lock.
  if (before.type === 'string') return isAcquired(before) ? [before.value].filter(isWeakened) : [];
  if (before.type !== 'zset') return [];
  if (!isShorter && change.elements !== undefined) return change.elements.before.filter(isWeakened);
  const members = collectionOf(before).slice();
  return members.map(({ name }) => name).filter(isWeakened);
}

/** Returns a script's possible owners. Some libraries pass theirs as a further key. */
function ownersOf({ command, args }: PortCall): readonly ByteString[] {
  return command.group === 'scripting' ? args.slice(4).filter(hasOwnerLength) : [];
}

function sourceOf({ command, args: [, script = ''] }: PortCall, meta: Keyspace): ByteString {
  return command.group === 'scripting' ? (meta.findScript(script) ?? script) : '';
}

/** Returns the keys of KFORCE, whose effect `force` precedes its change. */
function forcedKeys({ effects }: Keyspace, firstEffect: number): readonly Place[] {
  const forced: Place[] = [];
  let isForced = false;
  for (const effect of effects.slice(firstEffect)) {
    if (effect.kind === 'force') isForced = true;
    if (!isForced || !isKeyEffect(effect)) continue;
    forced.push(keyOf(effect));
    isForced = false;
  }
  return forced;
}
