import type { ByteString } from '../base/byte-string.ts';
import { digestOf } from '../commands/keys/set-options.ts';
import { hasOwnerLength, isHeldBy } from '../commands/votes/levels.ts';
import { FLUSHES_LIST, OWNER_NOT_NAMED } from '../commands/votes/port-refusals.ts';
import { idOf } from '../commands/votes/vote-mask.ts';
import { hasListLease, isHeldByList } from '../commands/votes/vote-record.ts';
import { collectionOf } from '../keyspace/collections/packed.ts';
import { isKeyEffect, keyOf } from '../keyspace/effect.ts';
import { hasImpliedExpiry, isAcquired } from '../keyspace/grant.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { type Lease, NEVER } from '../keyspace/lease.ts';
import { changesOf, isShortened, type KeyChange } from '../partition/key-changes.ts';
import { type ErrorReply, ownError, type Reply } from '../resp/reply.ts';
import type { PartitionCommand, PartitionContext } from './partition-map.ts';
import type { Place } from './watch-registry.ts';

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

export interface PortCall {
  readonly command: PartitionCommand;
  readonly args: readonly ByteString[];
  /** The keys that its transaction watches. The client may have compared their owners itself. */
  readonly watched?: readonly Place[] | undefined;
}

/** Runs a command. The caller must roll the request back if `isPortRefusal` accepts the reply. */
export function runOnRedlockPort(context: PartitionContext, call: PortCall): Reply {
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

/**
 * Returns the reply to a transaction of which the port has refused a command. Its other commands
 * rely on that one: without `SET hits 0 EX 60 NX`, `INCR hits` would create an endless counter.
 */
export function abortedBy({ text, reason = 'unsupported' }: ErrorReply): ErrorReply {
  return ownError(reason, `EXECABORT Transaction discarded because of: ${text}`);
}

function weakensUnnamedList(
  { keyspace, meta, meter }: PartitionContext,
  call: PortCall,
  firstEffect: number,
): boolean {
  // Only a change of a client's existing key is an encounter, which spares most acquisitions.
  if (keyspace.effectCount === firstEffect || keyspace.encounters.length === 0) return false;
  const named = new Set(call.args);
  let exempt: ReadonlySet<string> | undefined;
  return changesOf(keyspace, firstEffect).some((change) => {
    const { before } = change;
    if (before === undefined) return false;
    const isUnnamed = weakenedOwners(before, change, call).some((owner) => {
      meter.step();
      if (named.has(owner) || !isHeldByList(keyspace, before, owner)) return false;
      // `DELEX key IFDEQ digest` compares the owner too, and so may the text of a script.
      return !named.has(digestOf(owner, meter)) && !sourceOf(call, meta).includes(owner);
    });
    if (!isUnnamed) return false;
    const { watched = [] } = call;
    exempt ??= new Set([...watched, ...forcedKeys(keyspace, firstEffect)].map(idOf));
    return !exempt.has(idOf(change));
  });
}

/** Returns the owners that the change has removed, or whose lease it has shortened. */
function weakenedOwners(before: Lease, change: KeyChange, call: PortCall): readonly ByteString[] {
  // SETNX leaves the expiry to a later PEXPIRE. Refusing that would leave the lock forever.
  const isShorter =
    isShortened(change) && before.expiresAtMs !== NEVER && !hasImpliedExpiry(before);
  const isWeakened = (owner: ByteString): boolean => isShorter || !isHeldBy(change.after, owner);
  // A script may store data about its lock in a further key, and delete both on release.
  if (before.type === 'string') return isAcquired(before) ? [before.value].filter(isWeakened) : [];
  if (before.type !== 'zset') return [];
  // The script of one member also removes the expired ones, and sets the expiry of their key.
  if (isScriptOfOwner(call)) return [];
  const changed = isShorter ? undefined : change.elements?.before;
  return (
    changed ??
    collectionOf(before)
      .slice()
      .map(({ name }) => name)
  ).filter(isWeakened);
}

function isScriptOfOwner({ command, args }: PortCall): boolean {
  // The owner follows the lock's key. Some libraries pass it as a further key.
  return command.group === 'scripting' && args.slice(4).some(hasOwnerLength);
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
