import { afterAll, beforeAll, expect, test } from 'vitest';
import {
  ClusterDownError,
  FencepostClient,
  type Lock,
  LockTimeoutError,
} from '../../../src/index.ts';
import { elapse, monotonicMs } from '../../harness/elapse.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { Prng } from '../../harness/prng.ts';
import { seedOf } from '../../seed.ts';

/** `CLIENT_SECONDS=600` runs the test for ten minutes. */
const seconds = Number(process.env.CLIENT_SECONDS ?? 20);
const lockNames = ['a', 'b', 'c', 'd'];
const workersPerLock = 3;
const ttlMs = 10_000;

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ args: ['--maxmemory', '100mb'] });
});

afterAll(() => group.stop());

test(
  'no lock is lost, held twice or orphaned while nodes crash and pause',
  async () => {
    const nodes = [1, 2, 3].map((id) => `127.0.0.1:${group.place(id).port}`);
    const endMs = monotonicMs() + seconds * 1_000;
    const prng = new Prng(seedOf());
    const holders = new Map<string, Lock>();
    const problems: string[] = [];
    let [grantCount, timeoutCount] = [0, 0];

    const work = async (name: string) => {
      const client = new FencepostClient({ nodes });
      while (monotonicMs() < endMs) {
        try {
          const lock = await client.acquire(name, { ttlMs, waitMs: 8_000 });
          grantCount += 1;
          if ((holders.get(name)?.trustedMs ?? 0) > 0) problems.push(`${name} has two holders`);
          holders.set(name, lock);
          // One lock is held for longer than its time to live.
          await elapse(name === 'a' ? 1.5 * ttlMs : prng.below(100));
          if (lock.signal.aborted) problems.push(String(lock.signal.reason));
          if (holders.get(name) !== lock) problems.push(`${name} has another holder`);
          holders.delete(name);
          if (!(await lock.release())) problems.push(`${name} was lost before its release`);
        } catch (failure) {
          // The other locks are only held briefly, so a timeout means that one was orphaned.
          if (failure instanceof LockTimeoutError && name === 'a') timeoutCount += 1;
          else problems.push(String(failure));
        }
      }
      await client.close();
    };

    const disturb = async () => {
      for (let round = 0; monotonicMs() < endMs; round += 1) {
        const id = 1 + prng.below(3);
        if (round % 2 === 0) {
          await group.end(id, 'SIGKILL');
          await group.start(id);
        } else {
          group.server(id).signal('SIGSTOP');
          await elapse(2_500);
          group.server(id).signal('SIGCONT');
        }
        await elapse(2_500);
      }
    };

    const workers = lockNames.flatMap((name) => Array.from({ length: workersPerLock }, () => name));
    await Promise.all([disturb(), ...workers.map(work)]);
    // A node that was suspended may just have granted a lock to a client that no longer waits.
    await elapse(2_000);
    const client = new FencepostClient({ nodes });
    const orphans: string[] = [];
    for await (const { name, owner } of client.list()) orphans.push(`${name} of ${owner}`);
    await client.close();
    console.log(`${grantCount} grants, ${timeoutCount} timeouts`);
    expect({ problems, orphans }).toEqual({ problems: [], orphans: [] });
    expect(grantCount).toBeGreaterThan(seconds);
  },
  (seconds + 60) * 1_000,
);

test('without a majority, the client reports that the cluster is down', async () => {
  const client = new FencepostClient({ nodes: [`127.0.0.1:${group.place(1).port}`] });
  await Promise.all([group.end(2, 'SIGKILL'), group.end(3, 'SIGKILL')]);
  const acquired = client.acquire('a', { ttlMs, waitMs: 10_000 });
  await expect(acquired).rejects.toThrow(ClusterDownError);
  await client.close();
});
