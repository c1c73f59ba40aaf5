import { type ByteString, copyPrefix } from '../../base/byte-string.ts';
import { assert } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { CommittedState } from '../../keyspace/committed-state.ts';
import type { Effect } from '../../keyspace/effect.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { defaultUserName, type Lease, NEVER } from '../../keyspace/lease.ts';
import type { SessionPort } from '../context.ts';
import { type Denial, Permissions, permissionsOf } from './permissions.ts';
import {
  appliesTo,
  loginsOf,
  missingVersion,
  retiredLoginDb,
  retireLogins,
  type StartChange,
} from './start-changes.ts';
import {
  changeUser,
  describeUser,
  FIRST_USER,
  hasSpaces,
  type InvalidRule,
  joinSelectors,
  NEW_USER,
  type RuleContext,
  SYNTAX,
  sortedRulesOf,
  UNKNOWN_COMMAND,
  type User,
} from './user.ts';

/**
 * Partition 0 stores the users in this database, as leases without an expiry. The key is the name
 * of the user, and the value is the `User` as JSON. Database 0 contains the members.
 */
export const userDb = 1;

/** A user as the sessions see it. Changes as soon as this node learns of new rules. */
export interface Account {
  readonly name: ByteString;
  readonly user: User;
  /** Undefined if the user may do everything. Then no command needs a check. */
  readonly permissions: Permissions | undefined;
  readonly isDeleted: boolean;
}

interface MutableAccount extends Account {
  user: User;
  permissions: Permissions | undefined;
  isDeleted: boolean;
}

/** The account of the user `default` with its initial rules, which allow everything. */
export const UNLIMITED: Account = {
  name: defaultUserName,
  user: FIRST_USER,
  permissions: undefined,
  isDeleted: false,
};

/** The account of a user that no longer exists, who may do nothing. */
export function deletedAccount(name: ByteString): Account {
  return { name, user: NEW_USER, permissions: NO_PERMISSIONS, isDeleted: true };
}

const NO_PERMISSIONS = new Permissions(NEW_USER);

/** A successful login. */
export interface Login {
  readonly account: Account;
  /** The hash of the password; '' if the user needs none. */
  readonly passwordHash: ByteString;
}

/** The file with the users (`aclfile`). Both functions throw if the file can't be used. */
export interface AclFile {
  readonly path: ByteString;
  readonly read: () => ByteString;
  readonly write: (text: ByteString) => void;
}

export interface UsersOptions {
  readonly sha256Hex: RuleContext['sha256Hex'];
  readonly file?: AclFile | undefined;
}

export type UserMap = ReadonlyMap<ByteString, User>;

/** The new rules of users; undefined deletes one. */
export type UserChanges = ReadonlyMap<ByteString, User | undefined>;

/** The users of partition 0 as JSON, with their versions. */
type StoredUsers = ReadonlyMap<ByteString, Pick<Lease, 'value' | 'token'>>;

/**
 * All users, as this node knows them. The leader of partition 0 changes them (`acl.ts`), and every
 * node follows its replica. A client's commands are checked on the node that it is connected to.
 *
 * `requirepass` is the password of `default`, until a password for that user is set with ACL
 * SETUSER. Like other settings, it can differ between nodes. After that, only a start with a
 * changed value has an effect (`server/users-memory.ts`).
 */
export class Users {
  readonly denials = new DenialLog();
  readonly sha256Hex: RuleContext['sha256Hex'];
  readonly file: AclFile | undefined;
  /** Called when partition 0 has new rules. `isLoggedOut` may then be true for some sessions. */
  onChange: () => void = () => undefined;
  /** Called when a command has loaded or saved the ACL file. */
  onFileUsed: () => void = () => undefined;
  /**
   * False while a starting node may lack changes, or all users. Then `default` seems to need no
   * password, so clients without one may only run a few commands.
   */
  isCurrent = true;
  /** Returns the changed users and retired logins in the log of a node that isn't current. */
  unapplied: () => readonly Effect[] = () => [];
  readonly #accounts = new Map<ByteString, MutableAccount>();
  readonly #changed = new Set<Account>();
  /** Each change visits all users. This keeps an unchanged one the same object, which is cheap. */
  readonly #parsed = new Map<ByteString, { readonly text: ByteString; readonly user: User }>();
  #stored: StoredUsers = new Map();
  #startChanges: readonly StartChange[] = [];
  #replica: Pick<CommittedState, 'list'> | undefined;
  #first: UserMap = new Map([[defaultUserName, FIRST_USER]]);
  #requiredHash: ByteString = '';
  #closesChanged = false;
  #revision = 0;

