import { randomUUID } from 'node:crypto';
import { Connection } from '../../test/harness/connection.ts';
import type { HeldLock, LockClient } from '../adapters/lock-client.ts';
import { pollUntilHeld } from '../adapters/plain-recipe.ts';
import { describeCarelessClient } from '../suites/careless-suite.ts';
import { handshakeOf } from './handshake.ts';

/*
 * Sends the commands of StackExchange.Redis for `StringSet(key, value, expiry, When.NotExists)`,
 * `KeyExpire` and `KeyDelete`. All threads of a `ConnectionMultiplexer` share one connection.
 */

const version = '2.13.17';

function carelessClient(name: string, newValue: () => string, poolSize = 1): LockClient {
  return {
    name: `StringSet and KeyDelete ${name}, as in StackExchange.Redis`,
    version,
    protocol: 2,
    open: async ({ port, clientName }) => {
      const pool = await Promise.all(
        Array.from({ length: poolSize }, () => connect(port, clientName)),
      );
      // A pool acquires through one connection, and extends and releases through another.
      const send = (...args: string[]) => pool.at(args[0] === 'SET' ? 0 : -1)?.send(...args);
      const tryAcquire = async (key: string, ttlMs: number): Promise<HeldLock | undefined> => {
        if ((await send('SET', key, newValue(), ...expiryOf(ttlMs), 'NX')) !== 'OK') return;
        return {
          extend: async (newTtlMs) => (await send('EXPIRE', key, String(newTtlMs / 1_000))) === 1,
          release: async () => (await send('UNLINK', key)) === 1,
        };
      };
      return {
        tryAcquire,
        acquire: (key, { ttlMs, waitMs }) => pollUntilHeld(() => tryAcquire(key, ttlMs), waitMs),
        close: async () => {
          for (const connection of pool) connection.close();
        },
      };
    },
  };
}

const defaultName = `host(SE.Redis-v${version})`;
describeCarelessClient(carelessClient('with random values', randomUUID), { defaultName });
describeCarelessClient(
  carelessClient('with a constant value', () => 'locked'),
  { defaultName, hasConstantValue: true },
);
describeCarelessClient(carelessClient('through a pool', randomUUID, 2), {
  defaultName,
  isPooled: true,
});

async function connect(port: number, clientName: string | undefined): Promise<Connection> {
  const connection = await Connection.open(port);
  await connection.sendAll(handshakeOf({ version }));
  if (clientName !== undefined) await connection.send('CLIENT', 'SETNAME', clientName);
  return connection;
}

function expiryOf(ttlMs: number): readonly string[] {
  return ttlMs % 1_000 === 0 ? ['EX', String(ttlMs / 1_000)] : ['PX', String(ttlMs)];
}
