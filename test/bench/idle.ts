import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { groupOf, startFencepostGroup, type TargetGroup } from './cluster-target.ts';
import type { LoadClient } from './load-client.ts';
import { cpuMsOf } from './target.ts';

export interface IdleResult {
  readonly partitions: number;
  readonly leases: number;
  readonly seconds: number;
  /** CPU use of each node right after the leases were acquired. */
  readonly nodeCpuFirst: readonly (number | undefined)[];
  /** CPU use of each node later, when the runtime has finished compiling and collecting garbage. */
  readonly nodeCpu: readonly (number | undefined)[];
}

/** The idle cluster has many partitions and held leases, but gets no requests. */
const partitions = 64;
const leases = 10_000;
/** Gives the cluster time to write checkpoints. */
const settleMs = 5_000;
/** Pause between the two measurements, per second of measuring time. */
const restPerSecondMs = 2_000;

/** Measures the CPU use of an idle three-node cluster with held leases. */
export async function measureIdle(
  seconds: number,
  folder: string,
  client: LoadClient,
  progress: (line: string) => void,
): Promise<IdleResult> {
  const root = join(folder, 'idle');
  await mkdir(root, { recursive: true });
  const group = await startFencepostGroup(root, partitions);
  try {
    progress(`idle: ${seconds} s with ${partitions} partitions and ${leases} leases`);
    await client.fill({ port: group.place(1).port, count: leases });
    await elapse(settleMs);
    const { members } = groupOf(group);
    const nodeCpuFirst = await measureCpu(members, seconds);
    await elapse(seconds * restPerSecondMs);
    const nodeCpu = await measureCpu(members, seconds);
    return { partitions, leases, seconds, nodeCpuFirst, nodeCpu };
  } finally {
    await group.stop();
  }
}

/** Measures the CPU use of these processes for the given time. */
export async function measureCpu(
  members: TargetGroup['members'],
  seconds: number,
): Promise<readonly (number | undefined)[]> {
  const before = await Promise.all(members.map(cpuMsOf));
  const startedAtMs = performance.now();
  await elapse(seconds * 1_000);
  const elapsedMs = performance.now() - startedAtMs;
  const after = await Promise.all(members.map(cpuMsOf));
  return after.map((cpuMs, place) => {
    const start = before[place];
    return cpuMs === undefined || start === undefined ? undefined : (cpuMs - start) / elapsedMs;
  });
}

async function elapse(ms: number): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, ms));
}
