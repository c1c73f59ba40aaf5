import type { Credentials, Knowledge, LoginChecker } from '../checkers/login-checker.ts';
import { check } from '../checkers/violation.ts';
import type { SimNode } from '../world/sim-node.ts';
import type { SimProcess } from '../world/sim-process.ts';
import {
  fileOf,
  firstRules,
  openRules,
  passwordRule,
  rulesOf,
  userNames,
  vault,
} from '../world/sim-users.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';

export interface UserAdminOptions extends ConnectionOptions {
  readonly checker: LoginChecker;
  /** Returns the machines that should be running. */
  readonly nodes: () => readonly SimNode[];
  /** Until the faults end, a client acts in one of this many turns, so long seeds stay cheap. */
  readonly turnsPerAction: number;
}

/** What each process knew at one moment. */
export type Snapshot = ReadonlyMap<SimProcess | undefined, number>;

const changeMicrosMax = 1_500_000;
const lockMicrosMax = 300_000;

const closedRules = [
  ['off', 'nopass', '~*', '&*', '+@all'],
  ['on', passwordRule('unknown'), '~*', '&*', '+@all'],
  ['off'],
];

/** Returns whether a client skips this turn. */
export function skipsTurn({ checker, prng, turnsPerAction }: UserAdminOptions): boolean {
  return turnsPerAction > 1 && !checker.isSettling && !prng.oneIn(turnsPerAction);
}

/**
 * Changes the users as docs/operate/users.md describes: rotates passwords, narrows and widens
 * permissions, deletes users and creates them again, and closes and opens `default`. Also takes
 * the locks of the vault, whose names only some clients may learn.
 */
export class UserAdmin {
  readonly #options: UserAdminOptions;
  readonly #connection: ClientConnection;
  readonly #wanted = new Map(firstRules);
  /** The number of each user's latest password. */
  readonly #passwords = new Map<string, number>();
  readonly #locks = new Map<string, Snapshot>();
  #pendingCount = 0;

  constructor(options: UserAdminOptions) {
    this.#options = options;
    this.#connection = new ClientConnection(options, {
      lost: () => {
        this.#pendingCount = 0;
      },
    });
  }

  start(): void {
    this.#repeat(changeMicrosMax, () => this.#change());
    this.#repeat(lockMicrosMax, () => this.#lock());
  }

  nodeDied(nodeId: number): void {
    this.#connection.nodeDied(nodeId);
  }

  /** Returns the credentials that an application reads when it starts. */
  credentialsOf(user: string): Credentials {
    const password = `${user}-${this.#passwords.get(user) ?? 0}`;
    return { user, password: user === 'default' ? undefined : password };
  }

  snapshot(): Snapshot {
    const processes = this.#options.nodes().map(({ process }) => process);
    return new Map(processes.map((each) => [each, each?.partitions?.[0]?.appliedIndex ?? 0]));
  }

  /** Returns what the processes knew when the lock was requested. */
  snapshotOf(lock: string): Snapshot {
    const snapshot = this.#locks.get(lock);
    check(snapshot !== undefined, 'a message arrives on its own channel', () => lock);
    return snapshot;
  }

  #repeat(microsMax: number, act: () => void): void {
    const { scheduler, prng } = this.#options;
    scheduler.after(prng.below(microsMax), () => {
      if (skipsTurn(this.#options)) return this.#repeat(microsMax, act);
      // A node that doesn't answer would get the same treatment from a person.
      if (this.#pendingCount > 4) {
        this.#connection.disconnect();
        this.#pendingCount = 0;
      }
      const isNew = this.#connection.socket === undefined;
      if (!this.#options.checker.isOver && this.#connection.connect()) {
        if (isNew) this.#ask(['SELECT', `${vault.db}`]);
        act();
      }
      this.#repeat(microsMax, act);
    });
  }

  #lock(): void {
    const key = `${vault.prefix}${this.#locks.size}`;
    this.#locks.set(key, this.snapshot());
    this.#ask(['SET', key, 'secret', 'PX', '500']);
  }

  #change(): void {
    const { prng, checker } = this.#options;
    if (checker.isSettling) {
      this.#wanted.set('default', openRules);
      for (const name of userNames) this.#wanted.set(name, this.#rulesOf(name, [0], true));
      return this.#load();
    }
    const name = prng.oneIn(2) ? 'default' : prng.pick(userNames);
    const rules = this.#drawRules(name);
    if (rules === undefined) this.#wanted.delete(name);
    else this.#wanted.set(name, rules);
    if (prng.oneIn(3)) return this.#load();
    if (rules === undefined) return this.#ask(['ACL', 'DELUSER', name]);
    const proposal = checker.proposed(new Map([[name, rules]]));
    this.#ask(['ACL', 'SETUSER', name, 'reset', ...rules], () => checker.confirmed(proposal));
  }

  #drawRules(name: string): readonly string[] | undefined {
    const { prng } = this.#options;
    if (name === 'default') return prng.oneIn(3) ? openRules : prng.pick(closedRules);
    if (prng.oneIn(4)) return undefined;
    const isRotation = prng.oneIn(2);
    if (isRotation) this.#passwords.set(name, (this.#passwords.get(name) ?? 0) + 1);
    // The old password lasts until the next change, unless it has leaked.
    return this.#rulesOf(name, isRotation && prng.oneIn(2) ? [0, 1] : [0], prng.oneIn(2));
  }

  /** @param ages 0 for the latest password, and 1 for the one before */
  #rulesOf(name: string, ages: readonly number[], hasVault: boolean): readonly string[] {
    const latest = this.#passwords.get(name) ?? 0;
    const passwords = ages.map((age) => `${name}-${latest - age}`);
    return rulesOf(passwords, hasVault);
  }

  /** Writes all users into the file of the connected node, and loads it. */
  #load(): void {
    const { checker, nodes } = this.#options;
    const process = nodes().find(({ nodeId }) => nodeId === this.#connection.nodeId)?.process;
    if (process === undefined) return;
    const proposal = checker.proposed(new Map(this.#wanted));
    process.usersFileText = fileOf(this.#wanted);
    this.#ask(['ACL', 'LOAD'], () => checker.confirmed(proposal));
  }

  #ask(args: readonly string[], onDone?: () => void): void {
    this.#pendingCount += 1;
    this.#connection.ask(args, (reply) => {
      this.#pendingCount -= 1;
      if (reply.kind !== 'error') return onDone?.();
      const isKnown = /^(CLUSTERDOWN|TRYAGAIN|UNCERTAIN|LATE) /.test(reply.text);
      check(isKnown, 'only documented errors occur', () => `${args.join(' ')} got ${reply.text}`);
    });
  }
}

export function knowledgeOf(process: SimProcess, snapshot: Snapshot): Knowledge {
  return { appliedIndex: snapshot.get(process) ?? 0, startedAtMicros: process.startedAtMicros };
}
