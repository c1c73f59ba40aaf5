import { describeUser } from '../../../src/commands/users/user.ts';
import { userDb } from '../../../src/commands/users/users.ts';
import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import type { ErrorReply, Reply } from '../../../src/resp/reply.ts';
import { firstRules, passwordRule, type Rules, vault } from '../world/sim-users.ts';
import { check, couldFail, Violation } from './violation.ts';

/** Without a password, a client doesn't log in, and is `default`. */
export interface Credentials {
  readonly user: string;
  readonly password: string | undefined;
}

/** What a process had to know about the users at some moment. */
export interface Knowledge {
  /** Of partition 0. */
  readonly appliedIndex: number;
  readonly startedAtMicros: number;
}

/** A client has received data of the vault. */
export interface Access extends Credentials {
  readonly kind: 'key' | 'channel';
  /** When the client connected, and when the key or the message's lock was requested. */
  readonly atLogin: Knowledge;
  readonly atRequest: Knowledge;
}

/** A change of the users that the administrator has sent. */
export interface Proposal {
  readonly rules: Rules;
  readonly sentAtMicros: number;
}

interface Version {
  readonly index: number;
  readonly committedAtMicros: number;
  readonly rules: Rules;
}

const setupSucceeds = 'a setup command gets no transient error';
const needsLogin = 'no client gets data without a login';
const needsPermission = 'no client gets data without the permission';

const grants = { key: ['~*', `~${vault.prefix}*`], channel: ['&*', `&${vault.channel}`] };

export function isDenial(reply: Reply): boolean {
  return reply.kind === 'error' && /^(WRONGPASS|NOAUTH|NOPERM) /.test(reply.text);
}

/**
 * Checks logins and permissions against the users in the log of partition 0.
 *
 * Each node checks its clients with its own replica, so a revocation counts on a node once that
 * node has applied it. For a client without a password, every revocation from before the start of
 * the process counts too, because a node with an old or empty disk takes `default` for open.
 */
export class LoginChecker {
  /** Whether the clients have stopped. */
  isOver = false;
  readonly #now: () => number;
  readonly #versions: Version[] = [{ index: 0, committedAtMicros: -1, rules: firstRules }];
  readonly #stored = new Map<string, readonly string[]>();
  readonly #unconfirmed = new Set<Proposal>();
  /** The database of each client, by its id. */
  readonly #databases = new Map<number, number>();
  /** The clients that have yet to complete a round after the faults, with their latest problem. */
  readonly #unproven = new Map<number, string>();
  #settledAtMicros = Number.POSITIVE_INFINITY;

  /** @param now returns virtual time in microseconds */
  constructor(now: () => number) {
    this.#now = now;
  }

  /** Whether the faults are over, so that the users get their permissions back. */
  get isSettling(): boolean {
    return this.#settledAtMicros <= this.#now();
  }

  get haveAllRecovered(): boolean {
    return this.#unproven.size === 0;
  }

  add(client: { readonly id: number; readonly db: number }): void {
    this.#databases.set(client.id, client.db);
    this.#unproven.set(client.id, 'no reply');
  }

  /** Returns whether this is a client whose user changes. */
  has(id: number): boolean {
    return this.#databases.has(id);
  }

