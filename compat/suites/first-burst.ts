import { randomUUID } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { NodeGroup } from '../../test/harness/node-group.ts';
import type { LockClient } from '../adapters/lock-client.ts';
import { targetArgs, targetKind } from '../harness/target.ts';

/*
 * A busy service starts: thousands of callers share one new client, and the nodes don't know its
 * scripts. The test counts commits, because a busy machine changes the time, but hardly that count.
 */

export interface BurstOptions {
  readonly callerCount?: number;
  /** Set for a negative control, which must fail with this message. */
  readonly failure?: string;
}

/** No lease expires and no call times out during a test. */
const patienceMs = 300_000;
/** A client whose commands stall the pipeline needs at least one commit for each caller. */
const commitsPerCallerMax = 0.25;

export function describeFirstBurst(client: LockClient, options: BurstOptions = {}): void {
  const { callerCount = 2_000, failure } = options;
  const title = `${client.name} ${client.version} starts ${callerCount} callers`;
  describe.skipIf(targetKind !== 'fencepost')(title, () => {
    let group: NodeGroup;

    beforeAll(async () => {
      group = await NodeGroup.start({ partitionCount: 1, args: targetArgs });
    });

    afterAll(() => group?.stop());

    const outcome =
      failure === undefined ? 'they share commits, and leave no lock' : `fails with "${failure}"`;
    test.for(['follower', 'leader'] as const)(
      `on the %s: ${outcome}`,
      { timeout: patienceMs },
      async (role) => {
        const burst = checkBurst(group, client, { role, callerCount });
        await (failure === undefined ? burst : expect(burst).rejects.toThrow(failure));
      },
    );
  });
}

interface Burst {
  readonly role: 'follower' | 'leader';
  readonly callerCount: number;
}

async function checkBurst(
  group: NodeGroup,
  client: LockClient,
  { role, callerCount }: Burst,
): Promise<void> {
  const leader = await group.leader();
  const { host, port } = group.server(role === 'leader' ? leader : (leader % 3) + 1);
  expect(await group.ask(leader, 'SCRIPT', 'FLUSH')).toBe('OK');
  const session = await client.open({ host, port, timeoutMs: patienceMs });
  onTestFinished(() => session.close());
  const prefix = `burst:${randomUUID()}`;

  const commitsBefore = await countCommits(group, leader);
  const callers = Array.from({ length: callerCount }, async (_, at) => {
    const held = await session.tryAcquire(`${prefix}:${at}`, patienceMs);
    return held !== undefined && (await held.release()) !== false;
  });
  const failures = (await Promise.all(callers)).filter((hasSucceeded) => !hasSucceeded);
  const commitCount = (await countCommits(group, leader)) - commitsBefore;

  expect(failures.length, 'callers that could not acquire or release').toBe(0);
  expect(await group.ask(leader, 'KEYS', `*${prefix}*`), 'leftover locks').toEqual([]);
  expect(commitCount, 'commits').toBeLessThan(callerCount * commitsPerCallerMax);
}

async function countCommits(group: NodeGroup, id: number): Promise<number> {
  const replicas = await group.replicas(id);
  return replicas.reduce((sum, { commit }) => sum + commit, 0);
}
