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
  /** The version of the stored user that the change is meant for, if there is one. */
  readonly version: number | undefined;
  /** The logins of the previous line. */
  readonly oldLogins: readonly ByteString[];
  /** Undefined if the line was removed. */
  readonly user: User | undefined;
}

/** The version of a user is the token of its lease. A missing user has this one. */
export const missingVersion = 0;

/**
 * Returns the user after the change, or undefined if it is deleted.
 *
 * Suppose that an operator has changed the stored user with ACL SETUSER in the meantime. That
 * change stays, but a password that the file has replaced must still stop working.
 */
export function afterChange(
  stored: { readonly user: User | undefined; readonly version: number },
  change: StartChange,
  sha256Hex: Sha256Hex,
): User | undefined {
  if (stored.version === change.version) return change.user;
  if (stored.user === undefined) return undefined;
  const isOld = (password: ByteString): boolean =>
    change.oldLogins.includes(loginId(change.name, password, sha256Hex));
  const wanted = change.user?.isOn ? passwordsOf(change.user) : [];
  const present = passwordsOf(stored.user);
  const kept = present.filter((each) => !isOld(each) || wanted.includes(each));
  // If the cluster has dropped an old password itself, it may be ahead of the file.
  const oldCount = present.filter(isOld).length;
  const isBehind = oldCount > 0 && oldCount === change.oldLogins.length;
  const passwords = [...new Set([...kept, ...(isBehind ? wanted : [])])];
  const noPassword = passwords.includes(anyPassword);
  return { ...stored.user, noPassword, passwords: noPassword ? [] : passwords };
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
