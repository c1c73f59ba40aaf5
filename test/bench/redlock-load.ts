import { createRequire } from 'node:module';
import { join } from 'node:path';
import { repositoryFolder } from '../harness/product.ts';
import type { LoadResult } from './load-result.ts';
import { type PairClient, type PairJob, PairNames, runPairs } from './pair-load.ts';

/*
 * Benchmarks Redlock with the node-redlock package, which is installed for the compatibility tests.
 * Each client has its own Redlock instance and connections.
 */

export interface RedlockJob extends PairJob {
  readonly ports: readonly number[];
  /**
   * A client acquires each lock on all independent servers, but through only one node of a cluster.
   */
  readonly servers: 'independent' | 'cluster';
}

/**
 * The parts of ioredis and node-redlock that are used here. Their own types can't be imported from
 * `compat`.
 */
interface RedlockPackages {
  readonly Redis: new (options: { host: string; port: number }) => RedisConnection;
  readonly Redlock: new (
    connections: readonly RedisConnection[],
    settings: { retryCount: number },
  ) => RedlockInstance;
}

interface RedisConnection {
  once(event: 'ready', listener: () => void): unknown;
  disconnect(): void;
}

interface RedlockInstance {
  on(event: 'error', listener: () => void): unknown;
  acquire(names: readonly string[], ttlMs: number): Promise<HeldLock>;
}

interface HeldLock {
  release(): Promise<unknown>;
}

const ttlMs = 30_000;

/**
 * The package.json of the compatibility tests. ioredis and node-redlock are installed next to it.
 */
const compatPackage = join(repositoryFolder(), 'compat', 'package.json');

/** Returns undefined if the packages in `compat` aren't installed. */
function findPackages(): RedlockPackages | undefined {
  const require = createRequire(compatPackage);
  try {
    // biome-ignore lint/correctness/noUndeclaredDependencies: compat/package.json declares it
    const { Redis } = require('ioredis5');
    // biome-ignore lint/correctness/noUndeclaredDependencies: compat/package.json declares it
    const { default: Redlock } = require('redlock5');
    return { Redis, Redlock };
  } catch {
    return undefined;
  }
}

export function findRedlockVersion(): string | undefined {
  if (findPackages() === undefined) return undefined;
  /** `as`: `compat/package.json` pins the version of each package. */
  const { dependencies } = createRequire(compatPackage)('./package.json') as {
    readonly dependencies: Readonly<Record<string, string>>;
  };
  return dependencies.redlock5?.split('@').at(-1);
}

/** @throws Error if the packages in `compat` aren't installed */
export async function runRedlock({ ports, servers, ...job }: RedlockJob): Promise<LoadResult> {
  const packages = findPackages();
  if (packages === undefined) throw new Error('the packages of compat are not installed');
  const portsFor = (number: number): readonly number[] =>
    servers === 'independent' ? ports : ports.slice(number % ports.length).slice(0, 1);
  return await runPairs(
    job,
    async (number) => await openClient(packages, portsFor(number), number),
  );
}

async function openClient(
  { Redis, Redlock }: RedlockPackages,
  ports: readonly number[],
  number: number,
): Promise<PairClient> {
  const connections = ports.map((port) => new Redis({ host: '127.0.0.1', port }));
  await Promise.all(
    connections.map(
      (connection) => new Promise<void>((resolve) => connection.once('ready', resolve)),
    ),
  );
  const redlock = new Redlock(connections, { retryCount: 0 });
  redlock.on('error', () => {
    // Redlock emits an error for each server that refuses. If the whole call fails, it also
    // rejects.
  });
  const names = new PairNames(number);
  let held: HeldLock | undefined;
  return {
    acquire: async () => {
      held = await redlock.acquire([names.next().key], ttlMs);
    },
    release: async () => {
      await held?.release();
    },
    close: async () => {
      for (const connection of connections) connection.disconnect();
    },
  };
}
