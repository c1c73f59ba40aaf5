/*
 * The rule of docs/operate/users.md#what-a-start-changes, without the product's code.
 */

/** A user with one password and one command. */
export interface Line {
  readonly password: string;
  readonly command: string;
}

/** By the user's name. */
export type Lines = ReadonlyMap<string, Line>;

/** What the model knows of one node. */
export interface ModelNode {
  file: Lines;
  /** The last lines that the node has submitted or seen match. Undefined if the node is new. */
  known: Map<string, Line> | undefined;
}

export const names = ['orders', 'billing'] as const;

export class UsersModel {
  readonly users: Map<string, Line>;
  readonly #removed = new Set<string>();

  constructor(first: Lines) {
    this.users = new Map(first);
  }

  /** Returns whether the password has worked for the user, and no longer does. */
  wasRemoved(name: string, password: string): boolean {
    return this.#removed.has(`${name} ${password}`) && this.users.get(name)?.password !== password;
  }

  /** Changes a user as a command does, which may bring back a password. */
  set(name: string, line: Line | undefined): void {
    const old = this.users.get(name)?.password;
    if (old !== undefined && old !== line?.password) this.#removed.add(`${name} ${old}`);
    setLine(this.users, name, line);
  }

  hasChanges(node: ModelNode): boolean {
    return changedNames(node).length > 0;
  }

  /** Applies the changed lines of a starting node. */
  submit(node: ModelNode): void {
    for (const name of changedNames(node)) {
      const line = node.file.get(name);
      if (line === undefined || !this.wasRemoved(name, line.password)) this.set(name, line);
    }
  }

  /** After a complete start, the node knows all lines of its file. */
  finishStart(node: ModelNode): void {
    if (node.file.size > 0) node.known = new Map(node.file);
  }

  /** A running node notices the lines that match the cluster. */
  watch(node: ModelNode): void {
    const { file, known } = node;
    if (known === undefined || file.size === 0) return this.finishStart(node);
    for (const name of names) {
      if (isSame(file.get(name), this.users.get(name))) setLine(known, name, file.get(name));
    }
  }
}

export function setLine(lines: Map<string, Line>, name: string, line: Line | undefined): void {
  if (line === undefined) lines.delete(name);
  else lines.set(name, line);
}

function changedNames({ file, known }: ModelNode): readonly string[] {
  if (known === undefined || file.size === 0) return [];
  return names.filter((name) => !isSame(file.get(name), known.get(name)));
}

function isSame(one: Line | undefined, other: Line | undefined): boolean {
  return one?.password === other?.password && one?.command === other?.command;
}
