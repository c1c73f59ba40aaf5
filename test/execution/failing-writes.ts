import { AssertionError } from '../../src/base/errors.ts';
import { type Command, createCommandTable } from '../../src/commands/command.ts';
import type { Bug, KeyContext } from '../../src/commands/context.ts';
import { isPartitionCommand } from '../../src/execution/request.ts';
import { EffectRecorder } from '../../src/keyspace/effect-recorder.ts';
import { KeyTable } from '../../src/keyspace/key-table.ts';
import { Overlay } from '../../src/keyspace/overlay.ts';
import { Watches } from '../../src/keyspace/watches.ts';
import { allCommands } from '../../src/policies/hooks.ts';
import { SmallCluster, type SmallClusterOptions } from '../harness/small-cluster.ts';

/** The methods that change the uncommitted state, including those that undo a change. */
const writes: readonly (readonly [object, string])[] = [
  [EffectRecorder.prototype, 'push'],
  [Watches.prototype, 'touch'],
  [Watches.prototype, 'rollback'],
  [KeyTable.prototype, 'set'],
  [KeyTable.prototype, 'delete'],
  ...['set', 'replaceLast', 'flush', 'addScript', 'flushScripts', 'pushUndo'].map(
    (name) => [Overlay.prototype, name] as const,
  ),
];

/** A cluster that survives bugs, and whose commands throw at a chosen write. Node 1 leads. */
export class FailingCluster extends SmallCluster {
  readonly bugs: readonly Bug[];
  readonly #fault: Fault;

  constructor(options: SmallClusterOptions = {}) {
    const bugs: Bug[] = [];
    const fault = new Fault();
    const commands = createCommandTable(allCommands.map((command) => fault.watch(command)));
    super({ ...options, commands, server: { onBug: (bug) => bugs.push(bug) } });
    this.bugs = bugs;
    this.#fault = fault;
    this.lead(1);
  }

  /**
   * Runs an action, during which one command throws.
   *
   * @param point 0 is before the first write, 1 after it, and so on
   * @param selects returns whether the writes of a command count
   * @returns the name of the point; undefined if there were fewer, so that nothing was thrown
   */
  failAt(point: number, selects: Selector, action: () => void): string | undefined {
    return this.#fault.inject(point, selects, action);
  }
}

export type Selector = (context: KeyContext, args: readonly string[]) => boolean;

class Fault {
  #selects: Selector | undefined;
  #isInCommand = false;

  watch(command: Command): Command {
    if (command.subcommands !== undefined) {
      return { ...command, subcommands: command.subcommands.map((each) => this.watch(each)) };
    }
    if (!isPartitionCommand(command)) return command;
    return {
      ...command,
      execute: (context: KeyContext, args: readonly string[]) => {
        const wasInCommand = this.#isInCommand;
        this.#isInCommand ||= this.#selects?.(context, args) === true;
        try {
          return command.execute(context, args);
        } finally {
          this.#isInCommand = wasInCommand;
        }
      },
    };
  }

  inject(point: number, selects: Selector, action: () => void): string | undefined {
    let passedCount = 0;
    let failedAt: string | undefined;
    const pass = (name: string): void => {
      if (!this.#isInCommand) return;
      passedCount += 1;
      if (passedCount !== point + 1) return;
      failedAt = name;
      // A script has its own handling of a `RangeError`.
      throw point % 3 === 0 ? new RangeError('injected') : new AssertionError('injected');
    };
    const restores = writes.map(([prototype, name]) => surround(prototype, name, pass));
    this.#selects = selects;
    try {
      action();
    } finally {
      this.#selects = undefined;
      for (const restore of restores) restore();
    }
    return failedAt;
  }
}

/** Calls `pass` before and after each call of a method. Returns the function that ends this. */
function surround(prototype: object, name: string, pass: (point: string) => void): () => void {
  const original: (...args: unknown[]) => unknown = Reflect.get(prototype, name);
  const method = `${prototype.constructor.name}.${name}`;
  Reflect.set(prototype, name, function (this: unknown, ...args: unknown[]): unknown {
    pass(`before ${method}`);
    const result = original.apply(this, args);
    pass(`after ${method}`);
    return result;
  });
  return () => Reflect.set(prototype, name, original);
}
