import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { askOnce, type ServerAddress } from './connection.ts';
import { elapse, monotonicMs } from './elapse.ts';
import { findFreePort } from './free-port.ts';
import { commandIn, repositoryFolder } from './product.ts';
import { type ExitStatus, RunningProcess } from './running-process.ts';

/*
 * Starts real servers: the compiled Fencepost, or redis-server for comparisons. By default, each
 * one gets a free loopback port and a temporary data folder.
 */

export const serverKinds = ['fencepost', 'redis'] as const;
export type ServerKind = (typeof serverKinds)[number];

export interface ServerOptions {
  /** Default `fencepost`. */
  readonly kind?: ServerKind;
  /** The checkout whose build is started. By default, this one. */
  readonly build?: string;
  /** The program for the kind `redis`. Default `redis-server`. */
  readonly program?: string;
  /** Additional arguments. */
  readonly args?: readonly string[];
  /** A persistent data folder. By default, a temporary one is created. */
  readonly dataFolder?: string;
  /** The address on which Fencepost listens. Loopback by default. */
  readonly host?: string;
  /** A fixed port. By default, a free one is found. */
  readonly port?: number;
  readonly env?: Readonly<Record<string, string>>;
  /** A launcher for the server, such as `['faketime', '-f', '+1h']`. */
  readonly wrapper?: readonly string[];
  /** Opens a message channel to the process. */
  readonly channel?: boolean;
  /** See `ProcessOptions`. */
  readonly ownSession?: boolean;
  /** The maximum time until the server replies. 90 s by default. */
  readonly startMsMax?: number;
}

/** A start takes less than a second, unless the machine is busy. */
const defaultStartMsMax = 90_000;
const stopMsMax = 15_000;
const answerMsMax = 2_000;
/** Quicker polls would take CPU time from the server that is starting. */
const pollMs = 25;
/** The number of attempts, because another process can take the free port first. */
const startTriesMax = 3;

/** SIGKILL would lose the coverage. On SIGURG, a server saves it, and then kills itself. */
const saveAndDie = `import { takeCoverage } from 'node:v8';
process.on('SIGURG', () => {
  takeCoverage();
  process.kill(process.pid, 'SIGKILL');
});`;
const measuresCoverage = Boolean(process.env.NODE_V8_COVERAGE);
/** A paused server never handles the signal. */
const saveMsMax = 5_000;

export async function startServer(options: ServerOptions = {}): Promise<ServerProcess> {
  const ownFolder = options.dataFolder === undefined;
  const dataFolder = options.dataFolder ?? (await mkdtemp(join(tmpdir(), 'fencepost-test-')));
  for (let tries = 1; ; tries += 1) {
    const port = options.port ?? (await findFreePort());
    const server = new ServerProcess(options, { port, dataFolder, ownFolder });
    const failure = await waitUntilServing(server, options);
    if (failure === undefined) {
      return server;
    }
    const portTaken = /in use|EADDRINUSE/i.test(failure);
    if (options.port !== undefined || !portTaken || tries === startTriesMax) {
      await server.stop();
      throw new Error(`${server.kind} did not start on port ${port}: ${failure}`);
    }
  }
}

interface Place {
  readonly port: number;
  readonly dataFolder: string;
  readonly ownFolder: boolean;
}

export class ServerProcess extends RunningProcess {
  readonly kind: ServerKind;
  readonly host: string;
  readonly port: number;
  readonly dataFolder: string;
  readonly #ownFolder: boolean;

  constructor(options: ServerOptions, place: Place) {
    const { kind = 'fencepost', args = [], wrapper = [], env = {}, channel = false } = options;
    const { host = '127.0.0.1', ownSession = false } = options;
    const command =
      kind === 'redis'
        ? redisCommand(place, options.program)
        : serveCommand(place, host, options.build);
    super({ command: [...wrapper, ...command, ...args], env, channel, ownSession });
    this.host = host;
    this.kind = kind;
    this.port = place.port;
    this.dataFolder = place.dataFolder;
    this.#ownFolder = place.ownFolder;
  }

  /**
   * Returns the result of `use`. If the server exits first, rejects immediately with its output.
   * Otherwise, clients would try to reconnect until the test times out.
   */
  async whileServing<T>(use: () => Promise<T>): Promise<T> {
    const end = async (): Promise<never> => {
      const { code, signal } = await this.ended();
      throw new Error(`the server exited (code ${code}, signal ${signal}):\n${this.output}`);
    };
    return await Promise.race([use(), end()]);
  }

  override async end(name: NodeJS.Signals): Promise<ExitStatus> {
    const savesFirst = measuresCoverage && name === 'SIGKILL' && this.kind === 'fencepost';
    if (!savesFirst) return await super.end(name);
    const killLater = setTimeout(() => this.signal('SIGKILL'), saveMsMax);
    return await super.end('SIGURG').finally(() => clearTimeout(killLater));
  }

  /**
   * Sends SIGTERM, then SIGKILL if the server does not exit in time, and removes a temporary
   * folder.
   */
  async stop(): Promise<ExitStatus> {
    const killLater = setTimeout(() => this.signal('SIGKILL'), stopMsMax);
    const status = await this.end('SIGTERM');
    clearTimeout(killLater);
    if (this.#ownFolder) await rm(this.dataFolder, { recursive: true, force: true });
    return status;
  }
}

function redisCommand({ port, dataFolder }: Place, program = 'redis-server'): readonly string[] {
  const memoryOnly = ['--save', '', '--appendonly', 'no'];
  const where = ['--bind', '127.0.0.1', '--port', String(port), '--dir', dataFolder];
  return [program, ...where, ...memoryOnly];
}

/** The flags of `deploy/fencepost.service`, so that tests and benchmarks run what people run. */
const nodeFlags = ['--max-semi-space-size=16'];

function serveCommand(
  { port, dataFolder }: Place,
  host: string,
  build = repositoryFolder(),
): readonly string[] {
  const where = ['--host', host, '--port', String(port), '--data', dataFolder];
  const preload = `--import=data:text/javascript,${encodeURIComponent(saveAndDie)}`;
  const flags = measuresCoverage ? [...nodeFlags, preload] : nodeFlags;
  return [process.execPath, ...flags, commandIn(build), 'serve', ...where];
}

/** Waits for a reply from the server. Returns an error description on failure. */
export async function waitUntilServing(
  server: ServerProcess,
  { startMsMax = defaultStartMsMax, password }: { startMsMax?: number; password?: string },
): Promise<string | undefined> {
  const address = { host: server.host, port: server.port, ...(password && { password }) };
  const deadlineMs = monotonicMs() + startMsMax;
  while (monotonicMs() < deadlineMs) {
    if (!server.isRunning) {
      const { code, signal } = await server.ended();
      return `the process exited (code ${code}, signal ${signal}):\n${server.output}`;
    }
    // Some tests read the statistics of Redis' commands.
    if (await isServing(address, server.kind === 'redis' ? ['ECHO', 'hello'] : undefined)) {
      return server.isRunning ? undefined : 'the port is in use by another server';
    }
    await elapse(pollMs);
  }
  return `no reply within ${startMsMax} ms:\n${server.output}`;
}

/**
 * Accepts any reply, because the server may have a password. Unlike PING and ECHO, UNWATCH
 * returns an error on a node that has no cluster yet.
 */
export async function isServing(place: ServerAddress, probe = ['UNWATCH']): Promise<boolean> {
  const reply = await askOnce(place, probe, answerMsMax);
  const isWaiting = reply instanceof Error && /^(LOADING|CLUSTERDOWN) /.test(reply.message);
  return reply !== undefined && !isWaiting;
}
