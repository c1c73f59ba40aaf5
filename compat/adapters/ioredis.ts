import type { ConnectionClient } from '../suites/connection-contract.ts';
import type { Endpoint, LockClient } from './lock-client.ts';
import { openRecipeSession, type RecipeCalls, type ScriptTable } from './plain-recipe.ts';

/** The methods that ioredis 5 and 6 have in common. */
interface Ioredis {
  connect(): Promise<void>;
  call(name: string, ...args: string[]): Promise<unknown>;
  set(key: string, value: string, px: 'PX', ttlMs: number, nx: 'NX'): Promise<string | null>;
  eval(script: string, keyCount: number, ...args: string[]): Promise<unknown>;
  pipeline(commands: string[][]): Batch;
  multi(commands: string[][]): Batch;
  watch(key: string): Promise<unknown>;
  on(event: 'message', listener: (channel: string, message: string) => void): unknown;
  subscribe(channel: string): Promise<unknown>;
  quit(): Promise<unknown>;
}

interface Batch {
  exec(): Promise<[error: Error | null, result: unknown][] | null>;
}

export interface IoredisVersion {
  readonly version: string;
  readonly protocol: 2 | 3;
  create(options: Endpoint & { readonly lazyConnect: true }): Ioredis;
}

async function open(library: IoredisVersion, { host, port }: Endpoint): Promise<Ioredis> {
  const redis = library.create({ host, port, lazyConnect: true });
  await redis.connect();
  return redis;
}

export function ioredisLocks(library: IoredisVersion, table?: ScriptTable): LockClient {
  return {
    name: 'ioredis',
    version: library.version,
    protocol: library.protocol,
    open: async (endpoint) => {
      const redis = await open(library, endpoint);
      const calls: RecipeCalls = {
        setIfAbsent: async (key, owner, ttlMs) =>
          (await redis.set(key, owner, 'PX', ttlMs, 'NX')) === 'OK',
        evaluate: (script, key, args) => redis.eval(script, 1, key, ...args),
        close: async () => {
          await redis.quit();
        },
      };
      return openRecipeSession(calls, table);
    },
  };
}

export function ioredisConnection(library: IoredisVersion): ConnectionClient {
  return {
    name: 'ioredis',
    version: library.version,
    open: async (endpoint) => {
      const redis = await open(library, endpoint);
      return {
        call: ([name = '', ...args]) => redis.call(name, ...args),
        pipeline: async (commands) => results(await redis.pipeline(asCalls(commands)).exec()) ?? [],
        watch: async (key) => {
          await redis.watch(key);
        },
        transaction: async (commands) => results(await redis.multi(asCalls(commands)).exec()),
        subscribe: async (channel, onMessage) => {
          redis.on('message', (_channel, message) => onMessage(message));
          await redis.subscribe(channel);
        },
        close: async () => {
          await redis.quit();
        },
      };
    },
  };
}

/** `call` sends any command, even if ioredis doesn't know it. */
function asCalls(commands: readonly (readonly string[])[]): string[][] {
  return commands.map((command) => ['call', ...command]);
}

/** ioredis returns pairs of errors and results, or null if a transaction failed. */
function results(pairs: readonly [Error | null, unknown][] | null): readonly unknown[] | null {
  if (pairs === null) return null;
  return pairs.map(([error, result]) => {
    if (error !== null) throw error;
    return result;
  });
}
