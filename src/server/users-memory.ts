import { randomBytes, scryptSync } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import type { Logger } from 'pino';
import type { ByteString } from '../base/byte-string.ts';
import { messageOf } from '../base/errors.ts';
import { loginsOf, type StartChange } from '../commands/users/start-changes.ts';
import { FIRST_USER, sortedRulesOf, type User } from '../commands/users/user.ts';
import type { UserMap, Users } from '../commands/users/users.ts';
import { defaultUserName } from '../keyspace/lease.ts';
import { replaceFile } from '../store/replace-file.ts';

interface Line {
  /** A hash of the parsed rules, so that a file that was merely saved again has no changes. */
  readonly rules: string;
  /**
   * Only 0.11.0 reads the user's logins and its version. Without them, it would ignore the next
   * edit of the line after a downgrade.
   */
  readonly logins: readonly string[];
  readonly version?: number;
}

/** The file has this as a line of JSON, and then that line's hash. */
interface Memory {
  /** Missing if the node had no ACL file. */
  readonly lines: readonly (readonly [ByteString, Line])[] | undefined;
  readonly salt: string;
  /** The result of `#seal` for `requirepass`. */
  readonly required: string;
  readonly defaultVersion: number;
}

/** The rules of a user that has no line. */
const noRules = '';

/**
 * Remembers the `requirepass` of the last start, and each user's last line in the ACL file that
 * this node has submitted, or has seen match the cluster. Only that distinguishes an edited file
 * from an outdated one.
 */
export class UsersMemory {
  readonly #path: string;
  readonly #users: Users;
  readonly #log: Logger;
  readonly #salt: string;
  /** That of the start. After CONFIG SET, the next start must not see the old value as a change. */
  readonly #requiredHash: ByteString;
  readonly #seals = new Map<ByteString, string>([['', '']]);
  #memory: Memory | undefined;
  #written = '';
  #hasWarned = false;

  constructor(path: string, users: Users, log: Logger) {
    this.#path = path;
    this.#users = users;
    this.#log = log;
    this.#requiredHash = users.requiredHash;
    try {
      if (existsSync(path)) this.#memory = this.#read();
    } catch (failure) {
      const message = 'cannot read the users of the last start, so this start changes no user';
      log.warn({ file: path, reason: messageOf(failure) }, message);
    }
    this.#salt = this.#memory?.salt ?? randomBytes(16).toString('hex');
    this.#written = JSON.stringify(this.#memory);
  }

  /** @param file the users of the ACL file, if the node has a usable one */
  findChanges(file: UserMap | undefined): readonly StartChange[] {
    const memory = this.#memory;
    if (memory === undefined || !this.#users.areStored) return [];
    const changes = memory.lines && file ? this.#changedLines(new Map(memory.lines), file) : [];
    // As in Redis, the file overrides `requirepass`.
    if (changes.some(({ name }) => name === defaultUserName)) return changes;
    return [...changes, ...this.#changedPassword(memory, file)];
  }

  /**
   * Remembers the submitted lines, and those that match the stored users. A failure doesn't stop
   * the node.
   *
   * @param submitted the changes of this start, once the leader has decided on them
   */
  update(file: UserMap | undefined, submitted: readonly StartChange[] = []): void {
    const users = this.#users;
    if (!users.areStored && file === undefined) return;
    this.#memory = {
      lines: file ? [...this.#linesOf(file, submitted)] : this.#memory?.lines,
      salt: this.#salt,
      required: this.#seal(this.#requiredHash),
      defaultVersion: users.findStored(defaultUserName).version,
    };
    const text = JSON.stringify(this.#memory);
    if (text === this.#written) return;
    try {
      replaceFile(this.#path, `${text}\n${users.sha256Hex(text)}\n`);
      this.#written = text;
    } catch (failure) {
      const message = 'cannot remember the users, so the next start may miss a changed password';
      if (!this.#hasWarned) this.#log.warn({ reason: messageOf(failure) }, message);
      this.#hasWarned = true;
    }
  }

  #read(): Memory {
    const [text = '', hash] = readFileSync(this.#path, 'utf8').split('\n');
    if (hash !== this.#users.sha256Hex(text)) throw new Error('the file is damaged');
    return JSON.parse(text);
  }

  #changedLines(lines: ReadonlyMap<ByteString, Line>, file: UserMap): readonly StartChange[] {
    return namesIn(lines, file).flatMap((name) => {
      const user = userIn(file, name);
      const isChanged = this.#rulesOf(user) !== (lines.get(name)?.rules ?? noRules);
      const { version } = this.#users.findStored(name);
      return isChanged ? { name, version, oldLogins: [], user } : [];
    });
  }

  /** Only a `default` with its own passwords needs this. Otherwise, the setting itself applies. */
  #changedPassword(memory: Memory, file: UserMap | undefined): readonly StartChange[] {
    const { requiredHash, rejectsRequired } = this.#users;
    const { user, version } = this.#users.findStored(defaultUserName);
    // If `default` has changed while this node was down, the setting may be outdated.
    if (version !== memory.defaultVersion) return [];
    if (!user || !rejectsRequired || this.#seal(requiredHash) === memory.required) return [];
    // The file's passwords override the setting, unless ACL SAVE has copied one from there.
    const ofFile = file?.get(defaultUserName)?.passwords ?? [];
    const isOverridden =
      ofFile.length > 0 && !user.passwords.some((hash) => this.#seal(hash) === memory.required);
    if (isOverridden) return [];
    const changed = { ...user, passwords: [requiredHash] };
    return [{ name: defaultUserName, version, oldLogins: [], user: changed }];
  }

  #linesOf(file: UserMap, submitted: readonly StartChange[]): ReadonlyMap<ByteString, Line> {
    const users = this.#users;
    const known = users.areStored ? this.#memory?.lines : undefined;
    const lines = new Map(known);
    const submittedNames = new Set(submitted.map(({ name }) => name));
    for (const name of namesIn(lines, file)) {
      const user = userIn(file, name);
      const rules = this.#rulesOf(user);
      const { user: stored, version } = users.findStored(name);
      if (submittedNames.has(name) || rules === this.#rulesOf(stored)) {
        if (user === undefined) lines.delete(name);
        else lines.set(name, { rules, logins: loginsOf(name, stored, users.sha256Hex), version });
      } else if (known === undefined) {
        // A new node can't tell whether its file is outdated, so only later edits count.
        lines.set(name, { rules, logins: loginsOf(name, user, users.sha256Hex) });
      }
    }
    return lines;
  }

  #rulesOf(user: User | undefined): string {
    return user === undefined ? noRules : this.#users.sha256Hex(sortedRulesOf(user));
  }

  /** The data folder has no other trace of `requirepass`, so this hash is salted and slow. */
  #seal(hash: ByteString): string {
    const seal = this.#seals.get(hash) ?? scryptSync(hash, this.#salt, 32).toString('hex');
    this.#seals.set(hash, seal);
    return seal;
  }
}

function namesIn(lines: ReadonlyMap<ByteString, Line>, file: UserMap): readonly ByteString[] {
  return [...new Set([defaultUserName, ...lines.keys(), ...file.keys()])];
}

function userIn(file: UserMap, name: ByteString): User | undefined {
  return file.get(name) ?? (name === defaultUserName ? FIRST_USER : undefined);
}
