import type { Writable } from 'node:stream';
import { messageOf } from '../base/errors.ts';
import type { Connection, Login } from '../client/connection/connection.ts';
import { ReplyError } from '../client/errors.ts';
import { isMistake, isTemporary } from '../client/routing/failures.ts';
import { chooseNode, closeAfter, type NodeFailure } from './choose-node.ts';
import { exitCodeOfReply, exitCodes, withLoginHint } from './exit-codes.ts';

export interface ServerAddress {
  readonly host: string;
  readonly port: number;
  readonly login: Login;
}

export interface CallOptions {
  /** The command is sent to the first one that replies. */
  readonly nodes: readonly ServerAddress[];
  readonly output: Writable & { readonly isTTY?: boolean };
  /** Prints a one-line error message. */
  readonly writeError: (line: string) => void;
  /** How long to wait for the connection and the reply; 0 is no limit. */
  readonly timeoutMs: number;
}

export type Answer =
  | { readonly ok: true; readonly reply: unknown }
  | { readonly ok: false; readonly exitCode: number; readonly isTemporary: boolean };

/**
 * Logs in and sends one command, at most once. Unlike `FencepostClient`, it doesn't look for the
 * leader. Prints an error if the server replies with one or doesn't reply.
 */
export async function sendCommand(args: readonly string[], options: CallOptions): Promise<Answer> {
  const { nodes, timeoutMs } = options;
  const candidates = nodes.map(({ host, port, login }) => ({
    address: `${host}:${port}`,
    login: { tls: login.tls },
    greet: async (connection: Connection) => {
      const commands = loginCommands(login);
      for (const words of commands) await connection.sendVerbatim(words, () => {});
      // A single server leaves no choice, and may be a Redis whose statistics `check` reads.
      if (commands.length === 0 && nodes.length > 1) await ping(connection);
    },
  }));
  const { chosen, failures } = await chooseNode(candidates, timeoutMs);
  if (chosen === undefined) return reportFailures(failures, options);
  const { address, connection } = chosen;
  const timer = closeAfter(connection, timeoutMs);
  try {
    return { ok: true, reply: await connection.sendVerbatim(args, () => timer?.refresh()) };
  } catch (failure) {
    const isUnexplained =
      connection.wasHungUp && isTemporary(failure) && !(failure instanceof ReplyError);
    return reportFailures([{ address, failure: isUnexplained ? HUNG_UP : failure }], options);
  } finally {
    clearTimeout(timer);
    connection.close();
  }
}

const HUNG_UP = new Error(
  'the connection was closed, as happens if the node stops, reaches no leader or does not know ' +
    'the users yet; see its log, or "fencepost cluster status"',
);

/** Accepts an error reply too, because the user may not be allowed to run PING. */
async function ping(connection: Connection): Promise<void> {
  try {
    await connection.sendVerbatim(['PING'], () => {});
  } catch (failure) {
    if (!(failure instanceof ReplyError && connection.isOpen)) throw failure;
  }
}

function reportFailures(failures: readonly NodeFailure[], { writeError }: CallOptions): Answer {
  const reply = failures
    .map(({ failure }) => failure)
    .findLast((each) => each instanceof ReplyError);
  if (reply !== undefined) {
    writeError(withLoginHint(reply.message));
    return { ok: false, exitCode: exitCodeOfReply(reply), isTemporary: isTemporary(reply) };
  }
  const texts = failures.map(({ address, failure }) =>
    isMistake(failure)
      ? messageOf(failure)
      : `no reply from ${address}: ${describeFailure(failure)}`,
  );
  writeError(texts.join('; '));
  const hasMistake = failures.some(({ failure }) => isMistake(failure));
  const exitCode = hasMistake ? exitCodes.usage : exitCodes.unavailable;
  return { ok: false, exitCode, isTemporary: !hasMistake };
}

/**
 * Returns AUTH unless the default user needs no password, and SELECT unless the database is 0. The
 * login of ioredis only warns if a server has no password, and sends the command anyway.
 */
export function loginCommands({ username, password = '', database }: Login): readonly string[][] {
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
