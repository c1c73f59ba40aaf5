import type { LockClient } from '../adapters/lock-client.ts';
import {
  allOutages,
  describeClusterClient,
  describeConfirmingClient,
  describeFailover,
  describeForwardedClient,
} from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeDatabaseList, describeRedlockList } from '../suites/redlock-list-suite.ts';
import { prepareEnvironment, pythonClient } from './environment.ts';
import { nextIdChecks } from './next-id.ts';

/*
 * Tests lock libraries for Python. Each version of redis-py has its own virtual environment, which
 * the first run creates and later runs reuse.
 */

const redisPy4 = prepareEnvironment('redis-py-4', { protocol: 2 });
if (redisPy4 !== undefined) {
  for (const library of ['redis-py', 'redis-py-asyncio']) {
    describeOneAddress(pythonClient(redisPy4, library), 'redis-py-4');
  }
}

const redisPy8 = prepareEnvironment('redis-py-8', { protocol: 3 });
if (redisPy8 !== undefined) {
  for (const library of ['redis-py', 'redis-py-asyncio']) {
    describeOneAddress(pythonClient(redisPy8, library), 'redis-py-8');
    describeOneAddress(pythonClient(redisPy8, library, { resp: 2 }), 'redis-py-8-over-resp2');
    describeClusterClient(pythonClient(redisPy8, `${library}-cluster`));
  }

  const potteryKey = (name: string): string => `redlock:${name}`;
  const pottery = pythonClient(redisPy8, 'pottery', { storedKey: potteryKey });
  describeOneAddress(pottery, 'pottery');
  describeDatabaseList(pottery, { returnsAtMajority: true, checks: nextIdChecks });
  describeRedlockList(pottery, { returnsAtMajority: true });

  const redlockPy = pythonClient(redisPy8, 'redlock-py', { lacksExtension: true });
  describeOneAddress(redlockPy, 'redlock-py');
  // While a server is down, redlock-py throws an error even if it has a majority.
  describeDatabaseList(redlockPy, { needsAllServers: true });
  describeRedlockList(redlockPy, { needsAllServers: true });

  const redisLockKey = (name: string): string => `lock:{${name}}`;
  const pythonRedisLock = pythonClient(redisPy8, 'python-redis-lock', { storedKey: redisLockKey });
  describeOneAddress(pythonRedisLock, 'python-redis-lock');

  const renewing = { storedKey: redisLockKey, extendsAutomatically: true };
  describeFailover(pythonClient(redisPy8, 'python-redis-lock-auto-renewal', renewing));
  const endless = { lacksExtension: true, lacksExpiry: true };
  describeFailover(pythonClient(redisPy8, 'redis-py-without-timeout', endless));
}

// aioredlock installs hiredis, which would replace the parser of redis-py in the other tests.
const withAioredlock = prepareEnvironment('aioredlock', { protocol: 2 });
if (withAioredlock !== undefined) {
  // An extension is the same request as an acquisition, so a late one equals a retry.
  const aioredlock = { ...pythonClient(withAioredlock, 'aioredlock'), hidesLateHolder: true };
  describeDatabaseList(aioredlock, { lacksTimeout: true });
  describeRedlockList(aioredlock, { lacksTimeout: true });
}

const withCoredis = prepareEnvironment('coredis', { protocol: 3 });
if (withCoredis !== undefined) {
  // By default, coredis has no timeout, so it waits for a frozen leader, as it does on Redis.
  const outages = allOutages.filter(({ role, fault }) => role !== 'leader' || fault !== 'frozen');
  describeConfirmingClient(pythonClient(withCoredis, 'coredis-cluster'), outages);
}

/**
 * Tests a client that connects to one node: a single one, and one of a cluster.
 *
 * @param listing the name of the file with the recorded commands
 */
function describeOneAddress(client: LockClient, listing: string): void {
  describeLockClient(client, import.meta.url, { listing: `${listing}.commands.txt` });
  describeForwardedClient(client);
}
