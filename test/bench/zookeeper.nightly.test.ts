import { execFileSync } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { elapse } from '../harness/elapse.ts';
import { lacks } from '../harness/requirements.ts';
import { portsOf, type TargetGroup } from './cluster-target.ts';
import { PairNames } from './pair-load.ts';
import { runZooKeeper, ZooKeeperClient } from './zookeeper-load.ts';
import { findMode, findZooKeeperProblem, startZooKeeperGroup } from './zookeeper-target.ts';

describe.skipIf(lacks('java', findZooKeeperProblem)).each([
  { nodeCount: 1, modes: ['standalone'], listenerCount: 1 },
  // Each node listens for clients and for elections, and the leader also for its followers.
  { nodeCount: 3, modes: ['follower', 'follower', 'leader'], listenerCount: 7 },
])('ZooKeeper with a node count of $nodeCount', ({ nodeCount, modes, listenerCount }) => {
  let folder: string;
  let group: TargetGroup;

  beforeAll(async () => {
    folder = await mkdtemp(join(tmpdir(), 'fencepost-zookeeper-'));
    group = await startZooKeeperGroup({ folder, nodeCount, heapMibMax: 64 });
  }, 150_000);

  afterAll(async () => {
    await group?.stop();
    await rm(folder, { recursive: true, force: true });
  });

  const run = (clients: number) =>
    runZooKeeper({ ports: portsOf(group), clients, firstClient: 0, warmupMs: 0, measureMs: 100 });

  async function openOnLastNode(): Promise<ZooKeeperClient> {
    const client = await ZooKeeperClient.open(portsOf(group).at(-1) ?? 0);
    onTestFinished(() => client.close());
    return client;
  }

  test('the nodes form one group, and listen only on loopback', async () => {
    expect((await Promise.all(portsOf(group).map(findMode))).sort()).toEqual(modes);
    const addresses = execFileSync('ss', ['-Hltnp'], { encoding: 'utf8' })
      .split('\n')
      .filter((line) => group.members.some(({ pid }) => line.includes(`pid=${pid},`)))
      .map((line) => line.split(/\s+/)[3]);
    expect(addresses).toEqual(Array(listenerCount).fill(expect.stringContaining('127.0.0.1')));
  });

  test('the load fails on a held lock, and runs once its session has closed', async () => {
    const holder = await openOnLastNode();
    await holder.create(`/${new PairNames(0).next().key}`);
    await expect(run(1)).rejects.toThrow('refused create: NodeExists');
    await holder.close();
    expect((await run(3)).pairCount).toBeGreaterThan(0);
  });

  test('callers can share a session', async () => {
    const job = { ports: portsOf(group), firstClient: 0, warmupMs: 0, measureMs: 100 };
    const { pairCount } = await runZooKeeper({ ...job, clients: 100, connections: 2 });
    expect(pairCount).toBeGreaterThanOrEqual(50);
  });

  test('the recipe makes a second client wait until the holder releases', async () => {
    const [holder, waiter] = [await openOnLastNode(), await openOnLastNode()];
    await holder.ensureParent('/queue');
    const held = await holder.lock('/queue');
    const waiting = waiter.lock('/queue');
    expect(await Promise.race([waiting, elapse(300)])).toBeUndefined();
    await holder.delete(held);
    await waiter.delete(await waiting);
  });

  test('a lock can be released only once', async () => {
    const client = await openOnLastNode();
    await client.create('/once');
    await client.delete('/once');
    await expect(client.delete('/once')).rejects.toThrow('refused delete: NoNode');
  });
});
