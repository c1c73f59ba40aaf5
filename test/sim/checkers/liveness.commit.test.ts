import { expect, test } from 'vitest';
import type { World } from '../world/world.ts';
import { probe } from './liveness.ts';
import { LoginChecker } from './login-checker.ts';

/** Probes a group that commits an entry in every tick, and whose replica applies it later. */
function probeWithLag(lagTicks: number, openRequest?: readonly string[]): Promise<void> {
  const group = { partition: 0, committedIndex: 0 };
  const replica = { appliedIndex: 0, keyspace: {} };
  const world = {
    profile: { tickMs: 1, queueClientCount: 0 },
    groups: [group],
    roster: { of: () => [{ nodeId: 1, process: { partitions: [replica] } }] },
    book: { keysOf: () => [] },
    collections: { finish: () => undefined },
    pipelines: { finish: () => undefined },
    probeKeys: () => [],
    findOpenRequest: () => openRequest,
    isCalm: true,
    stopClients: () => undefined,
    scheduler: { nowMicros: 0 },
    logins: new LoginChecker(() => 0),
    asyncWaits: { settle: () => undefined },
  };
  return probe(world as unknown as World, (ms) => {
    group.committedIndex += ms;
    replica.appliedIndex = group.committedIndex - lagTicks;
    return Promise.resolve();
  });
}

test.each([0, 1, 20])('a replica may apply new commits %i ticks later', async (lagTicks) => {
  await expect(probeWithLag(lagTicks)).resolves.toBeUndefined();
});

test('a replica that lags further behind is a violation', async () => {
  await expect(probeWithLag(21)).rejects.toThrow('node 1, partition 0 has applied 599 of 600');
});

test('a request that is still open at the end is a violation', async () => {
  await expect(probeWithLag(0, ['GET', 'k'])).rejects.toThrow('no request hangs: GET k');
});
