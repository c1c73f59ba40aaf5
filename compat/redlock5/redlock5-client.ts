import { Redis } from 'ioredis5';
import Redlock, { ExecutionError } from 'redlock5';
import type { LockClient } from '../adapters/lock-client.ts';
import { type RetryOptions, redlockClient } from '../adapters/redlock.ts';
import { installedVersion } from '../harness/installed-version.ts';

/** @param overrides options for ioredis */
export function redlock5Client(overrides: RetryOptions = {}): LockClient {
  return redlockClient({
    name: 'redlock',
    version: installedVersion('redlock5'),
    ExecutionError,
    connect: (options) => new Redis({ ...options, ...overrides }),
    create: (servers, settings) => new Redlock(servers, settings),
  });
}
