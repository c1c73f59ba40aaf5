import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Users } from '../../src/commands/users/users.ts';
import { Prng } from '../harness/prng.ts';
import { openSingle } from '../harness/small-cluster.ts';
import { check } from '../sim/checkers/violation.ts';
import { StartingNode } from './starting-node.ts';
import { type Line, type ModelNode, names, setLine, UsersModel } from './users-model.ts';

/*
 * Three nodes start with edited, outdated and empty users files, while an administrator changes the
 * users too. Starts crash, lose replies and are overtaken. After every action, the cluster's users
 * must be those of the model. The simulator can't do this, because its nodes have no `last-users`.
 */

const actionCount = 60;

/** @throws Violation */
export async function runUserStarts(seed: number): Promise<void> {
  const folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-starts-'));
  try {
    await new Run(new Prng(seed), folder).run();
    await interruptNewPassword(join(folder, 'single'));
  } finally {
    fs.rmSync(folder, { recursive: true });
  }
}

interface Machine extends ModelNode {
  readonly path: string;
  /** Undefined while the node is down. */
  process: StartingNode | undefined;
}

class Run {
  readonly #prng: Prng;
  readonly #admin = openSingle();
  readonly #model: UsersModel;
  readonly #machines: readonly Machine[];
  readonly #trace: string[] = [];
  #passwordCount = 1;

  constructor(prng: Prng, folder: string) {
    const file = new Map(names.map((name) => [name, { password: '0', command: 'get' }]));
    this.#prng = prng;
    this.#model = new UsersModel(file);
    this.#machines = ['1', '2', '3'].map((id) => {
      return { path: join(folder, id), file, known: undefined, process: undefined };
    });
    for (const [name, line] of file) this.#command(name, line);
    for (const machine of this.#machines) this.#write(machine, file);
  }

  async run(): Promise<void> {
    for (const machine of this.#machines) await this.#start(machine);
    for (let count = 0; count < actionCount; count += 1) {
      await this.#act(this.#prng.pick(this.#machines));
      this.#compare(this.#admin.node.server.users);
      for (const machine of this.#machines) {
        if (machine.process === undefined) continue;
        machine.process.follow();
        this.#model.watch(machine);
        this.#compare(machine.process.users);
      }
    }
  }

  async #act(machine: Machine): Promise<void> {
    const prng = this.#prng;
    const kind = prng.pick(['edit', 'edit', 'copy', 'command', 'stop', 'start', 'start'] as const);
    this.#trace.push(`${kind} ${machine.path.at(-1)}`);
    if (kind === 'start') return await this.#start(machine);
    if (kind === 'copy') return this.#write(machine, prng.pick(this.#machines).file);
    if (kind === 'command') return this.#command(prng.pick(names), this.#drawLine());
    if (kind === 'edit') {
      const file = new Map(machine.file);
      setLine(file, prng.pick(names), this.#drawLine());
      return this.#write(machine, file);
    }
    machine.process = undefined;
    if (!prng.oneIn(4)) return;
    fs.rmSync(`${machine.path}.memory`, { force: true });
    machine.known = undefined;
  }

  async #start(machine: Machine): Promise<void> {
    const prng = this.#prng;
    const removed = names.flatMap((name) => this.#removedPasswords(name));
    const process = new StartingNode({ leader: this.#admin.node, path: machine.path });
    machine.process = undefined;
    if (prng.oneIn(2)) await process.open();
    // The first request asks for the current users, and the second one submits the changes.
    process.step();
    const fault = prng.pick(['none', 'crash', 'late crash', 'lost reply', 'overtaken'] as const);
    this.#trace.push(fault);
    const isSubmitting = this.#model.hasChanges(machine);
    if (isSubmitting && fault === 'crash') return;
    if (isSubmitting && fault === 'overtaken') {
      this.#command(prng.pick(names), { password: this.#newPassword(), command: 'del' });
    }
    process.step({ losesReply: fault === 'lost reply' });
    this.#model.submit(machine);
    if (!isSubmitting || fault !== 'late crash') {
      await process.finish();
      this.#model.finishStart(machine);
      machine.process = process;
    }
    const { users } = this.#admin.node.server;
    const revived = removed.filter(({ name, password }) => users.logIn(name, password));
    check(revived.length === 0, 'a start revives no removed password', () => this.#tell(revived));
  }

  #removedPasswords(name: string) {
    return this.#passwords
      .filter((password) => this.#model.wasRemoved(name, password))
      .map((password) => ({ name, password }));
  }

  get #passwords(): readonly string[] {
    return Array.from({ length: this.#passwordCount }, (_, at) => `${at}`);
  }

  #newPassword(): string {
    return `${this.#passwordCount++}`;
  }

  #drawLine(): Line | undefined {
    const prng = this.#prng;
    if (prng.oneIn(6)) return undefined;
    const password = prng.oneIn(2) ? this.#newPassword() : prng.pick(this.#passwords.slice(-3));
    return { password, command: prng.pick(['get', 'set']) };
  }

  #write(machine: Machine, file: Machine['file']): void {
    machine.file = file;
    const lines = [...file].map(([name, line]) => `user ${name} ${rulesOf(line).join(' ')}\n`);
    fs.writeFileSync(`${machine.path}.acl`, lines.join(''));
  }

  #command(name: string, line: Line | undefined): void {
    if (line === undefined) this.#admin.ask('ACL', 'DELUSER', name);
    else this.#admin.ask('ACL', 'SETUSER', name, 'reset', ...rulesOf(line));
    this.#model.set(name, line);
  }

  #compare(users: Users): void {
    const actual = names.map((name) => {
      const user = users.find(name)?.user;
      const working = this.#passwords.filter((password) => users.logIn(name, password));
      return user && ['on', ...working.map((each) => `>${each}`), ...user.commands.slice(1)];
    });
    const expected = names
      .map((name) => this.#model.users.get(name))
      .map((it) => it && rulesOf(it));
    const isSame = JSON.stringify(actual) === JSON.stringify(expected);
    check(isSame, 'a start replaces exactly the users whose lines have changed', () =>
      this.#tell({ actual, expected }),
    );
  }

  #tell(facts: unknown): string {
    return `${JSON.stringify(facts)}, after ${this.#trace.join(', ')}`;
  }
}

function rulesOf({ password, command }: Line): readonly string[] {
  return ['on', `>${password}`, `+${command}`];
}

/** A node learns of another change, and crashes before it has submitted its new `requirepass`. */
async function interruptNewPassword(path: string): Promise<void> {
  const admin = openSingle();
  const leader = admin.node;
  admin.ask('ACL', 'SETUSER', 'default', '>old');
  await new StartingNode({ leader, path, requirepass: 'old' }).finish();
  const interrupted = new StartingNode({ leader, path, requirepass: 'new' });
  await interrupted.open();
  admin.ask('AUTH', 'old');
  admin.ask('ACL', 'SETUSER', 'other', 'on');
  interrupted.step();
  await new StartingNode({ leader, path, requirepass: 'new' }).finish();
  const working = ['old', 'new'].filter((each) => leader.server.users.logIn('default', each));
  check(working.join() === 'new', 'a start stores a changed requirepass', () => working.join());
}
