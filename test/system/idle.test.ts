import { existsSync } from 'node:fs';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { elapse } from '../harness/elapse.ts';
import { eventually } from '../harness/eventually.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { checksRealTime } from '../harness/real-time.ts';
import { type ProcessUsage, usageOf } from './process-usage.ts';

const partitionCount = 16;
const procIsMissing = !existsSync('/proc/self/io');
const windowMs = 1_000;
/**
 * Each node leads a third of the partitions. In a second, it sends about 75 heartbeats and 75
 * replies, of 12 to 13 bytes. Messages to the same peer share frames, so the total is about 2,300
 * bytes. If every message had its own frame, it would be 3,300 bytes.
 */
const idleBytesMax = 3_000;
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
  const used = pids.map(usageOf).map(({ cpuMs, writtenBytes }, at) => ({
    cpuMs: cpuMs - (before[at]?.cpuMs ?? 0),
    writtenBytes: writtenBytes - (before[at]?.writtenBytes ?? 0),
  }));
  return {
    cpuMs: Math.max(...used.map(({ cpuMs }) => cpuMs)),
    writtenBytes: Math.max(...used.map(({ writtenBytes }) => writtenBytes)),
  };
}

test.skipIf(procIsMissing)('an idle cluster sends few bytes and uses little CPU time', async () => {
  // For a few seconds after startup, the nodes are busy writing to disk and compiling code.
  const { writtenBytes } = await eventually('the nodes are idle', 30_000, async () => {
    const used = await usedMost();
    const isCalm = used.cpuMs < idleCpuMsMax || !checksRealTime;
    return isCalm && used.writtenBytes < idleBytesMax ? used : undefined;
  });
  // Check the measurement: heartbeats never stop.
  expect(writtenBytes).toBeGreaterThan(idleBytesMax / 3);
});
