import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { TimeLimitExceeded, TrialOver } from '../../base/meter.ts';
import { Attempt } from '../../commands/attempt.ts';
import { keysOf, purposeOf } from '../../commands/command.ts';
import { type Lease, leaseOf } from '../../keyspace/lease.ts';
import type { Purpose } from '../../keyspace/lock-watcher.ts';
import type { PolicyContext } from '../context.ts';
import type { Call, CommandRunner, Intent } from './call.ts';
import { hasOwner, ownersOf } from './owners.ts';

/**
 * Finds out what a request means that names the owner of an expired lease. Each library has its own
 * scripts, and a refused acquisition changes as little as a refused release. So the request runs
 * again, as a trial that is rolled back: with its keys free, and then with the lease restored.
 */
export class DryRun implements CommandRunner {
  readonly #context: PolicyContext;

  constructor(context: PolicyContext) {
    this.#context = context;
  }

  msSince(monotonicMs: number): number {
    return Math.max(0, this.#context.partition.monotonicMs - monotonicMs);
  }

  purposeOf({ args }: Call): Purpose {
    const command = this.#context.commands.find(args);
    return command === undefined ? 'none' : purposeOf(command, args);
  }

  keysOf({ args }: Call): readonly ByteString[] {
    const command = this.#context.commands.find(args);
    if (command?.runs !== 'keys') return [];
    return keysOf(command, args) ?? [];
  }

  runDry(call: Call, leases: readonly Lease[]): readonly Intent[] {
    const { keyspace } = this.#context;
    const keys = this.keysOf(call);
    if (keys.length > limits.dryRunKeyCountMax) return [];
    const free = (): void => {
      for (const key of keys) keyspace.stage(call.db, key, undefined);
      for (const { db, key } of leases) keyspace.stage(db, key, undefined);
    };
    const created = this.#run(call, leases, free);
    if (created === undefined) return [];
    const isAcquired = leases.map((lease, at) => isKept(lease, created[at]));
    if (isAcquired.includes(true)) return isAcquired.map((is) => (is ? 'acquire' : 'nothing'));
    const expiresAtMs = keyspace.nowMs + 1;
    const restored = leases.map((lease) =>
      leaseOf({ ...lease, expiresAtMs, serverExpiresAtMs: expiresAtMs }),
    );
    const restore = (): void => {
      for (const lease of restored) keyspace.stage(lease.db, lease.key, lease);
    };
    const changed = this.#run(call, leases, restore);
    return changed === undefined ? [] : restored.map((lease, at) => intentOf(lease, changed[at]));
  }

  /** Returns whether the call would acquire the lock if that were free. */
  wouldAcquire(call: Call, lease: Lease): boolean {
    const free = (): void => this.#context.keyspace.stage(lease.db, lease.key, undefined);
    return this.#run(call, [lease], free)?.[0] !== undefined;
  }

  /** Returns what the keys of the leases hold after the call; undefined if it takes too long. */
  #run(
    { db, args }: Call,
    leases: readonly Lease[],
    prepare: () => void,
  ): readonly (Lease | undefined)[] | undefined {
    const context = this.#context;
    const { keyspace, server, nodeId, isEphemeral } = context;
    const command = context.commands.find(args);
    if (command?.runs !== 'keys') return undefined;
    const attempt = new Attempt(context);
    server.timeLimit.begin(limits.dryRunMicros);
    attempt.begin();
    try {
      prepare();
      // Node 0 has no votes.
      command.execute(context.enter(context.caller, db, 'dry-run', '', 0, false), args);
      return leases.map((lease) => keyspace.peek(lease.db, lease.key));
    } catch (thrown) {
      if (thrown instanceof TrialOver || thrown instanceof TimeLimitExceeded) return undefined;
      throw thrown;
    } finally {
      context.leave();
      attempt.discard();
      server.timeLimit.begin();
      Object.assign(context, { nodeId, isEphemeral });
    }
  }
}

function isKept(before: Lease, after: Lease | undefined): boolean {
  return ownersOf(before).some((owner) => hasOwner(after, owner));
}

function intentOf(before: Lease, after: Lease | undefined): Intent {
  if (after === undefined) return 'release';
  if (ownersOf(before).every((owner) => hasOwner(after, owner))) {
    return after.expiresAtMs === before.expiresAtMs ? 'nothing' : 'extend';
  }
  // A new value in place of the owner is a compare-and-set of data.
  return before.type === 'string' ? 'nothing' : 'release';
}
