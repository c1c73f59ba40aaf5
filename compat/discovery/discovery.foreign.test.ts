import { describe, expect, onTestFinished, test } from 'vitest';
import { Connection } from '../../test/harness/connection.ts';
import { canCutLinks } from '../../test/harness/loopback.ts';
import { type NodeFault, NodeGroup } from '../../test/harness/node-group.ts';
import { expectRealTimeBelow } from '../../test/harness/real-time.ts';
import { startServer } from '../../test/harness/server-process.ts';
import { targetKind } from '../harness/target.ts';
import {
  addUser,
  buildLibraries,
  type Mode,
  untilStarted,
  untilWorking,
  user,
  Worker,
} from './workers.ts';

/* Tests that libraries find a healthy node when theirs fails, as Sentinel and cluster clients. */

/** redis-py can only find the names in the setting. The others use a name that isn't there. */
const listedName = 'listed';
const settings = ['--sentinel-masters', `other,${listedName}`];
const testMsMax = 240_000;

const libraries = buildLibraries();

describe.skipIf(targetKind !== 'fencepost' || !canCutLinks)('finding a healthy node', () => {
  test('Sentinel clients work with a single node', { timeout: testMsMax }, async () => {
    const server = await startServer({ args: settings });
    onTestFinished(async () => void (await server.stop()));
    const connection = await Connection.open(server.port);
    await connection.send(...user);
    connection.close();
    const workers = await startWorkers('sentinel', [server.port]);
    expect(workers.flatMap(({ failures }) => failures)).toEqual([]);
  });

  test.for([
    { mode: 'sentinel', port: 'client', partitionCount: 1, node: 'leader', fault: 'killed' },
    { mode: 'sentinel', port: 'client', partitionCount: 1, node: 'leader', fault: 'cut off' },
    { mode: 'sentinel', port: 'Sentinel', partitionCount: 4, node: 'leader', fault: 'killed' },
    { mode: 'sentinel', port: 'Sentinel', partitionCount: 1, node: 'leader', fault: 'frozen' },
    { mode: 'cluster', port: 'client', partitionCount: 1, node: 'leader', fault: 'cut off' },
    { mode: 'cluster', port: 'client', partitionCount: 1, node: 'follower', fault: 'cut off' },
    { mode: 'cluster', port: 'client', partitionCount: 4, node: 'leader', fault: 'cut off' },
    { mode: 'cluster', port: 'client', partitionCount: 1, node: 'leader', fault: 'killed' },
    { mode: 'cluster', port: 'client', partitionCount: 1, node: 'leader', fault: 'frozen' },
  ] as const)(
    '$mode clients on the $port port recover if a $node is $fault ($partitionCount partitions)',
    { timeout: testMsMax },
    async ({ mode, port, partitionCount, node, fault }) => {
      const flagsOf = (spare: number) => [...settings, '--sentinel-port', String(spare)];
      const group = await NodeGroup.start({ isCuttable: true, partitionCount, flagsOf });
      onTestFinished(() => group.stop());
      await addUser(group);
      // Libraries prefer the first address, so the first node is the one that fails.
      const moveLeader = () =>
        group.ask(1, 'FENCEPOST', 'TRANSFER', '1', node === 'leader' ? '1' : '2');
      await moveLeader();
      const portOf = (id: number) => (port === 'client' ? group.portOf(id) : group.sparePortOf(id));
      const workers = await startWorkers(mode, group.ids.map(portOf), fault);
      // The start of the workers may have caused an election.
      await moveLeader();
      await untilWorking(workers, Date.now());
      await group.inject(fault, 1);
      const faultMs = Date.now();
      await untilWorking(workers, faultMs);
      const gaps = workers.map((each) => `${each.name} ${each.longestGapMs(faultMs)} ms`);
      console.log(`longest gaps: ${gaps.join(', ')}`);
      for (const worker of workers)
        expectRealTimeBelow(worker.longestGapMs(faultMs), worker.gapMsMax);
      const released = new Map(
        workers.flatMap(({ name, releasedKeys }) => releasedKeys.map((key) => [key, name])),
      );
      // One EXISTS can't name the keys of several partitions.
      const held = (await group.ask(2, 'KEYS', '*')) as string[];
      const lost = held
        .filter((key) => released.has(key))
        .map(async (key) => [released.get(key), await group.ask(2, 'KHISTORY', key)]);
      expect(await Promise.all(lost)).toEqual([]);
    },
  );
});

async function startWorkers(
  mode: Mode,
  ports: readonly number[],
  fault?: NodeFault,
): Promise<readonly Worker[]> {
  const workers: Worker[] = [];
  for (const library of libraries) {
    const { name, modes, misses } = library;
    if (!modes.includes(mode) || misses?.[mode]?.some((each) => each === fault)) continue;
    const masterName = name === 'redis-py' ? listedName : `master-${workers.length}`;
    workers.push(new Worker(library, { mode, ports, masterName }));
  }
  await untilStarted(workers);
  return workers;
}
