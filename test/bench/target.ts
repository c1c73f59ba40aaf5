import { mkdir, readFile } from 'node:fs/promises';
import { TestAuthority } from '../harness/certificates.ts';
import { askOnce, type PlainReply, type ServerAddress } from '../harness/connection.ts';
import { findFreePort } from '../harness/free-port.ts';
import { releaseScript, sha1Hex } from '../harness/request.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';
import { customScript } from './requests.ts';

/** The kinds of servers that are compared. */
export const targetKinds = ['fencepost', 'redis-always', 'redis-memory'] as const;
export type TargetKind = (typeof targetKinds)[number] | 'valkey-always';

/** A server process to benchmark. */
export interface Target {
  readonly pid: number;
  readonly port: number;
}

export interface TargetOptions {
  readonly kind: TargetKind;
  /** The data folder. It is kept after the server stops. */
  readonly folder: string;
  /** A different checkout of Fencepost, whose build is started. */
  readonly build?: string;
  /** Additional arguments. */
  readonly args?: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  /** Opens a message channel to the process. */
  readonly channel?: boolean;
}

const startMsMax = 120_000;
const replyMsMax = 60_000;

/** AOF rewrites are disabled. They would slow Redis down, and aren't part of the comparison. */
export const durableRedis = [
  ...['--appendonly', 'yes', '--appendfsync', 'always'],
  ...['--auto-aof-rewrite-percentage', '0'],
];

/** Starts the server and waits until it is ready. Existing data is kept. */
export async function startTarget(options: TargetOptions): Promise<ServerProcess> {
  const { kind, folder, build, args = [], env = {}, channel = false } = options;
  await mkdir(folder, { recursive: true });
  return await startServer({
    kind: kind === 'fencepost' ? kind : 'redis',
    args: kind.endsWith('-always') ? [...durableRedis, ...args] : args,
    ...(kind === 'valkey-always' && { program: 'valkey-server' }),
    dataFolder: folder,
    ...(build === undefined ? {} : { build }),
    env,
    channel,
    startMsMax,
  });
}

/** Starts a server that also has a port with TLS. Its clients need no certificate. */
export async function startTlsTarget(options: TargetOptions): Promise<{
  readonly server: ServerProcess;
  readonly tlsPort: number;
  readonly caFile: string;
  readonly close: () => Promise<void>;
}> {
  const authority = new TestAuthority();
  try {
    const { cert, key } = authority.issue('node');
    const tlsPort = await findFreePort();
    const tls = ['--tls-port', `${tlsPort}`, '--tls-auth-clients', 'no'];
    const args = [...(options.args ?? []), ...tls, '--tls-cert-file', cert, '--tls-key-file', key];
    const server = await startTarget({ ...options, args });
    const close = async (): Promise<void> => {
      await server.end('SIGKILL');
      authority.remove();
    };
    return { server, tlsPort, caFile: authority.cert, close };
  } catch (failure) {
    authority.remove();
    throw failure;
  }
}

/** Loads scripts, as lock libraries do. */
export async function loadScripts(
  place: ServerAddress,
  scripts: readonly string[] = [releaseScript, customScript],
): Promise<void> {
  for (const script of scripts) {
    const reply = await ask(place, ['SCRIPT', 'LOAD', script]);
    if (reply !== sha1Hex(script)) throw new Error(`SCRIPT LOAD replied ${reply}`);
  }
}

/** Returns the number of keys. */
export async function keyCount(place: ServerAddress): Promise<number> {
  return Number(await ask(place, ['DBSIZE']));
}

/** Returns the user and system CPU time of the process in ms; undefined without /proc. */
export async function cpuMsOf({ pid }: Target): Promise<number | undefined> {
  const text = await readFile(`/proc/${pid}/stat`, 'utf8').catch(() => undefined);
  if (text === undefined) return undefined;
  // The command's name is in parentheses and can contain any character, so count fields after it.
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ');
  const ticks = Number(fields[11]) + Number(fields[12]);
  return ticks * msPerClockTick;
}

/** @throws Error without /proc */
export async function getCpuMs(target: Target): Promise<number> {
  const cpuMs = await cpuMsOf(target);
  if (cpuMs === undefined) throw new Error(`cannot read the CPU time in /proc/${target.pid}`);
  return cpuMs;
}

/** Returns the resident memory of the process, without collecting its garbage first. */
export async function getResidentMib({ pid }: Target): Promise<number> {
  const status = await readFile(`/proc/${pid}/status`, 'utf8');
  const kib = /^VmRSS:\s+(\d+) kB$/m.exec(status)?.[1];
  if (kib === undefined) throw new Error(`cannot read VmRSS in /proc/${pid}/status`);
  return Number(kib) / 1_024;
}

/** USER_HZ is 100 on every Linux that Node.js runs on. */
const msPerClockTick = 10;

async function ask(place: ServerAddress, args: readonly string[]): Promise<PlainReply | undefined> {
  return await askOnce(place, args, replyMsMax);
}
