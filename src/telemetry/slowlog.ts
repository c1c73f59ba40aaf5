import { type ByteString, copyPrefix } from '../base/byte-string.ts';
import { redactPasswords } from '../commands/arguments.ts';
import type { Command } from '../commands/command.ts';
import type { Caller, ServerPort, SlowlogEntry } from '../commands/context.ts';

interface SlowlogOptions {
  /** -1 disables the slow log. */
  readonly slowerThanMicros: () => number;
  readonly lengthMax: () => number;
  readonly wallMicros: () => number;
}

/** The most recent slow commands (redis.io/commands/slowlog-get). */
export class Slowlog implements Readonly<ServerPort['slowlog']> {
  readonly #options: SlowlogOptions;
  /** Oldest first. */
  #entries: SlowlogEntry[] = [];
  #nextId = 0;

  constructor(options: SlowlogOptions) {
    this.#options = options;
  }

  get length(): number {
    return this.#entries.length;
  }

  /** Returns the last `count` entries, newest first; -1 returns all. */
  entries(count: number): readonly SlowlogEntry[] {
    const newestFirst = this.#entries.toReversed();
    return count < 0 ? newestFirst : newestFirst.slice(0, count);
  }

  reset(): void {
    this.#entries = [];
  }

  /** Records a command that took `micros`, if it was slow. */
  note(caller: Caller, { flags }: Command, args: readonly ByteString[], micros: number): void {
    const slowerThanMicros = this.#options.slowerThanMicros();
    if (slowerThanMicros < 0 || micros < slowerThanMicros) return;
    if (flags.includes('skip_slowlog')) return;
    this.#entries.push({
      id: this.#nextId,
      atSeconds: Math.floor(this.#options.wallMicros() / 1_000_000),
      durationMicros: Math.round(micros),
      args: truncate(redactPasswords(args)),
      peerAddress: caller.peerAddress,
      clientName: caller.name,
    });
    this.#nextId += 1;
    this.trim();
  }

  /** Removes the oldest entries until the log fits its current maximum length. */
  trim(): void {
    const surplus = this.#entries.length - this.#options.lengthMax();
    if (surplus > 0) this.#entries.splice(0, surplus);
  }
}

/** As in Redis, an entry keeps up to 32 arguments, and 128 bytes of each. */
const argumentCountMax = 32;

const argumentBytesMax = 128;

function truncate(args: readonly ByteString[]): readonly ByteString[] {
  const kept = args.length > argumentCountMax ? args.slice(0, argumentCountMax - 1) : args;
  const short = kept.map(truncateArgument);
  if (kept.length < args.length) short.push(`... (${args.length - kept.length} more arguments)`);
  return short;
}

function truncateArgument(arg: ByteString): ByteString {
  if (arg.length <= argumentBytesMax) return arg;
  const more = arg.length - argumentBytesMax;
  return `${copyPrefix(arg, argumentBytesMax)}... (${more} more bytes)`;
}
