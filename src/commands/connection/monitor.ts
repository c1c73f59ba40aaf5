import { type ByteString, copyPrefix } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { type ErrorReply, error, NONE, OK, type Reply, simple } from '../../resp/reply.ts';
import { redactPasswords } from '../arguments.ts';
import { type Command, NO_KEYS } from '../command.ts';
import type { SessionPort } from '../context.ts';

/** The client that sent a command. For a command that a script runs, the address is `lua`. */
type Source = Pick<SessionPort, 'peerAddress' | 'db'>;

interface Call {
  readonly atMicros: number;
  readonly db: number;
  readonly peerAddress: string;
  readonly args: readonly ByteString[];
  readonly bytes: number;
}

interface MonitorsOptions {
  readonly wallMicros: () => number;
  /** Queues the worker for the next turn (`Turn.enqueue`). */
  readonly wait: (worker: Monitors) => void;
}

/**
 * The clients that called MONITOR. They get a line about each command that this node's clients
 * send, and about each command of the scripts that run on this node.
 *
 * A single request can run thousands of commands. Each turn therefore sends a limited number of
 * lines, and the others wait for the next turn.
 */
export class Monitors {
  /** Whether there are any such clients. Callers check this before they call `show`. */
  isActive = false;
  /** Whether lines wait for the next turn. Only `Turn` changes this. */
  isQueued = false;
  readonly #options: MonitorsOptions;
  readonly #sessions = new Set<SessionPort>();
  #waiting: Call[] = [];
  #waitingBytes = 0;
  /** How much more this turn may send. */
  #leftBytes: number = limits.monitorBytesPerTurn;

  constructor(options: MonitorsOptions) {
    this.#options = options;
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

  /** Sends a line about the command, unless it is administrative. */
  show({ db, peerAddress }: Source, { flags }: Command, args: readonly ByteString[]): void {
    if (flags.includes('admin')) return;
    let bytes = callOverheadBytes;
    for (const arg of args) bytes += arg.length + argumentOverheadBytes;
    const call = { atMicros: this.#options.wallMicros(), db, peerAddress, args, bytes };
    if (this.#waiting.length === 0 && this.#leftBytes > 0) return this.#send(call);
    this.#waiting.push(call);
    this.#waitingBytes += bytes;
    if (this.#waitingBytes > limits.deliveryBytesMax) this.#stopAll();
    else this.#options.wait(this);
  }

  /** Sends waiting lines in a new turn. */
  work(): void {
    this.#leftBytes = limits.monitorBytesPerTurn;
    let count = 0;
    for (const call of this.#waiting) {
      if (this.#leftBytes <= 0) break;
      this.#send(call);
      this.#waitingBytes -= call.bytes;
      count += 1;
    }
    this.#waiting = this.#waiting.slice(count);
    if (this.#waiting.length > 0) this.#options.wait(this);
  }

  #send({ atMicros, db, peerAddress, args, bytes }: Call): void {
    this.#leftBytes -= Math.min(bytes, limits.monitorLineBytesMax);
    const micros = String(Math.floor(atMicros)).padStart(microsDigits + 1, '0');
    const time = `${micros.slice(0, -microsDigits)}.${micros.slice(-microsDigits)}`;
    const line = simple(`${time} [${db} ${peerAddress}]${quoteAll(redactPasswords(args))}`);
    for (const session of this.#sessions) if (session.replyMode === 'on') session.push(line);
  }

  /** Ends monitoring if it can't keep up with the commands. */
  #stopAll(): void {
    for (const session of this.#sessions) {
      session.push(FELL_BEHIND);
      session.closeAfterReply();
    }
    this.#sessions.clear();
    this.isActive = false;
    this.#forgetWaiting();
  }

  #forgetWaiting(): void {
    this.#waiting = [];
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

/** Redis' name for a context in which each command must have exactly one reply. */
const IN_TRANSACTION = error("ERR MONITOR isn't allowed for DENY BLOCKING client");

const TOO_MANY = error(
  `ERR at most ${limits.monitorCountMax} clients can monitor a node at the same time`,
);

/** redis.io/commands/monitor */
export const monitor: Command = {
  name: 'monitor',
  arity: 1,
  flags: ['admin', 'noscript', 'loading', 'stale'],
  keys: NO_KEYS,
  group: 'server',
  since: '1.0.0',
  summary: 'Shows each command that the clients of this node send, until RESET.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  execute: ({ session, server, within }): Reply => {
    const { monitors } = server.observer;
    if (within === 'transaction') return IN_TRANSACTION;
    // As in Redis, there is no reply if the client is already monitoring.
    if (monitors.has(session)) return NONE;
    if (monitors.count >= limits.monitorCountMax) return TOO_MANY;
    monitors.add(session);
    return OK;
  },
};

const NOT_FOR_MONITORS = error("ERR Replica can't interact with the keyspace");

/** Returns the error for a command that Redis refuses to run for a monitoring client. */
export function refuseMonitor({ flags, runs }: Command): ErrorReply | undefined {
  const usesKeys = runs === 'keys' || runs === 'channel';
  const isRefused = usesKeys || flags.includes('write') || flags.includes('readonly');
  return isRefused ? NOT_FOR_MONITORS : undefined;
}
