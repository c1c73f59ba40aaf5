import type { Writable } from 'node:stream';
import { messageOf } from '../base/errors.ts';
import { Connection, type Login } from '../client/connection.ts';
import { ReplyError } from '../client/errors.ts';
import { isMistake } from '../client/failures.ts';
import { timerMsMax } from '../client/nodes.ts';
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
  /** How long to wait for the connection and the reply; 0 is no limit. */
  readonly timeoutMs: number;
}

export type Answer =
  | { readonly ok: true; readonly reply: unknown }
  | { readonly ok: false; readonly exitCode: number };

/** After this time, the next node is tried. */
const connectMsMax = 2_000;

/**
 * Logs in and sends one command, at most once. Unlike `FencepostClient`, it neither looks for the
 * leader nor sends commands of its own. Prints an error if the server replies with one or doesn't
 * reply.
 */
export async function sendCommand(args: readonly string[], options: CallOptions): Promise<Answer> {
  const { nodes, timeoutMs, writeError } = options;
  const failures: string[] = [];
  let exitCode: number = exitCodes.unavailable;
  for (const [at, { host, port, login }] of nodes.entries()) {
    const address = `${host}:${port}`;
    const isLast = at === nodes.length - 1;
    const connectMs = isLast ? timeoutMs : Math.min(timeoutMs || connectMsMax, connectMsMax);
    const connection = new Connection(
      address,
      { tls: login.tls },
      { connectTimeout: 0, disableClientInfo: true },
    );
    let timer = closeAfter(connection, connectMs);
    let mayHaveRun = false;
    try {
      await connection.open();
      mayHaveRun = true;
      clearTimeout(timer);
      timer = closeAfter(connection, timeoutMs);
      const send = (words: readonly string[]) =>
        connection.sendVerbatim(words, () => timer?.refresh());
      for (const words of loginCommands(login)) await send(words);
      return { ok: true, reply: await send(args) };
    } catch (failure) {
      if (failure instanceof ReplyError) {
        writeError(withLoginHint(failure.message));
        return { ok: false, exitCode: exitCodeOfReply(failure) };
      }
      if (isMistake(failure)) {
        exitCode = exitCodes.usage;
        failures.push(messageOf(failure));
      } else {
        failures.push(`no reply from ${address}: ${describeFailure(failure)}`);
      }
      if (mayHaveRun) break;
    } finally {
      clearTimeout(timer);
      connection.close();
    }
  }
  writeError(failures.join('; '));
  return { ok: false, exitCode };
}

function closeAfter(connection: Connection, timeoutMs: number): NodeJS.Timeout | undefined {
  if (timeoutMs === 0) return undefined;
  const delayMs = Math.min(timeoutMs, timerMsMax);
  return setTimeout(() => connection.close(new Error(`timed out after ${delayMs} ms`)), delayMs);
}

/**
 * Returns AUTH unless the default user needs no password, and SELECT unless the database is 0. The
 * login of ioredis only warns if a server has no password, and sends the command anyway.
 */
function loginCommands({ username, password = '', database }: Login): readonly string[][] {
  const user = username === undefined ? [] : [username];
  return [
    ...(username === undefined && password === '' ? [] : [['AUTH', ...user, password]]),
    ...(database ? [['SELECT', String(database)]] : []),
  ];
}

/** ioredis asks for a bug report if the port belongs to another protocol. */
function describeFailure(failure: unknown): string {
  return messageOf(failure).replace(
    /^Unknown RESP type \d+ (".*")\. Please report this\.$/s,
    'Protocol error, got $1 as reply type byte',
  );
}
