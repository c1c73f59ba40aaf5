import { cp, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { askOnce } from '../harness/connection.ts';
import { expectRealTimeBelow } from '../harness/real-time.ts';
import { median } from '../harness/statistics.ts';
import { numberFromEnvironment, seedOf } from '../seed.ts';
import type { Cluster } from './cluster.ts';
import { type Fault, getFault } from './faults.ts';
import type { ChaosOptions } from './options.ts';
import { untilServed } from './recovery.ts';
import { runChaos } from './run.ts';
import { concludeFrom, describeVerdict } from './verdict.ts';

/*
 * Runs `npm run chaos` with repeated restarts, and a negative control, which must report
 * violations. The stage `chaos` runs the other faults.
 */

const restarts = numberFromEnvironment('FENCEPOST_RESTARTS', 10);
/** The median is usually below three seconds. The margin allows for slow machines. */
const medianRecoveryMsMax = 12_000;

let folder = '';
beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'fencepost-chaos-test-'));
});
afterAll(async () => {
  await rm(folder, { recursive: true, force: true });
});

function optionsWith(given: Partial<ChaosOptions>): ChaosOptions {
  const usual = { minutes: 1, nodes: 3, partitions: 4, lanes: 12, loopback: false };
  return { ...usual, seed: seedOf(), faults: [getFault('kill')], ...given };
}

const tell = (line: string): void => {
  process.stderr.write(`${line}\n`);
};

test(`every partition becomes available again after each of ${restarts} restarts`, {
  timeout: 60_000 + restarts * 30_000,
}, async () => {
  const unlimited = { minutes: Number.POSITIVE_INFINITY, rounds: restarts };
  const options = optionsWith({ ...unlimited, lanes: 6, faults: [getFault('restart')] });
  const verdict = await runChaos(options, tell);
  tell(`${describeVerdict(verdict)}\n${verdict.logs}`);
  expect(verdict.violations).toEqual([]);
  expect(concludeFrom(verdict)).toBe('passed');
  expectRealTimeBelow(median(verdict.recoveries.map(({ ms }) => ms)), medianRecoveryMsMax);
});

test('negative control: resetting all disks to an earlier state causes violations', {
  timeout: 120_000,
}, async () => {
  const verdict = await runChaos(optionsWith({ minutes: 0.4, faults: [resetDisks()] }), tell);
  expect(concludeFrom(verdict)).toBe('failed');
  expect(verdict.violations.join('\n')).toContain('nothing explains');
});

/**
 * Returns a fault that copies all disks the first time it runs, and restores these copies each time
 * after that.
 */
function resetDisks(): Fault {
  let hasCopy = false;
  const copyOf = (nodeId: number): string => join(folder, `copy-${nodeId}`);
  const copyOrRestore = async ({ nodes }: Cluster): Promise<void> => {
    for (const { place, volume } of nodes.values()) {
      if (hasCopy) {
        await rm(volume.folder, { recursive: true });
        await cp(copyOf(place.nodeId), volume.folder, { recursive: true });
      } else {
        await cp(volume.folder, copyOf(place.nodeId), { recursive: true });
      }
    }
    hasCopy = true;
  };
  return {
    name: 'reset-disks',
    summary: 'kill -9 all nodes, and reset their disks to an earlier state',
    keepsMajority: false,
    run: async ({ cluster }) => {
      await cluster.end(cluster.nodeIds, 'SIGKILL');
      await copyOrRestore(cluster);
      await cluster.start(cluster.nodeIds);
      // The copies begin a recovery period, which would refuse the lanes' locks for an hour.
      await untilServed(cluster, cluster.partitionCount);
      for (const place of cluster.places) {
        await askOnce(place, ['FENCEPOST', 'END-RECOVERY'], 10_000);
      }
    },
  };
}
