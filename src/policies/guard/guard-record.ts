import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import type { Lease } from '../../keyspace/lease.ts';
import type { Sender } from '../doctor/client.ts';
import { type Habits, NO_HABITS, patternIdOf } from '../doctor/habits.ts';
import { groupOf } from '../doctor/key-groups.ts';

/*
 * Stores everything that the guard knows as records in the hidden database. They are replicated and
 * checkpointed like leases, so every leader decides the same, also after a restart.
 *
 *   guard key <key>       a `KeyRecord`, as JSON
 *   guard pattern <id>    the `Habits` of a key pattern: <clients> <connections>
 *   guard rate <slot>     no value; its expiry says how much of the budget for suspects is used
 */

/** A client whose lease has ended without its release, so that it may still send one. */
export interface Suspect extends Sender {
  /** The lease's owner if other clients may use it too, such as `1`. Otherwise ''. */
  readonly owner: ByteString;
  readonly untilMs: number;
  /** The token of the only lease that is protected from it, or one of the two constants. */
  readonly protects: number;
  /** Set if the end of its lease has counted as this handover, which its own release disproves. */
  readonly handover?: keyof Habits | undefined;
}

/** The suspect hasn't met a later lease yet. The first one that it meets is protected from it. */
export const UNBOUND = 0;

/** No lease is protected from the suspect. */
export const NEVER_BLOCKED = -1;

export interface KeyRecord {
  /** Oldest first. */
  readonly suspects: readonly Suspect[];
  /** What has happened to the lease with this token. */
  readonly mark?: Mark | undefined;
}

export interface Mark {
  readonly token: number;
  /** Set if the lease counts as released when it expires. */
  readonly release?: 'blocked' | 'shortened' | undefined;
  /** Set if the guard has refused to overwrite the lease, so that its expiry shows a handover. */
  readonly handover?: keyof Habits | undefined;
}

type Subject = Pick<Lease, 'db' | 'key'>;

const keyPrefix = 'guard key ';

const NO_RECORD: KeyRecord = { suspects: [] };

/** @param lease one of a hidden database */
export function isGuardRecord({ key }: Lease): boolean {
  return key.startsWith('guard ');
}

export function readKeyRecord(keyspace: Keyspace, { db, key }: Subject): KeyRecord {
  const stored = find(keyspace, db, keyPrefix + key);
  if (stored === undefined) return NO_RECORD;
  const { suspects, mark }: KeyRecord = JSON.parse(stored.value);
  return { suspects: suspects.filter(({ untilMs }) => untilMs >= keyspace.nowMs), mark };
}

/** Returns the mark of this lease, which is empty if the record has only that of an earlier one. */
export function markOf({ mark }: KeyRecord, { token }: Lease): Mark {
  return mark?.token === token ? mark : { token };
}

export function writeKeyRecord(keyspace: Keyspace, { db, key }: Subject, record: KeyRecord): void {
  const hiddenDb = keyspace.committed.hiddenDatabaseOf(db);
  const suspects = record.suspects.slice(-limits.suspectsPerKeyMax);
  const lease = keyspace.findStored(db, key);
  const mark = record.mark?.token === lease?.token ? record.mark : undefined;
  if (suspects.length === 0 && mark === undefined) {
    return keyspace.deleteInternal(hiddenDb, keyPrefix + key);
  }
  const markedUntilMs = mark && Math.max(keyspace.nowMs, lease?.serverExpiresAtMs ?? 0) + markMs;
  const dueMs = Math.max(markedUntilMs ?? 0, ...suspects.map(({ untilMs }) => untilMs));
  keyspace.putInternal(hiddenDb, keyPrefix + key, JSON.stringify({ suspects, mark }), dueMs);
}

/** A mark outlasts its lease by this long, and is renewed if the lease has been extended. */
const markMs = 10_000;

/** Stores a record again that is due, if its marked lease still exists. Returns whether it has. */
export function renewKeyRecord(keyspace: Keyspace, record: Lease): boolean {
  if (!record.key.startsWith(keyPrefix)) return false;
  const db = record.db - keyspace.committed.databaseCount;
  const subject = { db, key: record.key.slice(keyPrefix.length) };
  const stored = readKeyRecord(keyspace, subject);
  const token = keyspace.findStored(db, subject.key)?.token;
  if (token === undefined || stored.mark?.token !== token) return false;
  writeKeyRecord(keyspace, subject, stored);
  return true;
}

export interface StoredHabits extends Habits {
  /** Whether they should be written again although they are unchanged. */
  readonly isStale: boolean;
}

const NOTHING_STORED: StoredHabits = { ...NO_HABITS, isStale: false };

export function readHabits(keyspace: Keyspace, { db, key }: Subject): StoredHabits {
  const stored = find(keyspace, db, `guard pattern ${patternIdOf(key)}`);
  if (stored === undefined) return NOTHING_STORED;
  const [clients = 0, connections = 0] = stored.value.split(' ').map(Number);
  const isStale = stored.expiresAtMs - keyspace.nowMs < limits.habitMs - staleMs;
  return { clients, connections, isStale };
}

const staleMs = 3_600_000;

export function writeHabits(keyspace: Keyspace, { db, key }: Subject, habits: Habits): void {
  const hiddenDb = keyspace.committed.hiddenDatabaseOf(db);
  const name = `guard pattern ${patternIdOf(key)}`;
  const { clients, connections } = habits;
  if (clients + connections === 0) return keyspace.deleteInternal(hiddenDb, name);
  const dueMs = keyspace.nowMs + limits.habitMs;
  keyspace.putInternal(hiddenDb, name, `${clients} ${connections}`, dueMs);
}

/**
 * Returns whether the key may get a further suspect, and counts it. Throttles expire by the hundred
 * thousand, so keys like this one get only `countMax` in the time for which they are remembered.
 */
export function admitSuspect(keyspace: Keyspace, { db, key }: Subject, countMax: number): boolean {
  const { nowMs, committed } = keyspace;
  const name = `guard rate ${groupOf(key) % rateSlotCount}`;
  const usedMs = Math.max((find(keyspace, db, name)?.expiresAtMs ?? 0) - nowMs, 0);
  if (usedMs >= limits.lapseMsMin) return false;
  const dueMs = nowMs + usedMs + Math.ceil(limits.lapseMsMin / countMax);
  keyspace.putInternal(committed.hiddenDatabaseOf(db), name, '', dueMs);
  return true;
}

const rateSlotCount = 8;

function find(keyspace: Keyspace, db: number, name: ByteString): Lease | undefined {
  return keyspace.findStored(keyspace.committed.hiddenDatabaseOf(db), name);
}
