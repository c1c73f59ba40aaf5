import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import type { Writable } from 'node:stream';
import { connect as connectTls } from 'node:tls';
import RedisParser from 'redis-parser';
import { FencepostError, messageOf } from '../base/errors.ts';
import { displayText, encodeText, quoteText } from '../base/lossless-text.ts';
import type { Login } from '../client/connection.ts';
import { decodeReply } from '../client/connection.ts';
import { findHttpProblem, replyErrorOf } from '../client/errors.ts';
import { findTlsProblem } from '../client/tls-problems.ts';
import { exitCodeOfReply, exitCodes, withLoginHint } from './exit-codes.ts';

export interface ServerAddress {
  readonly host: string;
  readonly port: number;
  readonly login: Login;
}

export interface CallOptions {
  /** The command is sent to the first one that accepts the connection. */
  readonly nodes: readonly ServerAddress[];
  readonly output: Writable;
  /** Prints a one-line error message. */
  readonly writeError: (line: string) => void;
  /** How long to wait for the connection and the reply. */
  readonly timeoutMs: number;
}

/** After this time, the next node is tried. */
const connectMsMax = 2_000;

/** Node.js warns about a longer timeout. */
const timerMsMax = 2 ** 31 - 1;

/**
 * `fencepost call`: sends one command to a server and prints the reply as redis-cli does, for
 * machines without redis-cli.
 *
 * @param args the command's name and its arguments
 * @returns the exit code
 */
export async function call(args: readonly string[], options: CallOptions): Promise<number> {
  const answer = await sendCommand(args, options);
  if (!answer.ok) return answer.exitCode;
  options.output.write(`${formatReply(answer.reply)}\n`);
  return exitCodes.done;
}

/**
 * Rejects a flag of `call` after the command: it would be sent as an argument, to the default
 * server. It is an argument if the command is incomplete without it, as in `SET key --host NX`.
 *
 * @throws FencepostError
 */
export async function refuseTrailingFlag(
  words: readonly string[],
  flags: readonly string[],
): Promise<void> {
  // `-p` is the flag of redis-cli.
  const isFlag = (word: string, at: number) =>
    flags.includes(word.replace(/=.*/s, '')) ||
    (word === '-p' && /^\d+$/.test(words[at + 1] ?? ''));
  const [flag] = words.filter(isFlag);
  if (flag === undefined) return;
  const { allCommands } = await import('../commands/table.ts');
  const { arity = 1 } = allCommands.find(({ name }) => name === words[0]?.toLowerCase()) ?? {};
  const hasValue = !/=|^--(tls|quoted-input)$/.test(flag) && words.at(-1) !== flag;
  if (words.length - (hasValue ? 2 : 1) < Math.abs(arity)) return;
  const advice = 'write options before the command, or -- before it to send this as an argument';
  throw new FencepostError(
    'BAD_OPTION',
    `${flag.replace(/=.*/s, '')} follows the command: ${advice}`,
  );
}

export type Answer =
  | { readonly ok: true; readonly reply: unknown }
  | { readonly ok: false; readonly exitCode: number };

/**
 * Authenticates if there is a password, and sends one command. Prints an error if the server
 * replies with one or doesn't reply.
 */
export async function sendCommand(args: readonly string[], options: CallOptions): Promise<Answer> {
  const { nodes, timeoutMs, writeError } = options;
  const failures: string[] = [];
  let exitCode: number = exitCodes.unavailable;
  for (const [at, node] of nodes.entries()) {
    const { host, port, login } = node;
    const isLast = at === nodes.length - 1;
    const limitMs = isLast ? timeoutMs : Math.min(timeoutMs || connectMsMax, connectMsMax);
    let socket: Socket | undefined;
    try {
      socket = await open(node, limitMs);
      const reply = await exchange([...loginRequests(login), args], socket, timeoutMs);
      if (!(reply instanceof Error)) return { ok: true, reply };
      const refusal = replyErrorOf(reply.message);
      writeError(withLoginHint(refusal.message));
      return { ok: false, exitCode: exitCodeOfReply(refusal) };
    } catch (failure) {
      const mayBeTls = !(failure instanceof TimeoutError) && !socket?.bytesRead;
      const problem =
        (failure instanceof Error && findHttpProblem(failure)) ||
        (mayBeTls && (await findTlsProblem(failure, { host, port }, login.tls)));
      const address = `${host}:${port}`;
      if (problem) exitCode = exitCodes.usage;
      failures.push(
        problem ? `${address}: ${problem}` : `no reply from ${address}: ${messageOf(failure)}`,
      );
      // The node may have run the command, so don't send it again.
      if (socket !== undefined) break;
    }
  }
  writeError(failures.join('; '));
  return { ok: false, exitCode };
}

