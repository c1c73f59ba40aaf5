import { Redis } from 'ioredis5';
import Redlock, { ExecutionError } from 'redlock5';
import { installedVersion } from '../installed-version.ts';
import type { LockClient } from '../lock-client.ts';
import { type RetryOptions, redlockClient } from '../redlock.ts';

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
