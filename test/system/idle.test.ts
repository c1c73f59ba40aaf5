import { existsSync, readFileSync } from 'node:fs';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { elapse } from '../harness/elapse.ts';
import { eventually } from '../harness/eventually.ts';
import { NodeGroup } from '../harness/node-group.ts';

const partitionCount = 16;
const procIsMissing = !existsSync('/proc/self/io');
const windowMs = 1_000;
/**
 * Each node leads a third of the partitions. In a second, it sends about 75 heartbeats and 75
 * replies, of 12 to 13 bytes. Messages to the same peer share frames, so the total is about 2,300
 * bytes. If every message had its own frame, it would be 3,300 bytes.
 */
const idleBytesMax = 3_000;

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount });
});

afterAll(async () => {
  await group.stop();
});

/** Returns the bytes that a process has written to files and sockets (proc(5)). */
function bytesWrittenBy(pid: number): number {
  return Number(/^wchar: (\d+)$/m.exec(readFileSync(`/proc/${pid}/io`, 'latin1'))?.[1]);
}

/** Measures all running nodes for a second, and returns the highest value. */
async function mostBytesWritten(): Promise<number> {
  const pids = group.running.map((id) => group.server(id).pid);
  const before = pids.map(bytesWrittenBy);
  await elapse(windowMs);
  return Math.max(...pids.map((pid, at) => bytesWrittenBy(pid) - (before[at] ?? 0)));
}

// Its CPU time depends on the machine, so `npm run bench -- --cluster --idle 10` measures that.
test.skipIf(procIsMissing)('an idle cluster sends few bytes', async () => {
  // For a few seconds after startup, the nodes are busy writing to disk.
  const writtenBytes = await eventually('the nodes are idle', 30_000, async () => {
    const bytes = await mostBytesWritten();
    return bytes < idleBytesMax ? bytes : undefined;
  });
  // Check the measurement: heartbeats never stop.
  expect(writtenBytes).toBeGreaterThan(idleBytesMax / 3);
});
