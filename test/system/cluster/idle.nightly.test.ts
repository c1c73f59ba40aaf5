import { existsSync } from 'node:fs';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { elapse } from '../../harness/elapse.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { checksRealTime } from '../../harness/real-time.ts';
import { type ProcessUsage, usageOf } from '../process-usage.ts';

const partitionCount = 16;
const procIsMissing = !existsSync('/proc/self/io');
const windowMs = 1_000;
/**
 * Each node leads a third of the partitions. In a second, it sends about 75 heartbeats and 75
 * replies, of 12 to 13 bytes, and up to 13 roll calls and 13 answers. A probe of the peer's clock
 * precedes each call, and is answered too. A node gets roll calls only after it has forwarded a
 * request, so the total is up to 6,200 bytes, depending on how the cluster has started.
 */
const idleBytesMax = 6_500;
/**
 * Messages to the same peer share frames. That makes 30 to 75 frames, depending on how the nodes'
 * ticks fall. A frame for each Raft message would make over 200.
 */
const idleWritesMax = 120;
/** Loose enough for a slow machine, but not for a busy loop. The benchmark has the real figure. */
const idleCpuMsMax = 150;

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount });
});

afterAll(async () => {
  await group.stop();
});

/** Measures all running nodes for a second, and returns the highest values. */
async function usedMost(): Promise<ProcessUsage> {
  const pids = group.running.map((id) => group.server(id).pid);
  const before = pids.map(usageOf);
  await elapse(windowMs);
  const used = pids.map(usageOf).map(({ cpuMs, writtenBytes, writeCount }, at) => ({
    cpuMs: cpuMs - (before[at]?.cpuMs ?? 0),
    writtenBytes: writtenBytes - (before[at]?.writtenBytes ?? 0),
    writeCount: writeCount - (before[at]?.writeCount ?? 0),
  }));
  return {
    cpuMs: Math.max(...used.map(({ cpuMs }) => cpuMs)),
    writtenBytes: Math.max(...used.map(({ writtenBytes }) => writtenBytes)),
    writeCount: Math.max(...used.map(({ writeCount }) => writeCount)),
  };
}

test.skipIf(procIsMissing)('an idle cluster sends few bytes and uses little CPU time', async () => {
  const isIdle = ({ cpuMs, writtenBytes, writeCount }: ProcessUsage): boolean =>
    (cpuMs < idleCpuMsMax || !checksRealTime) &&
    writtenBytes < idleBytesMax &&
    writeCount < idleWritesMax;
  // For a few seconds after startup, the nodes are busy writing to disk and compiling code.
  await expect.poll(usedMost, { timeout: 30_000 }).toSatisfy(isIdle);
  // Check the measurement: heartbeats never stop.
  expect((await usedMost()).writtenBytes).toBeGreaterThan(idleBytesMax / 3);
});
