import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { onTestFinished, vi } from 'vitest';
import { ReplyError } from '../../../src/client/errors.ts';
import { Nodes } from '../../../src/client/routing/nodes.ts';
import { Connection } from '../../harness/connection.ts';
import type { CommandResult } from '../../harness/run-command.ts';
import { runMain } from '../../harness/run-main.ts';
import {
  type ServerOptions,
  type ServerProcess,
  startServer,
} from '../../harness/server-process.ts';

export interface ImportResult extends CommandResult {
  /** The last line of the output. */
  readonly summary: Readonly<Record<string, unknown>> | undefined;
  /** The reason, or else the outcome, of each listed key. */
  readonly listed: Readonly<Record<string, string>>;
}

export interface OpenServer {
  readonly server: ServerProcess;
  readonly client: Connection;
  readonly address: string;
}

/** Runs `fencepost import --json`, for all keys unless the arguments have a pattern. */
export async function runImport(...args: readonly string[]): Promise<ImportResult> {
  const match = args.includes('--match') ? [] : ['--match', '*'];
  const result = await runMain(['import', '--json', ...match, ...args]);
  const lines = result.stdout.split('\n').flatMap((line) => (line === '' ? [] : JSON.parse(line)));
  const listed = lines.slice(0, -1).map(({ key, outcome, reason }) => [key, reason ?? outcome]);
  return { ...result, summary: lines.at(-1), listed: Object.fromEntries(listed) };
}

export async function openServer(options: ServerOptions = {}): Promise<OpenServer> {
  const server = await startServer(options);
  return {
    server,
    client: await Connection.open(server.port),
    address: `127.0.0.1:${server.port}`,
  };
}

export async function closeServer(opened: OpenServer | undefined): Promise<void> {
  opened?.client.close();
  await opened?.server.stop();
}

/** Starts a server that stops at the end of the test. */
export async function openForTest(options: ServerOptions = {}): Promise<OpenServer> {
  const opened = await openServer(options);
  onTestFinished(() => closeServer(opened));
  return opened;
}

/**
 * Returns the address of a proxy that reports an expiry for one field of every hash, as Redis does
 * after `HEXPIRE`. That command needs Redis 7.4, and the tests also run with 7.0.
 */
export async function withExpiringField({ server }: OpenServer, field: string): Promise<string> {
  const script = `local times = {}
    for at = 3, #ARGV do times[at - 2] = ARGV[at] == '${field}' and 900000 or -1 end
    return times`;
  const asScript = (_: string, count: string): string =>
    `*${Number(count) + 2}\r\n$4\r\nEVAL\r\n$${script.length}\r\n${script}\r\n$1\r\n1`;
  // The line of INFO keeps its length, because the reply starts with that.
  const asExpiring = (figures: string): string => ',subexpiry=1'.padEnd(figures.length, '0');
  const proxy = createServer((client) => {
    const redis = connect(server.port, '127.0.0.1');
    client.on('data', (bytes) => {
      redis.write(String(bytes).replace(/\*(\d+)\r\n\$5\r\nHPTTL/gi, asScript));
    });
    redis.on('data', (bytes) => client.write(String(bytes).replace(/,expires=.*/g, asExpiring)));
    client.on('error', () => {}).on('close', () => redis.destroy());
    redis.on('error', () => {}).on('close', () => client.destroy());
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void proxy.close());
  return `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
}

/** Sends commands whose words are separated by spaces. */
export function say({ client }: OpenServer, ...lines: readonly string[]) {
  return client.sendAll(lines.map((line) => line.split(' ')));
}

export function numbered(count: number, prefix: string): readonly string[] {
  return Array.from({ length: count }, (_, at) => `${prefix}${at}`);
}

/**
 * Gives the import's longer requests the reply of a slow server. A low time limit can't do that,
 * because a fast machine stays within it.
 */
export function exceedTimeLimitAbove(wordCount: number): { refusalCount: number } {
  const counts = { refusalCount: 0 };
  const { request } = Nodes.prototype;
  const spy = vi.spyOn(Nodes.prototype, 'request');
  spy.mockImplementation(function (this: Nodes, words, options) {
    if (words.length <= wordCount) return request.call(this, words, options);
    counts.refusalCount += 1;
    return Promise.reject(new ReplyError('ERR execution took longer than command-time-limit'));
  });
  onTestFinished(() => spy.mockRestore());
  return counts;
}
