import { type ByteString, copyPrefix } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { redactPasswords } from '../commands/arguments.ts';
import type { Command } from '../commands/command.ts';
import type { MonitorsPort, SessionPort } from '../commands/context.ts';
import { error, simple } from '../resp/reply.ts';
import { Job, type Steps } from '../scheduler/job.ts';
import type { WorkQueue } from '../scheduler/work-queue.ts';

interface Call {
  readonly atMicros: number;
  readonly db: number;
  readonly peerAddress: string;
  readonly args: readonly ByteString[];
  readonly bytes: number;
}

interface MonitorsOptions {
  readonly wallMicros: () => number;
  /** `Turn.deliveries`. */
  readonly deliveries: WorkQueue;
}

/**
 * The clients that called MONITOR. They get a line about each command that this node's clients
 * send, and about each command of the scripts that run on this node.
 *
 * A single request can run thousands of commands. Each turn therefore sends a limited number of
 * lines, and the others wait for the next turn.
 */
export class Monitors implements MonitorsPort {
  isActive = false;
  readonly #options: MonitorsOptions;
  readonly #sessions = new Set<SessionPort>();
  /** The commands that haven't been shown yet, oldest first. */
  readonly #waiting = new Set<Call>();
  #waitingBytes = 0;
  readonly #delivery: Job;

  constructor(options: MonitorsOptions) {
    this.#options = options;
    this.#delivery = new Job(options.deliveries, () => this.#sendAll());
  }

  get count(): number {
    return this.#sessions.size;
  }

  has(session: SessionPort): boolean {
    return this.#sessions.has(session);
  }

  add(session: SessionPort): void {
    this.#sessions.add(session);
    this.isActive = true;
  }

  remove(session: SessionPort): void {
    this.#sessions.delete(session);
    this.isActive = this.#sessions.size > 0;
    if (!this.isActive) this.#forgetWaiting();
  }

  show(
    { db, peerAddress }: Pick<SessionPort, 'db' | 'peerAddress'>,
    { flags }: Command,
    args: readonly ByteString[],
  ): void {
    if (flags.includes('admin')) return;
    let bytes = callOverheadBytes;
    for (const arg of args) bytes += arg.length + argumentOverheadBytes;
    const call = { atMicros: this.#options.wallMicros(), db, peerAddress, args, bytes };
    this.#waiting.add(call);
    this.#waitingBytes += bytes;
    if (this.#waitingBytes > limits.deliveryBytesMax) this.#stopAll();
    else this.#delivery.start();
  }

  /** Takes a step for each line. Its few receivers get all lines of a turn with one write each. */
  *#sendAll(): Steps {
    for (const call of this.#waiting) {
      this.#waiting.delete(call);
      this.#waitingBytes -= call.bytes;
      this.#send(call);
      yield 0;
    }
  }

  #send({ atMicros, db, peerAddress, args }: Call): void {
    const micros = String(Math.floor(atMicros)).padStart(microsDigits + 1, '0');
    const time = `${micros.slice(0, -microsDigits)}.${micros.slice(-microsDigits)}`;
    const line = simple(`${time} [${db} ${peerAddress}]${quoteAll(redactPasswords(args))}`);
    for (const session of this.#sessions)
      if (session.replyMode === 'on') session.connection.push(line);
  }

  /** Ends monitoring if it can't keep up with the commands. */
  #stopAll(): void {
    for (const session of this.#sessions) {
      session.connection.push(FELL_BEHIND);
      session.connection.closeAfterReply();
    }
    this.#sessions.clear();
    this.isActive = false;
    this.#forgetWaiting();
  }

  #forgetWaiting(): void {
    this.#waiting.clear();
    this.#waitingBytes = 0;
  }
}

const FELL_BEHIND = error('ERR MONITOR ended, because too many commands were waiting to be shown');

/** Estimated memory use of a command, and of each argument in addition to its text. */
const callOverheadBytes = 100;
const argumentOverheadBytes = 16;

/** The number of digits after the decimal point of a time in seconds. */
const microsDigits = 6;

/** Formats arguments as Redis does. Shortens a line that would be too long. */
function quoteAll(args: readonly ByteString[]): ByteString {
  let line = '';
  let leftBytes: number = limits.monitorLineBytesMax;
  for (const [at, arg] of args.entries()) {
    if (leftBytes <= 0) return `${line} "... (${args.length - at} more arguments)"`;
    const isShort = arg.length <= leftBytes;
    const more = isShort ? '' : `... (${arg.length - leftBytes} more bytes)`;
    line += ` "${escapeBytes(isShort ? arg : copyPrefix(arg, leftBytes))}${more}"`;
    leftBytes -= arg.length + argumentOverheadBytes;
  }
  return line;
}

function escapeBytes(text: ByteString): ByteString {
  if (!special.test(text)) return text;
  let escaped = '';
  for (let at = 0; at < text.length; at += 1) escaped += escapes[text.charCodeAt(at)] ?? '';
  return escaped;
}

const special = /[^ !#-[\]-~]/;

const shortEscapes: Readonly<Record<string, string>> = {
  '"': '\\"',
  '\\': '\\\\',
  '\n': '\\n',
  '\r': '\\r',
  '\t': '\\t',
  '\x07': '\\a',
  '\b': '\\b',
};

/** The escaped form of each byte. */
const escapes = Array.from({ length: 256 }, (_, code) => {
  const byte = String.fromCharCode(code);
  if (!special.test(byte)) return byte;
  return shortEscapes[byte] ?? `\\x${code.toString(16).padStart(2, '0')}`;
});
