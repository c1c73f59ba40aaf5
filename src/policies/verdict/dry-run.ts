import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { TimeLimitExceeded, TrialOver } from '../../base/meter.ts';
import { Attempt } from '../../commands/attempt.ts';
import { keysOf, purposeOf } from '../../commands/command.ts';
import { type Lease, leaseOf, type Place } from '../../keyspace/lease.ts';
import type { Purpose } from '../../keyspace/lock-watcher.ts';
import type { PolicyContext } from '../context.ts';
import type { Call } from '../doctor/call.ts';
import { hasOwner, ownersOf } from '../doctor/owners.ts';

/*
 * Changes don't always show what a request means: Symfony's scripts acquire and extend a lock with
 * the same ZADD, and a refused acquisition changes as little as a refused release. So the request
 * can run again with its keys free, where only an acquisition takes the lock.
 */

/** The keys that a dry run finds free, and the leases that it finds restored. */
type Scene = { readonly free?: readonly Place[]; readonly restored?: readonly Lease[] };

/** Runs the calls again within the running time limit, and rolls them back after `read`. */
export function runDry<Result>(
  context: PolicyContext,
  calls: readonly Call[],
  { free = [], restored = [] }: Scene,
  read: (firstEffect: number) => Result,
): Result {
  const { keyspace, commands, caller, db: ownDb, nodeId, isEphemeral } = context;
  const attempt = new Attempt(context);
  return attempt.postponing(() => {
    attempt.begin();
    try {
      for (const { db, key } of free) keyspace.stage(db, key, undefined);
      for (const lease of restored) keyspace.stage(lease.db, lease.key, lease);
      const { effectCount } = keyspace;
      for (const { db, args } of calls) {
        const command = commands.find(args);
        if (command?.runs !== 'keys') continue;
        // Node 0 has no votes.
        command.execute(context.enter(caller, db, 'dry-run', '', 0, false), args);
      }
      return read(effectCount);
    } finally {
      attempt.discard();
      Object.assign(context, { db: ownDb, nodeId, isEphemeral });
    }
  });
}

/** Returns the locks that the calls of a finished request would acquire if these were free. */
export function wouldAcquire(context: PolicyContext, calls: readonly Call[], free: Lease[]) {
  if (calls.length === 0 || free.length === 0) return [];
  const created = runAfterwards(context, calls, { free }, free);
  return free.filter((_, at) => created?.[at] !== undefined);
}

export type Intent = 'acquire' | 'release' | 'extend' | 'nothing';

/**
 * Returns what a finished call means for the owners of these leases, which may have ended. Unless
 * it acquires a free key, a second run with the leases restored shows that.
 */
export function intentsOf(context: PolicyContext, call: Call, leases: Lease[]): readonly Intent[] {
  const keys = keysOfCall(context, call);
  if (keys.length > limits.dryRunKeyCountMax) return [];
  const free = [...keys.map((key) => ({ db: call.db, key })), ...leases];
  const created = runAfterwards(context, [call], { free }, leases);
  if (created === undefined) return [];
  const isAcquired = leases.map((it, at) => ownersOf(it).some((own) => hasOwner(created[at], own)));
  if (isAcquired.includes(true)) return isAcquired.map((is) => (is ? 'acquire' : 'nothing'));
  const expiresAtMs = context.keyspace.nowMs + 1;
  const restored = leases.map((it) =>
    leaseOf({ ...it, expiresAtMs, serverExpiresAtMs: expiresAtMs }),
  );
  const changed = runAfterwards(context, [call], { restored }, leases);
  return changed === undefined ? [] : restored.map((lease, at) => intentOf(lease, changed[at]));
}

export function keysOfCall({ commands }: PolicyContext, { args }: Call): readonly ByteString[] {
  const command = commands.find(args);
  return command?.runs === 'keys' ? (keysOf(command, args) ?? []) : [];
}

export function purposeOfCall({ commands }: PolicyContext, { args }: Call): Purpose {
  const command = commands.find(args);
  return command === undefined ? 'none' : purposeOf(command, args);
}

/** Returns what the places hold after a dry run with a limit of its own, unless it exceeds that. */
function runAfterwards(context: PolicyContext, calls: readonly Call[], scene: Scene, at: Place[]) {
  const { keyspace, server } = context;
  server.timeLimit.begin(limits.dryRunMicros);
  try {
    return runDry(context, calls, scene, () => at.map(({ db, key }) => keyspace.peek(db, key)));
  } catch (thrown) {
    if (thrown instanceof TrialOver || thrown instanceof TimeLimitExceeded) return undefined;
    throw thrown;
  } finally {
    context.leave();
    server.timeLimit.begin();
  }
}

function intentOf(before: Lease, after: Lease | undefined): Intent {
  if (after === undefined) return 'release';
  if (ownersOf(before).every((owner) => hasOwner(after, owner))) {
    return after.expiresAtMs === before.expiresAtMs ? 'nothing' : 'extend';
  }
  // A new value in place of the owner is a compare-and-set of data.
  return before.type === 'string' ? 'nothing' : 'release';
}