  committed(partition: number, index: number, effects: readonly AppliedEffect[]): void {
    if (this.#databases.size === 0) return;
    if (partition === 0) return this.#followUsers(index, effects);
    for (const effect of effects) {
      if (effect.kind !== 'put') continue;
      const { key, db } = effect.lease;
      const wanted = this.#databases.get(Number(/^own:(\d+)/.exec(key)?.[1]));
      if (wanted === undefined) continue;
      check(db === wanted, 'a client writes in its own database', () => `${key} is in ${db}`);
    }
  }

  proposed(rules: Rules): Proposal {
    const proposal = { rules, sentAtMicros: this.#now() };
    this.#unconfirmed.add(proposal);
    return proposal;
  }

  confirmed(proposal: Proposal): void {
    this.#unconfirmed.delete(proposal);
  }

  /** Libraries never repeat a setup command on the same connection. */
  setUp(args: readonly string[], reply: Reply): void {
    if (reply.kind !== 'error' || isDenial(reply)) return;
    throw new Violation(setupSucceeds, `${args.join(' ')} got ${reply.text}`);
  }

  /** A client connects to a node that doesn't know the users yet. */
  connectsEarly(): void {
    couldFail(setupSucceeds);
  }

  /** A server without the checks would have sent data instead of this error. */
  denied({ text }: ErrorReply): void {
    couldFail(text.startsWith('NOPERM ') ? needsPermission : needsLogin);
  }

  /** Checks the reply to ACL WHOAMI or CLIENT GETNAME. */
  identified(wanted: string, reply: Reply): void {
    const isSame = reply.kind === 'bulk' && reply.value === wanted;
    check(isSame, 'a connection keeps its user and name', () => {
      return `expected ${wanted}, but got ${JSON.stringify(reply)}`;
    });
  }

  accessed(access: Access, describe: () => string): void {
    const { user, password, kind, atLogin, atRequest } = access;
    const allowedBy = (known: Knowledge, allows: (words: readonly string[]) => boolean): boolean =>
      this.#possibleRules(known, password).some((rules) => allows(rules.get(user) ?? []));
    const secret = password === undefined ? 'nopass' : passwordRule(password);
    const mayLogIn = (words: readonly string[]) => words.includes('on') && words.includes(secret);
    // As in Redis, a connection outlasts `off`, and a first password of its user.
    const isLoggedIn =
      allowedBy(atLogin, mayLogIn) &&
      (password === undefined || allowedBy(atRequest, (words) => words.includes(secret)));
    const details = (): string => `${describe()}, as ${JSON.stringify(access)}`;
    if (!isLoggedIn) throw new Violation(needsLogin, details());
    const mayRead = (words: readonly string[]) => grants[kind].some((each) => words.includes(each));
    if (!allowedBy(atRequest, mayRead)) throw new Violation(needsPermission, details());
  }

  /** Starts the time in which every client must complete a round. */
  settle(): void {
    this.#settledAtMicros = this.#now();
  }

  worked(id: number, sinceMicros: number): void {
    if (sinceMicros >= this.#settledAtMicros) this.#unproven.delete(id);
  }

  failed(id: number, problem: string): void {
    if (this.#unproven.has(id)) this.#unproven.set(id, problem);
  }

  finish(): void {
    this.isOver = true;
    if (this.#databases.size === 0) return;
    check(this.haveAllRecovered, 'a client that logs in works again after faults end', () => {
      return [...this.#unproven].map(([id, problem]) => `client ${id}: ${problem}`).join('; ');
    });
  }

  #followUsers(index: number, effects: readonly AppliedEffect[]): void {
    let hasChanged = false;
    for (const effect of effects) {
      if (effect.kind === 'put' && effect.lease.db === userDb) {
        const { key, value } = effect.lease;
        this.#stored.set(key, describeUser(JSON.parse(value)).split(' '));
      } else if (effect.kind === 'delete' && effect.db === userDb) this.#stored.delete(effect.key);
      else continue;
      hasChanged = true;
    }
    if (!hasChanged) return;
    this.#versions.push({ index, committedAtMicros: this.#now(), rules: new Map(this.#stored) });
  }

  /** Returns the rules that a process with this knowledge may have used, then or later. */
  #possibleRules(known: Knowledge, password: string | undefined): readonly Rules[] {
    const { appliedIndex, startedAtMicros } = known;
    const oldest = this.#versions.findLastIndex(({ index, committedAtMicros }) => {
      return (
        index <= appliedIndex || (password === undefined && committedAtMicros < startedAtMicros)
      );
    });
    const committed = this.#versions.slice(oldest);
    if (password === undefined) return committed.map(({ rules }) => rules);
    // A starting node also counts the changes in its log that may never be committed.
    const sinceMicros = committed[0]?.committedAtMicros ?? 0;
    const open = [...this.#unconfirmed].filter(({ sentAtMicros }) => sentAtMicros > sinceMicros);
    return [...committed, ...open].map(({ rules }) => rules);
  }
}