/** Returns AUTH unless the default user needs no password, and SELECT unless the database is 0. */
function loginRequests({ username, password = '', database }: Login): readonly string[][] {
  const user = username === undefined ? [] : [username];
  return [
    ...(username === undefined && password === '' ? [] : [['AUTH', ...user, password]]),
    ...(database ? [['SELECT', String(database)]] : []),
  ];
}

class TimeoutError extends Error {}

/** Connects to a node. */
async function open(
  { host, port, login: { tls } }: ServerAddress,
  timeoutMs: number,
): Promise<Socket> {
  const socket = tls ? connectTls({ ...tls, host, port }) : connect({ host, port });
  socket.setTimeout(Math.min(timeoutMs, timerMsMax));
  socket.on('timeout', () => {
    socket.destroy(new TimeoutError(`timed out after ${socket.timeout} ms`));
  });
  await once(socket, tls ? 'secureConnect' : 'connect');
  return socket;
}

/**
 * Sends the requests over one connection, waiting for each reply before it sends the next request.
 *
 * @returns the last reply. If a request fails, returns its error reply as an `Error` and sends no
 *   further requests
 */
function exchange(
  requests: readonly (readonly string[])[],
  socket: Socket,
  timeoutMs: number,
): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const waiting = requests.map(encodeRequest);
    const sendNext = (): void => void socket.write(waiting.shift() ?? '');
    const receive = (reply: unknown): void => {
      if (waiting.length > 0 && !(reply instanceof Error)) return sendNext();
      socket.destroy();
      resolve(reply);
    };
    const parser = new RedisParser({
      returnBuffers: true,
      returnReply: (reply) => receive(decodeReply(reply)),
      returnError: receive,
      returnFatalError: (failure) => socket.destroy(failure),
    });
    socket.setTimeout(Math.min(timeoutMs, timerMsMax));
    socket.on('data', (chunk) => parser.execute(chunk));
    socket.on('error', reject);
    socket.on('close', () => reject(new Error('the connection was closed')));
    sendNext();
  });
}

function encodeRequest(args: readonly string[]): Buffer {
  const words = args.map((arg) => encodeText(arg).toString('latin1'));
  const parts = words.map((word) => `$${word.length}\r\n${word}\r\n`);
  return Buffer.from(`*${words.length}\r\n${parts.join('')}`, 'latin1');
}

/** Returns whether a reply is a report such as that of INFO, and safe for a terminal. */
function isReport(text: string): boolean {
  const line = `.${text.replace(/\r?\n|\t/g, ' ')}.`;
  return text.includes('\n') && displayText(line) === line;
}

/** Formats a reply as redis-cli does: `(integer) 1`, `"text"`, `1) …`. */
function formatReply(reply: unknown, indent = ''): string {
  if (reply === null || reply === undefined) return '(nil)';
  if (reply instanceof Error) return `(error) ${reply.message}`;
  if (typeof reply === 'number') return `(integer) ${reply}`;
  if (typeof reply === 'string') return indent === '' && isReport(reply) ? reply : quoteText(reply);
  if (!Array.isArray(reply)) return String(reply);
  if (reply.length === 0) return '(empty array)';
  const width = String(reply.length).length;
  return reply
    .map((item: unknown, at) => {
      const number = `${String(at + 1).padStart(width)}) `;
      const lead = at === 0 ? number : indent + number;
      return lead + formatReply(item, `${indent}${' '.repeat(number.length)}`);
    })
    .join('\n');
}
