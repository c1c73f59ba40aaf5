import { onTestFinished } from 'vitest';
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

/** Sends commands whose words are separated by spaces. */
export function say({ client }: OpenServer, ...lines: readonly string[]) {
  return client.sendAll(lines.map((line) => line.split(' ')));
}

export function numbered(count: number, prefix: string): readonly string[] {
  return Array.from({ length: count }, (_, at) => `${prefix}${at}`);
}
