import { on } from 'node:events';
import { Glob } from '../../base/glob.ts';
import { decodeText, encodeText } from '../../base/lossless-text.ts';
import { connect, encodeArgument, type Login } from '../../client/connection/connection.ts';
import { failureOf } from '../../client/errors.ts';
import { readSettings } from '../../client/options/settings.ts';
import { isTemporary } from '../../client/routing/failures.ts';
import { pause } from '../../client/timers.ts';
import {
  changeChannel,
  EventReader,
  type HistoryEvent,
  trackingCommand,
} from '../../inspection/lock-history.ts';
import { chooseNode } from '../choose-node.ts';
import { exitCodes } from '../exit-codes.ts';
import { formatCell, nameCell, type Output } from '../output.ts';
import type { Action } from './action.ts';
import { eventCells } from './lock-events.ts';

const reconnectMs = 500;

/** If a node doesn't reply for twice this time, the connection is closed. */
const pingMs = 5_000;

/** The number of locks whose latest events are remembered. */
const lockCountMax = 10_000;

const DISCONNECTED = 'fencepost: lost the connection; trying again until a node answers\n';
const RECONNECTED = 'fencepost: watching again; events since the interruption may be missing\n';

/** `fencepost watch`: prints the events of locks as they happen, until it is interrupted. */
export const watch: Action = async (context, [pattern = '*']) => {
  const { client, connection, signal, output } = context;
  const { addresses, loginOf, timeoutMs = pingMs } = readSettings(connection, 'fencepost-watch');
  const nodes = addresses.map((address) => ({ address, login: loginOf(address) }));
  // The client also checks that a node can be reached, and retries with the others.
  const reader = new EventReader(client, await client.call('TIME'), lockCountMax);
  const columns = new Columns(output);
  const glob = new Glob(encodeText(pattern).toString('latin1'));
  // As in Redis, `*` doesn't match the empty name.
  const matches = (name: string) =>
    pattern === '*' || glob.matches(encodeText(name).toString('latin1'));
  let isReconnecting = false;
  while (signal?.aborted !== true) {
    try {
      const { chosen, failures } = await chooseNode(nodes, timeoutMs);
      if (chosen === undefined) throw failures.at(-1)?.failure;
      const { address } = chosen;
      // A subscription needs a connection of another kind.
      chosen.connection.close();
      // If this node drops the subscription, the next search starts after it.
      nodes.push(...nodes.splice(0, nodes.findIndex((node) => node.address === address) + 1));
      for await (const names of readChanges(address, pattern, {
        login: loginOf(address),
        signal,
      })) {
        if (isReconnecting) process.stderr.write(RECONNECTED);
        isReconnecting = false;
        for (const name of names?.map(decodeText) ?? reader.names) {
          if (!matches(name)) continue;
          for (const event of await reader.read(name)) {
            output.print({ name, ...event }, columns.format(name, event));
          }
        }
      }
    } catch (error) {
      const failure = failureOf(error);
      if (!isTemporary(failure)) throw failure;
    }
    await pause(reconnectMs, signal);
    if (!isReconnecting && !signal?.aborted) process.stderr.write(DISCONNECTED);
    isReconnecting = true;
  }
  return exitCodes.done;
};

/**
 * Yields the names of changed keys until the connection fails. Yields null if any key may have
 * changed, for example before the connection was established.
 */
async function* readChanges(
  address: string,
  pattern: string,
  { login, signal }: { readonly login: Login; readonly signal: AbortSignal | undefined },
): AsyncGenerator<readonly Buffer[] | null> {
  const redis = connect(address, login, { socketTimeout: pingMs });
  // A node that doesn't reply closes no connection.
  const pings = setInterval(() => redis.ping().catch(() => undefined), pingMs);
  try {
    const messages = on(redis, 'messageBuffer', { close: ['end'], signal });
    const id = Number(await redis.client('ID'));
    const [command, ...args] = trackingCommand(pattern, id);
    await redis.call(command, args.map(encodeArgument));
    await redis.subscribe(changeChannel);
    yield null;
    for await (const [, names] of messages) yield names;
  } finally {
    clearInterval(pings);
    redis.disconnect();
  }
}

/** Aligns the columns of each line with those of earlier lines. */
class Columns {
  readonly #output: Output;
  /** Those of the first two columns, the time and the event, are known. */
  readonly #widths = ['2026-12-24T00:00:00.000Z'.length, 'released'.length];

  constructor(output: Output) {
    this.#output = output;
  }

  format(name: string, event: HistoryEvent): string {
    const [time = '', kind = '', ...cells] = eventCells(event);
    const texts = [time, kind, nameCell(name), ...cells].map(formatCell);
    const padded = texts.map((text, at) => {
      const width = Math.max(this.#widths[at] ?? 0, text.length);
      this.#widths[at] = width;
      return text.padEnd(width);
    });
    const line = padded.join('  ').replace(/( +-)* *$/, '');
    const color = colors[event.event];
    return color === undefined ? line : this.#output.paint(color, line);
  }
}

const colors: Partial<Record<HistoryEvent['event'], 'green' | 'yellow'>> = {
  granted: 'green',
  expired: 'yellow',
  replaced: 'yellow',
  forced: 'yellow',
};