  constructor({ sha256Hex, file }: UsersOptions) {
    this.sha256Hex = sha256Hex;
    this.file = file;
    this.#update(this.#first);
  }

  /** The account of new connections. */
  get default(): Account {
    const account = this.#accounts.get(defaultUserName);
    assert(account !== undefined, 'the user default always exists');
    return account;
  }

  /** Whether clients can use the server without a password. */
  get areOpen(): boolean {
    const { isOn, noPassword } = this.default.user;
    return isOn && noPassword;
  }

  /** Whether ACL SETUSER has set a password for `default`, so that `requirepass` has no effect. */
  get ignoresRequired(): boolean {
    return this.findStored(defaultUserName).user?.noPassword === false;
  }

  /** Whether `default` has passwords of its own, and `requirepass` is another one. */
  get rejectsRequired(): boolean {
    const { isOn, passwords } = this.findStored(defaultUserName).user ?? FIRST_USER;
    const hash = this.#requiredHash;
    return isOn && passwords.length > 0 && hash !== '' && !passwords.includes(hash);
  }

  /** The hash of `requirepass`; '' if there is none. */
  get requiredHash(): ByteString {
    return this.#requiredHash;
  }

  /** Whether partition 0 has users. Until then, those of `aclfile` apply. */
  get areStored(): boolean {
    return this.#stored.size > 0;
  }

