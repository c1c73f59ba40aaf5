import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { findFreePort } from '../harness/free-port.ts';
import { commandIn, productEnvironment, repositoryFolder } from '../harness/product.ts';
import { median } from '../harness/statistics.ts';
import type { BenchOptions } from './options.ts';

interface Place {
  readonly build: string;
  readonly folder: string;
}

// Node.js reads these certificates at every start, which can take longer than the command.
const env = { ...productEnvironment(), NODE_EXTRA_CA_CERTS: undefined };

/** Returns a table of the median times of short commands. The commands and builds take turns. */
export async function measureStartTimes(
  { rounds, compared }: BenchOptions,
  folder: string,
): Promise<readonly (readonly string[])[]> {
  const builds = compared ?? [repositoryFolder()];
  const empty = join(folder, 'empty.js');
  writeFileSync(empty, '');
  return await withServer({ build: repositoryFolder(), folder }, async (port) => {
    const jobs: Record<string, (build: string) => number | Promise<number>> = {
      'empty Node.js': () => timeOf([empty]),
      '--help': (build) => timeOf([commandIn(build), '--help']),
      get: (build) => timeOf([commandIn(build), 'get', 'held', '--port', port]),
      'run … true': (build) => timeOf([commandIn(build), 'run', '--port', port, 'a', '--', 'true']),
      serve: (build) => withServer({ build, folder }, async (_, startMs) => startMs),
    };
    const rows = Object.entries(jobs).map(([name, job]) => ({
      name,
      cells: builds.map((build) => ({ measure: () => job(build), times: [] as number[] })),
    }));
    for (let round = 0; round < rounds; round += 1) {
      for (const { measure, times } of rows.flatMap(({ cells }) => cells)) {
        times.push(await measure());
      }
    }
    const lines = rows.map(({ name, cells }) => {
      const [first = 0, second] = cells.map(({ times }) => median(times));
      const more = second === undefined ? [] : [second.toFixed(0), (second / first).toFixed(2)];
      return [name, first.toFixed(0), ...more];
    });
    const heads = compared === undefined ? ['ms'] : ['old ms', 'new ms', 'ratio'];
    return [[`Node.js ${process.version}`, ...heads], ...lines];
  });
}

function timeOf(args: readonly string[]): number {
  const startMs = performance.now();
  execFileSync(process.execPath, args, { env });
  return performance.now() - startMs;
}

/** Starts a server on a new folder. `use` gets the time until it has granted the lock `held`. */
async function withServer<Result>(
  { build, folder }: Place,
  use: (port: string, startMs: number) => Promise<Result>,
): Promise<Result> {
  const port = await findFreePort();
  const ports = ['--port', `${port}`, '--http-port', `${await findFreePort()}`];
  const args = [commandIn(build), 'serve', ...ports, '--data', mkdtempSync(join(folder, 'data-'))];
  const startMs = performance.now();
  const server = spawn(process.execPath, args, { env, stdio: 'ignore' });
  const exited = once(server, 'exit');
  try {
    await waitForLock(server, port);
    return await use(`${port}`, performance.now() - startMs);
  } finally {
    server.kill('SIGKILL');
    await exited;
  }
}

async function waitForLock(server: ChildProcess, port: number): Promise<void> {
  const signal = AbortSignal.timeout(60_000);
  while (server.exitCode === null && !signal.aborted) {
    const socket = connect(port, '127.0.0.1');
    socket.write('KLOCK held me 3600000\r\n');
    const [reply] = await once(socket, 'data', { signal }).catch(() => []);
    socket.destroy();
    if (String(reply).startsWith(':')) return;
    await sleep(5);
  }
  throw new Error(`the server granted no lock: ${server.spawnargs.join(' ')}`);
}
