import type { ConnectionClient } from '../suites/connection-contract.ts';
import type { Endpoint, LockClient } from './lock-client.ts';
import { openRecipeSession } from './plain-recipe.ts';

/** The methods that node-redis 4, 5 and 6 have in common. */
interface NodeRedis {
  on(event: 'error', listener: () => void): unknown;
  connect(): Promise<unknown>;
  sendCommand(args: string[]): Promise<unknown>;
  set(key: string, value: string, options: { NX: true; PX: number }): Promise<unknown>;
  eval(script: string, options: { keys: string[]; arguments: string[] }): Promise<unknown>;
  watch(key: string): Promise<unknown>;
  multi(): Transaction;
  subscribe(channel: string, listener: (message: string) => void): Promise<unknown>;
  quit(): Promise<unknown>;
}

interface Transaction {
  addCommand(args: string[]): unknown;
  exec(): Promise<unknown[]>;
}

export interface NodeRedisVersion {
  readonly version: string;
  readonly protocol: 2 | 3;
  /** Thrown by `exec` if a watched key has changed. */
  readonly WatchError: new () => Error;
  create(options: { readonly socket: Endpoint }): NodeRedis;
}

async function open(library: NodeRedisVersion, { host, port }: Endpoint): Promise<NodeRedis> {
  const redis = library.create({ socket: { host, port } });
  // Without a listener, a lost connection would crash the process. Pending calls reject anyway.
  redis.on('error', () => {});
  await redis.connect();
  return redis;
}

export function nodeRedisLocks(library: NodeRedisVersion): LockClient {
  return {
    name: 'redis (node-redis)',
    version: library.version,
    protocol: library.protocol,
    open: async (endpoint) => {
      const redis = await open(library, endpoint);
      return openRecipeSession({
        setIfAbsent: async (key, owner, ttlMs) =>
          (await redis.set(key, owner, { NX: true, PX: ttlMs })) === 'OK',
        evaluate: (script, key, args) => redis.eval(script, { keys: [key], arguments: [...args] }),
        close: async () => {
          await redis.quit();
        },
      });
    },
  };
}

export function nodeRedisConnection(library: NodeRedisVersion): ConnectionClient {
  return {
    name: 'redis (node-redis)',
    version: library.version,
    open: async (endpoint) => {
      const redis = await open(library, endpoint);
      return {
        call: (args) => redis.sendCommand([...args]),
        // The library sends all commands of one event loop turn together.
        pipeline: (commands) =>
          Promise.all(commands.map((command) => redis.sendCommand([...command]))),
        watch: async (key) => {
          await redis.watch(key);
        },
        transaction: async (commands) => {
          const transaction = redis.multi();
          for (const command of commands) transaction.addCommand([...command]);
          try {
            return await transaction.exec();
          } catch (error) {
            if (error instanceof library.WatchError) return null;
            throw error;
          }
        },
        subscribe: async (channel, onMessage) => {
          await redis.subscribe(channel, (message) => onMessage(message));
        },
        close: async () => {
          await redis.quit();
        },
      };
    },
  };
}
