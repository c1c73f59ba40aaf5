import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { CriticalSection } from '../../test/checker/critical-section.ts';
import type { ServerProcess } from '../../test/harness/server-process.ts';
import type { Endpoint } from '../adapters/lock-client.ts';
import { type LockObserver, openObserver } from '../harness/lock-observer.ts';
import { startTarget } from '../harness/target.ts';
import { describeBrokenInFailover, describeBrokenOnCluster } from '../suites/cluster-suite.ts';
import { type ContractContext, contractOf } from '../suites/contract.ts';
import { brokenClient, brokenRedlock } from './broken-client.ts';

/* The negative control for the contract: its checks must fail for broken clients. */

const controls = [
  {
    client: brokenClient('a client that overwrites held locks', { overwrites: true }),
    caughtBy: ['a held lock cannot be acquired and keeps its owner'],
  },
  {
    client: brokenClient('a client that checks and acquires separately', { checksFirst: true }),
    caughtBy: ['two clients never hold the lock at the same time'],
  },
  {
    client: brokenClient('a client that sets no expiry', { neverExpires: true }),
    caughtBy: [
      'a free lock is granted for the requested time',
      'a waiter gets the lock when the lease expires, not earlier',
    ],
  },
  {
    client: brokenClient('a client whose leases are too short', { expiresEarly: true }),
    caughtBy: [
      'a free lock is granted for the requested time',
      'a waiter gets the lock when the lease expires, not earlier',
      'a lease outlives the connection of its owner',
    ],
  },
  {
    client: brokenClient('a client that ignores the owner', { ignoresOwner: true }),
    caughtBy: ['a former owner can neither extend nor release the next lease'],
  },
  {
    client: brokenClient('a client that does not release', { keepsLock: true }),
    caughtBy: ['a released lock is free immediately', 'a waiter gets the lock when it is released'],
  },
  {
    client: brokenClient('a correct client', {}),
    caughtBy: [],
  },
];

describe('the contract', () => {
  let server: ServerProcess;
  let observer: LockObserver;

  beforeAll(async () => {
    server = await startTarget();
    observer = await openObserver(server);
  });

  afterAll(async () => {
    await observer.close();
    await server.stop();
  });

  for (const { client, caughtBy } of controls) {
    test(`the expected checks fail for ${client.name}`, async () => {
      const isRelevant = (name: string) => caughtBy.length === 0 || caughtBy.includes(name);
      const failed = await failedChecks({ client, endpoint: server, observer }, isRelevant);
      expect(failed).toEqual(caughtBy);
    });
  }

  test('the expected checks fail for a Redlock client that uses only one server', async () => {
    const { host, port } = server;
    const endpoint = { host, port, db: 1 };
    const others = [2, 3].map((db) => ({ host, port, db }));
    const redlock = brokenRedlock('a Redlock client that uses only one server');
    const client = { ...redlock, open: (first: Endpoint) => redlock.open(first, ...others) };
    const caughtBy = [
      'a free lock is granted for the requested time',
      'a held lock cannot be acquired and keeps its owner',
      'two clients never hold the lock at the same time',
    ];
    const majority = await openObserver(endpoint, others);
    const context = { client, endpoint, observer: majority, isRedlock: true };
    expect(await failedChecks(context, (name) => caughtBy.includes(name))).toEqual(caughtBy);
    await majority.close();
  });

  test('detects two clients in the critical section, and tokens that do not increase', () => {
    const section = new CriticalSection();
    section.enter('first', 7);
    section.enter('second', 7);
    section.leave('second');
    section.enter('third', 6);
    expect(section.violations).toEqual([
      'second entered while first was inside',
      'second has token 7, which is not larger than 7',
      'third has token 6, which is not larger than 7',
    ]);
  });
});

describeBrokenOnCluster(
  brokenClient('a client that overwrites held locks', { overwrites: true }),
  'mutual exclusion',
);
describeBrokenOnCluster(
  brokenClient('a client that loses a release', { keepsFirstLock: true }),
  'lost releases',
);
describeBrokenInFailover(
  brokenClient('a client that overwrites held locks', { overwrites: true }),
  'two holders',
);
describeBrokenInFailover(
  brokenClient('a client that does not release', { keepsLock: true }),
  'a lock was left behind',
);

async function failedChecks(
  context: ContractContext,
  isRelevant: (name: string) => boolean,
): Promise<readonly string[]> {
  const failed: string[] = [];
  for (const check of contractOf(context.client)) {
    if (isRelevant(check.name) && (await fails(() => check.run(context)))) failed.push(check.name);
  }
  return failed;
}

async function fails(run: () => Promise<void>): Promise<boolean> {
  try {
    await run();
    return false;
  } catch {
    return true;
  }
}
