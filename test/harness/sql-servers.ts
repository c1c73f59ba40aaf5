import { execFile } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { chmod, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { eventually } from './eventually.ts';
import { findFreePort } from './free-port.ts';
import { findMissingFile, lacks } from './requirements.ts';
import { RunningProcess } from './running-process.ts';

/* Starts PostgreSQL and MariaDB from Debian's packages, on loopback and in a temporary folder. */

export const sqlServerKinds = ['PostgreSQL', 'MariaDB'] as const;
type Kind = (typeof sqlServerKinds)[number];

export interface SqlServer {
  /** Runs statements in one session. Returns each row, and the count of each UPDATE, as a line. */
  run(...statements: readonly string[]): Promise<readonly string[]>;
  stop(): Promise<void>;
}

const postgresVersions = '/usr/lib/postgresql';
const mariadbServer = '/usr/sbin/mariadbd';

/** Returns whether the tests of a server must be skipped. See `lacks`. */
export function lacksSqlServer(kind: Kind): boolean {
  return kind === 'PostgreSQL'
    ? lacks('postgresql', () => findMissingFile(postgresVersions, 'postgresql'))
    : lacks('mariadb', () => findMissingFile(mariadbServer, 'mariadb-server'));
}

export async function startSqlServer(kind: Kind): Promise<SqlServer> {
  const folder = await mkdtemp(join(tmpdir(), 'fencepost-sql-'));
  await chmod(folder, 0o777);
  const commandsOf = kind === 'PostgreSQL' ? postgresCommands : mariadbCommands;
  const { create, serve, query } = commandsOf(join(folder, 'data'), await findFreePort());
  await execute([...asUser, ...create]);
  const server = new RunningProcess({ command: [...asUser, ...serve] });
  const run = async (...statements: readonly string[]) => {
    const lines = (await execute(query(statements))).split('\n');
    return lines.map((line) => line.replace(/^UPDATE /, '')).filter((line) => line !== '');
  };
  await eventually(`${kind} accepts clients`, 60_000, async () => {
    if (!server.isRunning) throw new Error(server.output);
    return await run('SELECT 1;').catch(() => undefined);
  });
  const stop = async (): Promise<void> => {
    await server.end('SIGTERM');
    await rm(folder, { recursive: true });
  };
  return { run, stop };
}

/** Neither server runs as root. */
const asUser =
  process.getuid?.() === 0
    ? ['setpriv', '--reuid=nobody', '--regid=nogroup', '--clear-groups']
    : [];

function postgresCommands(data: string, port: number) {
  const bin = join(postgresVersions, readdirSync(postgresVersions).at(-1) ?? '', 'bin');
  const address = ['-h', '127.0.0.1', '-p', String(port)];
  return {
    create: [`${bin}/initdb`, '-D', data, '-U', 'postgres', '--auth=trust', '--no-sync'],
    serve: [`${bin}/postgres`, '-D', data, '-k', data, ...address],
    query: (statements: readonly string[]) => [
      ...[`${bin}/psql`, '-XAt', '-U', 'postgres', '-v', 'ON_ERROR_STOP=1', ...address],
      // Only UPDATE prints its status.
      ...statements.flatMap((each) => ['-c', `\\set QUIET ${!isUpdate(each)}`, '-c', each]),
    ],
  };
}

function mariadbCommands(data: string, port: number) {
  const options = ['--no-defaults', `--datadir=${data}`];
  return {
    create: ['mariadb-install-db', ...options, '--auth-root-authentication-method=normal'],
    serve: [
      mariadbServer,
      ...options,
      `--socket=${data}/s`,
      '--bind-address=127.0.0.1',
      `--port=${port}`,
    ],
    query: (statements: readonly string[]) => [
      ...['mariadb', '--no-defaults', '-BN', '-uroot', '-h127.0.0.1', `-P${port}`, 'test', '-e'],
      statements.map((each) => (isUpdate(each) ? `${each} SELECT ROW_COUNT();` : each)).join(' '),
    ],
  };
}

function isUpdate(statement: string): boolean {
  return statement.startsWith('UPDATE');
}

async function execute([file = '', ...args]: readonly string[]): Promise<string> {
  return (await promisify(execFile)(file, args, { cwd: tmpdir() })).stdout;
}
