import { afterAll, describe, expect, onTestFinished, test } from 'vitest';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { lacks } from '../../test/harness/requirements.ts';
import { placeHosts, startHaproxy } from '../harness/haproxy.ts';
import { targetKind } from '../harness/target.ts';
import {
  addUser,
  buildLibraries,
  type Mode,
  untilStarted,
  untilWorking,
  Worker,
} from './workers.ts';

/*
 * One cluster with the default settings serves clients of HAProxy, Sentinel clients and a cluster
 * client at once, while node 1 fails for good. Prints the figures of docs/use/connect.md.
 */

interface Outage {
  readonly gapMs: number;
  readonly failedCount: number;
  readonly leftCount: number;
}

const modesByLibrary: Readonly<Record<string, readonly Mode[]>> = {
  ioredis6: ['balancer', 'sentinel'],
  redis6: ['balancer', 'sentinel'],
  'redis-py': ['balancer', 'sentinel', 'cluster'],
  'go-redis': ['balancer', 'sentinel'],
  'go-redis FailoverCluster': ['sentinel'],
  Redisson: ['balancer', 'sentinel'],
};
const timeoutMs = 5_000;
const cases = (['killed', 'frozen', 'stopped'] as const).flatMap((fault) =>
  (['leader', 'follower'] as const).map((role) => ({ fault, role })),
);
const canRun = targetKind === 'fencepost' && process.platform === 'linux' && !lacks('haproxy');
const libraries = canRun ? buildLibraries() : [];
/** By library and mode, and then by fault. */
const outages: Record<string, Record<string, readonly Outage[]>> = {};

describe.skipIf(!canRun)('balancer, Sentinel and cluster clients of one default cluster', () => {
  afterAll(printOutages);

  test.for(cases)('recover if a $role is $fault', { timeout: 240_000 }, async ({ fault, role }) => {
    const flagsOf = (port: number) => ['--http-port', String(port)];
    const group = await NodeGroup.start({ partitionCount: 1, flagsOf });
    onTestFinished(() => group.stop());
    await addUser(group);
    const balancer = await startHaproxy(group);
    onTestFinished(async () => void (await balancer.process.end('SIGKILL')));
    await placeHosts(balancer, [1]);
    const workers = startWorkers(group, balancer.hostPorts.slice(0, 1));
    await untilStarted(workers);
    // If node 2 takes over from node 1, it keeps naming node 1 to go-redis and node-redis.
    for (const leader of role === 'leader' ? ['1'] : ['1', '2']) {
      await expect.poll(() => group.ask(1, 'FENCEPOST', 'TRANSFER', 'ALL', leader)).toBe('OK');
      await untilWorking(workers, Date.now());
    }
    const leftBefore = await readLeftKeys(group, workers);
    for (const { failures } of workers) failures.length = 0;

    const faultMs = Date.now();
    await (fault === 'stopped' ? group.end(1, 'SIGTERM') : group.inject(fault, 1));
    await untilWorking(workers, Date.now());
    const left = (await readLeftKeys(group, workers)).filter((key) => !leftBefore.includes(key));
    for (const worker of workers) {
      const released = left.filter((key) => worker.releasedKeys.includes(key));
      expect(released, worker.name).toEqual([]);
      record(worker, fault, {
        gapMs: worker.longestGapMs(faultMs),
        failedCount: worker.failures.length,
        leftCount: left.filter((key) => worker.owns(key)).length,
      });
    }
  });
});

function startWorkers(group: NodeGroup, balancerPorts: readonly number[]): readonly Worker[] {
  const portListsOf = (name: string, mode: Mode): readonly (readonly number[])[] => {
    if (mode === 'balancer') return [balancerPorts];
    const all = group.ids.map((id) => group.portOf(id));
    // These libraries use one Sentinel: one worker's fails, and the other's survives. go-redis
    // would choose any Sentinel of a list, so it gets only one, and discovers the others.
    if (name.startsWith('go-redis')) return [all.slice(0, 1), all.slice(1, 2)];
    return name === 'redis6' ? [all, [...all.slice(1), group.portOf(1)]] : [all];
  };
  return libraries.flatMap((library) =>
    library.modes
      .filter((mode) => modesByLibrary[library.name]?.includes(mode))
      .flatMap((mode) => portListsOf(library.name, mode).map((ports) => ({ mode, ports })))
      .map((setup) => new Worker(library, { ...setup, masterName: 'mymaster', timeoutMs })),
  );
}

/** Returns the locks that stay held although their workers have continued with other locks. */
async function readLeftKeys(group: NodeGroup, workers: readonly Worker[]): Promise<string[]> {
  const readKeys = async () => (await group.ask(2, 'KEYS', '*')) as string[];
  const held = await readKeys();
  await untilWorking(workers, Date.now(), { count: 1 });
  return (await readKeys()).filter((key) => held.includes(key));
}

function record({ name, mode }: Worker, fault: string, outage: Outage): void {
  const title = `${mode}: ${name}`;
  outages[title] = { ...outages[title], [fault]: [...(outages[title]?.[fault] ?? []), outage] };
}

function printOutages(): void {
  const rows = Object.entries(outages).map(([title, byFault]) => {
    const cells = Object.entries(byFault).map(([fault, all]) => {
      const worst = (figure: keyof Outage) => Math.max(...all.map((outage) => outage[figure]));
      const seconds = (worst('gapMs') / 1_000).toFixed(1);
      return `${fault} ${seconds} s / ${worst('failedCount')} / ${worst('leftCount')}`;
    });
    return [title, ...cells].join(' | ');
  });
  console.log(['longest gap / failed attempts / locks left', ...rows.sort()].join('\n'));
}
