import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { RecentMap } from '../base/recent-map.ts';
import { type Command, type CommandTable, hasKeys } from '../commands/command.ts';
import { isReport, type ServerPort } from '../commands/context.ts';
import { isLockScript, sha1OfCall } from '../commands/scripting/script-sources.ts';
import type { Reply } from '../resp/reply.ts';

/** The expected run time of a request; `unproven` if it has never run. */
export type Pace = 'quick' | 'slow' | 'unproven';

/** A command that was sent on its own or as part of a transaction. */
interface Call {
  readonly args: readonly ByteString[];
}

interface RunTimesOptions {
  readonly commands: CommandTable;
  readonly server: Pick<ServerPort, 'sha1Hex'>;
}

/** The maximum cost per argument of an ordinary command. */
const argumentMicros = 1;

/** The cost of sending, checking, storing and applying one byte on each node. */
const byteMicros = 0.02;

/**
 * The maximum cost of SCAN or a report. A single one is quick, but a transaction with many isn't.
 */
const reportMicros = 1_000;

/**
 * Remembers the run times of scripts and of commands that scan all keys, so that slow ones run last
 * (see `Turn`). The run time of any other command is estimated from its arguments. If it takes much
 * longer, its key has a large value, so later commands with that key count as slow.
 *
 * Times are kept per script, not per connection or address: `redis-cli` opens a connection for each
 * command, and unrelated clients may share an address. A new script doesn't count as quick, because
 * many clients may start with the same one.
 */
export class RunTimes {
  readonly #options: RunTimesOptions;
  /** Run times in microseconds, by script and number of arguments, or by command name. */
  #micros = new RecentMap<ByteString, number>(limits.runTimeCountMax);
  /** By `keyOf`, how much longer commands took than expected, in microseconds. */
  readonly #microsByKey = new Map<ByteString, number>();

  constructor(options: RunTimesOptions) {
    this.#options = options;
  }

  /** Whether a command is quick that isn't a script and doesn't scan all keys. */
  isQuick(command: Command, args: readonly ByteString[]): boolean {
    return this.#plainMicrosOf(command, args) < limits.slowRequestMicros;
  }

  /** @param calls one command, or those of a transaction */
  paceOf(calls: readonly Call[]): Pace {
    let micros = 0;
    for (const { args } of calls) {
      const kind = this.#kindOf(args);
      const known = typeof kind === 'number' ? kind : this.#micros.find(kind);
      if (known === undefined) return 'unproven';
      micros += known;
    }
    return micros < limits.slowRequestMicros ? 'quick' : 'slow';
  }

  /**
   * Records how long a command or transaction ran. A quick run only halves the remembered time, so
   * that an occasionally slow script still counts as slow.
   */
  note(calls: readonly Call[], micros: number, reply: Reply): void {
    // An error such as NOSCRIPT says nothing about how long the script takes.
    if (reply.kind === 'error' && micros < limits.slowRequestMicros) return;
    const isOrdinary = calls.every(({ args }) => typeof this.#kindOf(args) === 'number');
    if (isOrdinary) return this.#noteKeys(calls, micros);
    // A client could prepare many scripts that are quick at first, and then make them all run long
    // at the same time. The first one that does so makes all scripts prove themselves again.
    if (micros >= limits.turnMicrosMax && this.paceOf(calls) === 'quick') {
      this.#micros = new RecentMap(limits.runTimeCountMax);
    }
    for (const { args } of calls) {
      const kind = this.#kindOf(args);
      if (typeof kind === 'number') continue;
      const known = this.#micros.find(kind);
      if (known === undefined || Math.max(known, micros) > negligibleMicros) {
        this.#micros.set(kind, Math.max(micros, (known ?? 0) / 2), 1);
      }
    }
  }

  /**
   * Returns the key under which the command's time is remembered, or an estimate in microseconds if
   * its arguments determine the time.
   */
  #kindOf(args: readonly ByteString[]): ByteString | number {
    const { commands, server } = this.#options;
    const sha1 = sha1OfCall(server, args);
    if (sha1 !== undefined) {
      if (isLockScript(sha1)) return plainMicrosOf(args);
      // One call with many keys must not make the script count as slow for calls with few keys.
      return args.length < manyArguments ? sha1 : sha1 + magnitude(args.length);
    }
    const command = commands.find(args);
    if (command === undefined) return plainMicrosOf(args);
    const plainMicros = this.#plainMicrosOf(command, args);
    if (scansAllKeys(command)) return command.name;
    return makesReport(command) ? reportMicros + plainMicros : plainMicros;
  }

  /** Remembers the keys if ordinary commands took much longer than their arguments explain. */
  #noteKeys(calls: readonly Call[], micros: number): void {
    if (this.#microsByKey.size === 0 && micros < limits.slowRequestMicros) return;
    const excess = calls.reduce((left, { args }) => left - plainMicrosOf(args), micros);
    for (const { args } of calls) {
      const command = this.#options.commands.find(args);
      const key = command && keyOf(command, args);
      if (key === undefined) continue;
      const known = Math.max(excess, (this.#microsByKey.get(key) ?? 0) / 2);
      this.#microsByKey.delete(key);
      if (known < limits.slowRequestMicros) continue;
      if (this.#microsByKey.size === limits.slowKeyCountMax) this.#microsByKey.clear();
      this.#microsByKey.set(key, known);
    }
  }

  /** Returns the expected run time of an ordinary command. */
  #plainMicrosOf(command: Command, args: readonly ByteString[]): number {
    const micros = plainMicrosOf(args);
    if (this.#microsByKey.size === 0) return micros;
    const key = keyOf(command, args);
    const isSlowKey = key !== undefined && this.#microsByKey.has(key);
    return isSlowKey ? Math.max(micros, limits.slowRequestMicros) : micros;
  }
}

/** Returns the first key of a command, or the name of a report. */
function keyOf(command: Command, args: readonly ByteString[]): ByteString | undefined {
  if (makesReport(command)) return command.name;
  return command.keys.first === 1 && hasKeys(command) ? args[1] : undefined;
}

function makesReport(command: Command): boolean {
  return command.runs === 'cursor' || isReport(command);
}

/** Calls of a script with fewer arguments share one run time. */
const manyArguments = 16;

/** Returns the same string for all numbers with the same bit length. */
function magnitude(count: number): string {
  return `/${Math.clz32(count)}`;
}

function plainMicrosOf(args: readonly ByteString[]): number {
  let bytes = 0;
  for (const { length } of args) bytes += length;
  return argumentMicros * args.length + storingMicros(bytes);
}

/** Estimates how long it takes to store changes on each node. */
export function storingMicros(bytes: number): number {
  return Math.round(byteMicros * bytes);
}

/** Whether a command's time depends on more than its arguments. */
export function mayRunLong(command: Command): boolean {
  return command.group === 'scripting' || command.name === 'exec' || scansAllKeys(command);
}

function scansAllKeys({ runs, flags }: Command): boolean {
  return runs === 'every' && !flags.includes('fast');
}

/** Shorter times needn't be remembered exactly. */
const negligibleMicros = 100;
