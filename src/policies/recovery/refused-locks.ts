import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import type { KeyContext } from '../../commands/context.ts';
import type { RecoveryRefusals, RefusedLock } from '../../commands/locks/recovery-report.ts';
import type { Place } from '../../keyspace/lease.ts';
import { idOf, type RefusedClient, refusedClientOf } from '../doctor/activity.ts';
import type { Client } from '../doctor/client.ts';

interface Entry extends RefusedLock {
  count: number;
  lastMs: number;
  dueMs: number;
  readonly clients: RefusedClient[];
}

/**
 * The locks that one recovery period has refused on this leader, for operators. Most of them are
 * free, so the doctor's table, which counts the refusals of a lease, can't have them.
 */
export class RefusedLocks implements RecoveryRefusals {
  readonly beginMs: number;
  /** In the order of their first refusals. */
  readonly #entries = new Map<ByteString, Entry>();
  #dueMs: number;

  constructor(beginMs: number) {
    this.beginMs = beginMs;
    this.#dueMs = beginMs + limits.recoveryMinuteMs;
  }

  get dueMs(): number {
    return this.#dueMs;
  }

  get locks(): Iterable<RefusedLock> {
    return this.#entries.values();
  }

  find(place: Place): RefusedLock | undefined {
    return this.#entries.get(idOf(place));
  }

  /** @param dueMs the log time from which the period allows the request */
  add(context: KeyContext, places: readonly Place[], client: Client, dueMs: number): void {
    const { nowMs } = context.keyspace;
    this.#dueMs = Math.max(this.#dueMs, dueMs);
    for (const { db, key } of places.slice(0, limits.listedRecoveryLockCountMax)) {
      if (key.length > limits.lockBytesMax) continue;
      const id = idOf({ db, key });
      let entry = this.#entries.get(id);
      if (entry === undefined) {
        if (this.#entries.size >= limits.recoveryLockCountMax) this.#makeRoom(context);
        entry = { db, key, count: 0, firstMs: nowMs, lastMs: nowMs, dueMs, clients: [] };
        this.#entries.set(id, entry);
      }
      entry.dueMs = Math.max(entry.dueMs, dueMs);
      for (const counted of [entry, refusedClientOf(entry.clients, client)]) {
        counted.count += 1;
        counted.lastMs = nowMs;
      }
    }
  }

  /** Keeps the half that was wanted last. A waiter still wants its lock after one refusal. */
  #makeRoom(context: KeyContext): void {
    const ranked = [...this.#entries].map(([id, { db, key, lastMs }]) => {
      const hasWaiters = context.waitersOf(db, key).length > 0;
      return { id, wantedMs: hasWaiters ? Number.MAX_SAFE_INTEGER : lastMs };
    });
    ranked.sort((one, other) => one.wantedMs - other.wantedMs);
    for (const { id } of ranked.slice(0, ranked.length / 2)) this.#entries.delete(id);
  }
}
