import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { NEVER } from '../../keyspace/lease.ts';
import type { RuleContext, User } from './user.ts';

/*
 * The changes of users that a node brings along when it starts; see docs/design/cluster.md.
 *
 * A *login* is a user's name with one password that works. Its ID is a hash of both.
 */

type Sha256Hex = RuleContext['sha256Hex'];

/** A user whose line in the ACL file, or whose `requirepass`, has changed. */
export interface StartChange {
  readonly name: ByteString;
  /** The version of the stored user that the change replaces. Only 0.11.0 may omit it. */
  readonly version: number | undefined;
  /** Always empty, so that a leader of 0.11.0 never merges. Its nodes list the previous logins. */
  readonly oldLogins: readonly ByteString[];
  /** Undefined if the line was removed. */
  readonly user: User | undefined;
}

/** The version of a user is the token of its lease. A missing user has this one. */
export const missingVersion = 0;

/**
 * Returns whether the leader considers a change. The version keeps a delayed or repeated request
 * from undoing a later change.
 *
 * A node of 0.11.0 sends the version that it remembers, and never asks again with the current one.
 * It relies on its old logins to replace a leaked password anyway, so its line replaces the user.
 */
export function appliesTo(storedVersion: number, { version, oldLogins }: StartChange): boolean {
  return version === storedVersion || oldLogins.length > 0;
}

/** Returns the IDs of a user's logins. A disabled user has none. */
export function loginsOf(
  name: ByteString,
  user: User | undefined,
  sha256Hex: Sha256Hex,
): readonly ByteString[] {
  return user?.isOn ? passwordsOf(user).map((each) => loginId(name, each, sha256Hex)) : [];
}

/** Stands for `nopass` among the hashes of passwords. */
const anyPassword = '';

function passwordsOf({ noPassword, passwords }: User): readonly ByteString[] {
  return noPassword ? [anyPassword] : passwords;
}

function loginId(name: ByteString, password: ByteString, sha256Hex: Sha256Hex): ByteString {
  return sha256Hex(`${name} ${password}`);
}

/** In this database of partition 0, each key is the ID of a login that has stopped working. */
export const retiredLoginDb = 2;

/** Records logins that no start may bring back. Beyond the limit, forgets the oldest ones. */
export function retireLogins(meta: Keyspace, logins: readonly ByteString[]): void {
  const countMax = limits.retiredLoginCountMax;
  for (const id of logins.slice(-countMax)) {
    // The new token makes it the latest one.
    meta.delete(retiredLoginDb, id);
    meta.put(retiredLoginDb, id, '', NEVER);
  }
  if (meta.size(retiredLoginDb) <= countMax) return;
  const newestFirst = [...meta.leases(retiredLoginDb)].sort(
    (one, other) => other.token - one.token,
  );
  for (const { key } of newestFirst.slice(countMax)) meta.delete(retiredLoginDb, key);
}
