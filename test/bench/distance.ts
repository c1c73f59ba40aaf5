import { elapse, monotonicMs } from '../harness/elapse.ts';
import { eventually } from '../harness/eventually.ts';
import { LoopbackNetwork } from '../harness/loopback.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { median } from '../harness/statistics.ts';
import type { BenchOptions } from './options.ts';

/*
 * Nodes 1 and 2 share a site with the client, and node 3 is far away. An outage of that site lets
 * node 3 win an election. Only `--preferred-leaders` then brings leadership back.
 */

const distantId = 3;
const roundTripMs = 70;
/** With the setting, leadership must return within this time. */
const returnMsMax = 60_000;

type DistanceOptions = Pick<BenchOptions, 'rounds' | 'seconds'>;

/** Returns a table with a row for each round. */
export async function measureDistance(
  options: DistanceOptions,
): Promise<readonly (readonly string[])[]> {
  return [
    ['--preferred-leaders', 'leader', 'returned after s', 'locks', 'median ms', 'p99 ms'],
    // Node 3 keeps leading, so there is only one election to measure.
    ...(await measureCluster(undefined, { rounds: 1, seconds: options.rounds * options.seconds })),
    ...(await measureCluster('1,2', options)),
  ];
}

async function measureCluster(
  preferred: string | undefined,
  { rounds, seconds }: DistanceOptions,
): Promise<readonly (readonly string[])[]> {
  const network = await LoopbackNetwork.open({ nodeIds: [1, 2, 3], proxies: true, seed: 0 });
  network.slowNode(distantId, { delayMs: roundTripMs / 2, jitterMs: 0 });
  const args = preferred === undefined ? [] : ['--preferred-leaders', preferred];
  const group = await NodeGroup.start({ network, partitionCount: 1, args });
  try {
    const rows: string[][] = [];
    if (preferred !== undefined) await awaitReturn(group);
    for (let round = 0; round < rounds; round += 1) {
      const recoveredAtMs = await electDistantNode(group);
      const hasReturned = await awaitReturn(group);
      const returnSeconds = (monotonicMs() - recoveredAtMs) / 1000;
      const timesMs = await timeLocks(group, seconds);
      const p99Ms = timesMs[Math.floor(timesMs.length * 0.99)] ?? Number.NaN;
      rows.push([
        preferred ?? 'not set',
        `node ${await group.leader()}`,
        hasReturned ? returnSeconds.toFixed(1) : `not in ${returnMsMax / 1000}`,
        String(timesMs.length),
        ...[median(timesMs), p99Ms].map((ms) => ms.toFixed(1)),
      ]);
    }
    return rows;
  } finally {
    await group.stop();
  }
}

/**
 * Kills nodes 2 and 1, and restarts them. Node 2 misses a write, so only node 3 can win. A transfer
 * would be simpler, but it pins the leader.
 *
 * @returns the time at which the first of the two processes was started
 */
async function electDistantNode(group: NodeGroup): Promise<number> {
  await group.end(2, 'SIGKILL');
  await eventually('nodes 1 and 3 commit a write', returnMsMax, async () =>
    (await group.ask(1, 'SET', 'missed', 'write')) === 'OK' ? true : undefined,
  );
  await group.end(1, 'SIGKILL');
  const recoveredAtMs = monotonicMs();
  await group.start(2);
  await eventually('node 3 wins the election', returnMsMax, async () =>
    (await group.leader()) === distantId ? true : undefined,
  );
  await group.start(1);
  return recoveredAtMs;
}

/** @returns false if the time ran out */
async function awaitReturn(group: NodeGroup): Promise<boolean> {
  for (const deadlineMs = monotonicMs() + returnMsMax; monotonicMs() < deadlineMs;) {
    if ((await group.leader()) !== distantId) return true;
    await elapse(100);
  }
  return false;
}

/** Acquires and releases a lock through node 1. Returns the sorted times of the acquisitions. */
async function timeLocks(group: NodeGroup, seconds: number): Promise<readonly number[]> {
  const connection = await group.connect(1);
  const timesMs: number[] = [];
  for (const endMs = monotonicMs() + seconds * 1000; monotonicMs() < endMs;) {
    const startMs = performance.now();
    const token = await connection.send('KLOCK', 'lock', 'owner', '30000');
    timesMs.push(performance.now() - startMs);
    const released = await connection.send('KUNLOCK', 'lock', 'owner');
    if (released !== 1) throw new Error(`KLOCK returned ${token}, and KUNLOCK ${released}`);
  }
  connection.close();
  return timesMs.sort((left, right) => left - right);
}