  get all(): UserMap {
    return new Map([...this.#accounts].map(([name, { user }]) => [name, user]));
  }

  /** The users until partition 0 has any. */
  get first(): UserMap {
    return this.#first;
  }

  /** Grows whenever the users may have changed. */
  get revision(): number {
    return this.#revision;
  }

  /** Returns the users whose rules differ from those of a file, or that only one side has. */
  namesDifferingFrom(file: UserMap): readonly ByteString[] {
    const ofFile = this.#withPassword(new Map([[defaultUserName, FIRST_USER], ...file]));
    // The changes of this start don't count, because other nodes may still lack them.
    const current = this.#withPassword(this.#usersOf(this.#stored));
    const rulesIn = (users: UserMap, name: ByteString): ByteString | undefined => {
      const user = users.get(name);
      return user && sortedRulesOf(user);
    };
    const names = [...new Set([...ofFile.keys(), ...current.keys()])].sort();
    return names.filter((name) => rulesIn(ofFile, name) !== rulesIn(current, name));
  }

  find(name: ByteString): Account | undefined {
    return this.#accounts.get(name);
  }

  /** Returns a user as partition 0 stores it, without `requirepass` and this start's changes. */
  findStored(name: ByteString): { readonly user: User | undefined; readonly version: number } {
    const lease = this.#stored.get(name);
    return {
      user: lease && this.#parse(name, lease.value),
      version: lease?.token ?? missingVersion,
    };
  }

  /** Returns the account if the user may log in. Clients with a certificate need no password. */
  findEnabled(name: ByteString): Account | undefined {
    const account = this.#accounts.get(name);
    return account?.user.isOn === true ? account : undefined;
  }

  logIn(name: ByteString, password: ByteString): Login | undefined {
    const hash = this.sha256Hex(password);
    const account = this.findEnabled(name);
    if (account === undefined) return undefined;
    if (account.user.noPassword) return { account, passwordHash: '' };
    const isCorrect = account.user.passwords.some((each) => isSameHash(each, hash));
    return isCorrect ? { account, passwordHash: hash } : undefined;
  }

  /** Applies the setting `requirepass`; '' is no password. As in Redis, closes no connection. */
  requirePassword(password: ByteString): void {
    const hadChanged = this.#changed.has(this.default);
    this.#requiredHash = password === '' ? '' : this.sha256Hex(password);
    this.#updateAll();
    if (!hadChanged) this.#changed.delete(this.default);
  }

  /** Sets the users from `aclfile`, which apply until partition 0 has any. */
  setFirst(users: UserMap): void {
    this.#first = new Map([[defaultUserName, FIRST_USER], ...users]);
    this.#updateAll();
  }

  /**
   * Applies the changes of this start to this node's clients, until the leader has stored them. So
   * a replaced password doesn't work even while the cluster has no leader.
   */
  anticipate(changes: readonly StartChange[]): void {
    if (changes.length === 0 && this.#startChanges.length === 0) return;
    this.#startChanges = changes;
    this.#updateAll();
    this.onChange();
  }

  /** Follows the replica of partition 0. */
  follow(committed: Pick<CommittedState, 'list'>): void {
    this.#replica = committed;
    const stored = byName(committed.list(userDb));
    for (const effect of this.unapplied()) {
      if (effect.kind === 'delete') stored.delete(effect.key);
      else if (isPut(effect, userDb)) stored.set(effect.lease.key, effect.lease);
    }
    const isSame =
      stored.size === this.#stored.size &&
      [...stored].every(([name, { value, token }]) => {
        const known = this.#stored.get(name);
        return known?.value === value && known.token === token;
      });
    if (isSame) return;
    this.#stored = stored;
    // Clients may have logged in with rules that were already outdated.
    this.#closesChanged ||= !this.isCurrent;
    this.#updateAll();
    this.onChange();
  }

  /**
   * Returns whether the session must be closed because of changes since the last call of
   * `forgetChanges`: its user was deleted, its password was removed, or it is subscribed to a
   * channel that the user may no longer access.
   */
  isLoggedOut(session: SessionPort): boolean {
    const { account, passwordHash, channels, shardChannels, patterns } = session;
    if (!this.#changed.has(account)) return false;
    const { isDeleted, permissions, user } = account;
    if (isDeleted || this.#closesChanged) return true;
    const isUsed = passwordHash !== '' && !user.noPassword;
    if (isUsed && !user.passwords.includes(passwordHash)) return true;
    if (permissions === undefined) return false;
    return (
      [...channels, ...shardChannels].some(
        (each) => !permissions.allowsSubscription(each, false),
      ) || [...patterns].some((each) => !permissions.allowsSubscription(each, true))
    );
  }

  forgetChanges(): void {
    this.#changed.clear();
    this.#closesChanged = false;
  }

  /**
   * Returns all users as the leader of partition 0 sees them, including uncommitted changes. The
   * password of `default` is that of this node, if only `requirepass` sets one.
   */
  latest(meta: Keyspace): UserMap {
    return this.#withPassword(this.latestStored(meta));
  }

  /**
   * Like `latest`, but without the password of `requirepass`. Only these users may be stored again:
   * otherwise, CONFIG SET could no longer change that password.
   */
  latestStored(meta: Keyspace): UserMap {
    return this.#usersOf(byName(meta.leases(userDb)));
  }

  /** Like `latestStored(meta).get(name)`, but doesn't visit the other users. */
  findLatestStored(meta: Keyspace, name: ByteString): User | undefined {
    if (!this.areStoredIn(meta)) return this.#first.get(name);
    const lease = meta.peek(userDb, name);
    return lease && this.#parse(name, lease.value);
  }

  /** Like `latest(meta).get(name)`, but doesn't visit the other users. */
  findLatest(meta: Keyspace, name: ByteString): User | undefined {
    return this.#withRequired(name, this.findLatestStored(meta, name));
  }

  /** The size of `latestStored`. */
  countIn(meta: Keyspace): number {
    return meta.size(userDb) || this.#first.size;
  }

  /** Like `latestStored`, after the changes of a node's start. */
  latestWith(meta: Keyspace, changes: readonly StartChange[]): UserMap {
    const stored = byName(meta.leases(userDb));
    const current = changes.filter((change) =>
      appliesTo(stored.get(change.name)?.token ?? missingVersion, change),
    );
    return this.#withChanges(stored, current, meta.leases(retiredLoginDb));
  }

  /** Whether partition 0 has users, including uncommitted ones. */
  areStoredIn(meta: Keyspace): boolean {
    return meta.size(userDb) > 0;
  }

  /** Changes users in partition 0, which gets the first ones if it has none. Only for a leader. */
  store(meta: Keyspace, changes: UserChanges): void {
    const loginsRemovedFrom = (name: ByteString): readonly ByteString[] =>
      this.#loginsOnlyIn(
        name,
        this.findLatest(meta, name),
        this.#withRequired(name, changes.get(name)),
      );
    const all = this.areStoredIn(meta) ? changes : new Map([...this.#first, ...changes]);
    retireLogins(meta, [...changes.keys()].flatMap(loginsRemovedFrom));
    for (const [name, user] of all) {
      const text = user && JSON.stringify(user);
      if (text === undefined) meta.delete(userDb, name);
      else if (meta.peek(userDb, name)?.value !== text) meta.put(userDb, name, text, NEVER);
    }
  }

  #updateAll(): void {
    this.#revision += 1;
    const retired = [
      ...(this.#replica?.list(retiredLoginDb) ?? []),
      ...this.unapplied().flatMap((effect) => (isPut(effect, retiredLoginDb) ? effect.lease : [])),
    ];
    this.#update(this.#withPassword(this.#withChanges(this.#stored, this.#startChanges, retired)));
  }

  #usersOf(stored: StoredUsers): UserMap {
    if (stored.size === 0) return this.#first;
    return new Map([...stored].map(([name, { value }]) => [name, this.#parse(name, value)]));
  }

  #parse(name: ByteString, text: ByteString): User {
    const known = this.#parsed.get(name);
    if (known?.text === text) return known.user;
    const user: User = JSON.parse(text);
    this.#parsed.set(name, { text, user });
    return user;
  }

  /** Each change replaces its user, unless that would make a retired login work again. */
  #withChanges(
    stored: StoredUsers,
    changes: readonly StartChange[],
    retired: Iterable<Lease>,
  ): UserMap {
    const before = this.#usersOf(stored);
    if (changes.length === 0 || stored.size === 0) return before;
    const retiredIds = byName(retired);
    const users = new Map(before);
    for (const { name, user } of changes) {
      if (user === undefined) {
        users.delete(name);
        continue;
      }
      const working = this.#withRequired(name, before.get(name));
      const added = this.#loginsOnlyIn(name, this.#withRequired(name, user), working);
      if (!added.some((id) => retiredIds.has(id))) users.set(name, user);
    }
    return users;
  }

  #loginsOnlyIn(name: ByteString, user?: User, other?: User): readonly ByteString[] {
    // Most users of a file are unchanged, and comparing is cheaper than hashing.
    if (user === other || JSON.stringify(user) === JSON.stringify(other)) return [];
    const excluded = new Set(loginsOf(name, other, this.sha256Hex));
    return loginsOf(name, user, this.sha256Hex).filter((id) => !excluded.has(id));
  }

  #update(users: UserMap): void {
    for (const name of this.#parsed.keys()) if (!users.has(name)) this.#parsed.delete(name);
    for (const [name, account] of this.#accounts) {
      if (users.has(name)) continue;
      this.#accounts.delete(name);
      account.isDeleted = true;
      account.permissions = new Permissions(NEW_USER);
      this.#changed.add(account);
    }
    for (const [name, user] of users) {
      const account = this.#accounts.get(name);
      if (account === undefined) {
        const permissions = permissionsOf(user);
        this.#accounts.set(name, { name, user, permissions, isDeleted: false });
      } else if (account.user !== user) {
        const isSame = describeUser(account.user) === describeUser(user);
        account.user = user;
        if (isSame) continue;
        account.permissions = permissionsOf(user);
        this.#changed.add(account);
      }
    }
  }

  #withPassword(users: UserMap): UserMap {
    const user = users.get(defaultUserName) ?? FIRST_USER;
    const working = this.#withRequired(defaultUserName, user) ?? user;
    return working === user ? users : new Map(users).set(defaultUserName, working);
  }

  /** Gives `default` the password of `requirepass`, unless it has its own. */
  #withRequired(name: ByteString, user: User | undefined): User | undefined {
    if (name !== defaultUserName || !user?.noPassword || this.#requiredHash === '') return user;
    return { ...user, noPassword: false, passwords: [this.#requiredHash] };
  }
}

function byName(leases: Iterable<Lease>): Map<ByteString, Lease> {
  return new Map(Array.from(leases, (lease) => [lease.key, lease]));
}

function isPut(effect: Effect, db: number): effect is Extract<Effect, { kind: 'put' }> {
  return effect.kind === 'put' && effect.lease.db === db;
}

/** Compares all characters, so that the time reveals nothing about the hash. */
function isSameHash(one: ByteString, other: ByteString): boolean {
  let difference = one.length ^ other.length;
  for (let at = 0; at < one.length; at += 1) {
    difference |= one.charCodeAt(at) ^ other.charCodeAt(at);
  }
  return difference === 0;
}

/**
 * Parses an ACL file, with a line `user <name> <rule> ...` for each user.
 *
 * @returns the problems in Redis' wording if any line is invalid
 */
export function parseAclFile(
  text: ByteString,
  path: ByteString,
  context: RuleContext,
): UserMap | ByteString {
  const { users, problems } = parseAclLines(text, path, context);
  return problems.length === 0 ? users : problems.join('');
}

/** Returns the users of the valid lines of an ACL file, and a problem for each other line. */
export function parseAclLines(
  text: ByteString,
  path: ByteString,
  context: RuleContext,
): { readonly users: UserMap; readonly problems: readonly ByteString[] } {
  const users = new Map<ByteString, User>();
  const problems: ByteString[] = [];
  for (const [at, line] of text.split('\n').entries()) {
    // As in Redis, two spaces after `user` enclose an empty name.
    const [keyword, name, ...words] = line.replace(/^[ \t\r]+|[ \t\r]+$/g, '').split(' ');
    if (keyword === '') continue;
    const place = `${path}:${at + 1}`;
    const rules = joinSelectors(words);
    if (keyword !== 'user' || name === undefined) {
      problems.push(`${place} should start with user keyword followed by the username. `);
    } else if (hasSpaces(name)) {
      problems.push(`'${place}: username '${name}' contains invalid characters. `);
    } else if (users.has(name)) {
      problems.push(`WARNING: Duplicate user '${name}' found on line ${at + 1}. `);
    } else if (typeof rules === 'string') {
      problems.push(`${place}: Unmatched parenthesis in selector definition.`);
    } else {
      const user = changeUser(undefined, rules, context);
      if (!('problem' in user)) users.set(name, user);
      else problems.push(`${place}: ${describeProblem(user, rules)}. `);
    }
  }
  return { users, problems };
}

/** Names most rules by position: they may be a password without `>`, or its part after a space. */
function describeProblem({ rule, problem }: InvalidRule, rules: readonly ByteString[]): ByteString {
  // A selector may contain a misplaced password.
  if (problem === UNKNOWN_COMMAND && !/ [><]/.test(rule)) {
    return `Error in applying operation '${rule}': ${problem}`;
  }
  const position = rules.filter((each) => each !== '').indexOf(rule) + 1;
  const where = `rule ${position} after the user name`;
  if (problem !== SYNTAX) return `${problem} (${where})`;
  const cause = syntaxCauses[rule.charAt(0)] ?? unknownRuleCause;
  return `${problem} in ${where}: ${cause}`;
}

const syntaxCauses: Readonly<Record<string, ByteString>> = {
  '%': 'expected %R~, %W~ or %RW~ and a pattern without spaces',
  '~': "a pattern can't contain spaces",
  '&': "a pattern can't contain spaces",
  '+': 'expected an argument after |',
  '(': 'a selector takes only valid rules for keys, channels and commands',
};

const unknownRuleCause =
  "expected a keyword such as 'on', or >password without spaces, ~keys, &channels, +command or " +
  '-command';

/** Returns the lines of an ACL file, sorted by name. */
export function describeUsers(users: UserMap): readonly ByteString[] {
  return [...users].map(([name, user]) => `user ${name} ${describeUser(user)}`).sort();
}

/** An entry of ACL LOG. */
export interface DenialEntry {
  readonly reason: Denial['reason'] | 'auth';
  readonly context: 'toplevel' | 'multi' | 'lua';
  readonly object: ByteString;
  readonly userName: ByteString;
  /** The client in the format of CLIENT LIST. */
  readonly clientInfo: ByteString;
  /** The Unix time in ms at which this happened last. */
  readonly atMs: number;
}

interface CountedDenial extends DenialEntry {
  readonly id: number;
  readonly count: number;
  readonly firstAtMs: number;
}

/** The last failed logins and refused commands on this node. */
export class DenialLog {
  /** Newest first. */
  #entries: readonly CountedDenial[] = [];
  #nextId = 0;

  get entries(): readonly CountedDenial[] {
    return this.#entries;
  }

  reset(): void {
    this.#entries = [];
  }

  /** Adds an entry. Like Redis, counts it together with a similar one from the last minute. */
  add(entry: DenialEntry): void {
    const object = copyPrefix(entry.object, shownBytesMax);
    const added = { ...entry, object, userName: copyPrefix(entry.userName, shownBytesMax) };
    const known = this.#entries.slice(0, comparedCountMax).find((each) => isSimilar(each, added));
    const others = this.#entries.filter((each) => each !== known);
    const { id = this.#nextId, count = 0, firstAtMs = entry.atMs } = known ?? {};
    if (known === undefined) this.#nextId += 1;
    this.#entries = [{ ...added, id, count: count + 1, firstAtMs }, ...others].slice(
      0,
      limits.aclLogLengthMax,
    );
  }
}

/** Keys can be much longer, and the log keeps them in memory. */
const shownBytesMax = 1_024;

const comparedCountMax = 10;

const similarMs = 60_000;

function isSimilar(one: DenialEntry, other: DenialEntry): boolean {
  const isSame =
    one.reason === other.reason &&
    one.context === other.context &&
    one.object === other.object &&
    one.userName === other.userName;
  return isSame && Math.abs(other.atMs - one.atMs) <= similarMs;
}
