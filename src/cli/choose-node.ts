import { once } from 'node:events';
import { Connection, type Login } from '../client/connection/connection.ts';
import { ReplyError } from '../client/errors.ts';
import { isTemporary } from '../client/routing/failures.ts';
import { patienceMsMax } from '../client/routing/lane.ts';
import { timerMsMax } from '../client/runtime.ts';
import { pause } from '../client/timers.ts';

/*
 * A command uses the first listed node that replies. An open connection proves nothing, because the
 * operating system also accepts connections for a frozen process. `FencepostClient` starts by the
 * same rule, but then follows the leaders, which a command about one node must not do.
 */

export interface Candidate {
  readonly address: string;
  /** With a `name`, the connection only opens once the node has replied. */
  readonly login: Login;
  /** Gets a reply if `login` doesn't. It may reach several nodes, so it must change no data. */
  readonly greet?: (connection: Connection) => Promise<void>;
}

export interface NodeFailure {
  readonly address: string;
  readonly failure: unknown;
}

export interface Choice {
  /** The caller closes the connection. */
  readonly chosen: { readonly address: string; readonly connection: Connection } | undefined;
  readonly failures: readonly NodeFailure[];
}

/**
 * Connects to the first node that replies. A slow attempt continues while later nodes are tried. A
 * rejected login ends the search, because the other nodes would normally reject it too.
 *
 * @param timeoutMs the time for each node; 0 is no limit
 */
export async function chooseNode(nodes: readonly Candidate[], timeoutMs: number): Promise<Choice> {
  let chosen: Choice['chosen'];
  const failures: NodeFailure[] = [];
  const connections: Connection[] = [];
  const search = new AbortController();
  const searchEnded = once(search.signal, 'abort');
  const tryNode = async ({ address, login, greet }: Candidate): Promise<void> => {
    const tuning = { connectTimeout: 0, disableClientInfo: true };
    const connection = new Connection(address, login, tuning);
    connections.push(connection);
    const timer = closeAfter(connection, timeoutMs);
    try {
      await connection.open();
      await greet?.(connection);
      chosen ??= { address, connection };
      search.abort();
    } catch (failure) {
      if (!search.signal.aborted) failures.push({ address, failure });
      if (failure instanceof ReplyError && !isTemporary(failure)) search.abort();
    } finally {
      clearTimeout(timer);
    }
  };
  const attempts: Promise<void>[] = [];
  for (const node of nodes) {
    if (search.signal.aborted) break;
    const attempt = new AbortController();
    attempts.push(tryNode(node).then(() => attempt.abort()));
    await pause(patienceMsMax, AbortSignal.any([attempt.signal, search.signal]));
  }
  await Promise.race([Promise.all(attempts), searchEnded]);
  for (const each of connections) if (each !== chosen?.connection) each.close();
  return { chosen, failures };
}

/** @param timeoutMs 0 is no limit */
export function closeAfter(connection: Connection, timeoutMs: number): NodeJS.Timeout | undefined {
  if (timeoutMs === 0) return undefined;
  const delayMs = Math.min(timeoutMs, timerMsMax);
  return setTimeout(() => connection.timeOut(delayMs), delayMs);
}
