/* Types for packages that have none, or whose `exports` hide them. */

declare module 'redlock3' {
  import type { Redis } from 'ioredis5';
  import type { Settings } from 'redlock4';

  interface Lock {
    readonly resource: string;
    readonly value: string;
    extend(ttlMs: number): Promise<Lock>;
    unlock(): Promise<void>;
  }

  class Redlock {
    static LockError: new (
      message?: string,
    ) => Error;
    constructor(clients: readonly Redis[], settings?: Settings);
    lock(resource: string, ttlMs: number): Promise<Lock>;
  }

  export { Redlock as default };
}

declare module 'redlock4' {
  import type { Redis } from 'ioredis5';

  interface Lock {
    readonly resource: readonly string[];
    readonly value: string;
    extend(ttlMs: number): Promise<Lock>;
    unlock(): Promise<void>;
  }

  interface Settings {
    retryCount?: number;
    retryDelay?: number;
    retryJitter?: number;
  }

  class Redlock {
    static LockError: new (
      message?: string,
    ) => Error;
    constructor(clients: readonly Redis[], settings?: Settings);
    lock(resource: string | readonly string[], ttlMs: number): Promise<Lock>;
  }

  export { Redlock as default, type Settings };
}

declare module 'redlock5' {
  import type { EventEmitter } from 'node:events';
  import type { Redis } from 'ioredis5';

  interface Settings {
    retryCount?: number;
    retryDelay?: number;
    retryJitter?: number;
  }

  interface Lock {
    readonly resources: readonly string[];
    readonly value: string;
    extend(ttlMs: number): Promise<Lock>;
    release(): Promise<unknown>;
  }

  export class ExecutionError extends Error {}

  class Redlock extends EventEmitter {
    constructor(clients: Iterable<Redis>, settings?: Settings);
    acquire(resources: readonly string[], ttlMs: number, settings?: Settings): Promise<Lock>;
  }

  export { Redlock as default };
}

declare module 'redis3' {
  interface RedisClient {
    on(event: 'ready', listener: () => void): RedisClient;
    on(event: 'error', listener: (error: Error) => void): RedisClient;
    quit(callback: (error: Error | null) => void): boolean;
  }

  export function createClient(options: { host: string; port: number }): RedisClient;
}

declare module 'node-redis-warlock' {
  import type { RedisClient } from 'redis3';

  type Unlock = (callback: (error: Error | null, deleted?: number) => void) => void;

  interface Warlock {
    makeKey(name: string): string;
    lock(
      name: string,
      ttlMs: number,
      callback: (error: Error | null, unlock: Unlock | false, id: string) => void,
    ): void;
    optimistic(
      name: string,
      ttlMs: number,
      maxAttempts: number,
      waitMs: number,
      callback: (error: Error | null, unlock: Unlock) => void,
    ): void;
    touch(name: string, id: string, ttlMs: number): Promise<'OK' | number>;
  }

  function createWarlock(client: RedisClient): Warlock;

  export { createWarlock as default };
}

declare module 'ioredfour' {
  import type { Redis } from 'ioredis6';

  interface Outcome {
    readonly success: boolean;
    /** Set if too few replicas confirmed the lock. */
    readonly replicationFailure?: true;
    /** Only for a release. */
    readonly result?: 'released' | 'expired' | 'conflict';
  }

  class Locks {
    constructor(options: { redis: Redis; minReplications: number });
    readonly _redisSubscriber: Redis;
    acquireLock(name: string, ttlMs: number): Promise<Outcome>;
    waitAcquireLock(name: string, ttlMs: number, waitMs: number): Promise<Outcome>;
    extendLock(lock: Outcome, ttlMs: number): Promise<Outcome>;
    releaseLock(lock: Outcome): Promise<Outcome>;
  }

  export { Locks as default, type Outcome };
}
