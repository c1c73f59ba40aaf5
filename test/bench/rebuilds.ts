import { mkdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { askOnce } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import { startServer } from '../harness/server-process.ts';
import { runRedisBenchmark } from './redis-benchmark.ts';
import { hashLockScript, scriptJob, setJob } from './target-trials.ts';

/*
 * If the shape of an object changes, optimized code keeps creating the old one, and V8 rebuilds
 * every such object. That happens only in some starts, and then takes a quarter of the time.
 */

/** More rebuilt objects per command than this are a fault. */
export const rebuildShareMax = 0.05;

const startCount = 3;
const requestCount = 60_000;
const warmupCount = 2;

/** Returns the highest number of rebuilt objects per command, in any start and load. */
export async function measureRebuilds(folder: string, build?: string): Promise<number> {
  await mkdir(folder, { recursive: true });
  const trace = join(folder, 'trace');
  const wrapper = ['sh', '-c', 'node=$1; shift; exec "$node" --trace-migration "$@" >"$0"', trace];
  const readCount = async (): Promise<number> =>
    (await readFile(trace, 'latin1')).split('[migrating]').length;
  const shares: number[] = [];
  for (let start = 0; start < startCount; start += 1) {
    const server = await startServer({ wrapper, ...(build && { build }) });
    try {
      await askOnce(server, ['SCRIPT', 'LOAD', hashLockScript], 10_000);
      for (const job of [setJob(16), scriptJob]) {
        await askOnce(server, ['FLUSHALL'], 10_000);
        const run = async (): Promise<void> => {
          await runRedisBenchmark({ ...job, port: server.port, requestCount });
          // Expiry changes shapes, too.
          await elapse(300);
        };
        for (let warmup = 0; warmup < warmupCount; warmup += 1) await run();
        const before = await readCount();
        await run();
        shares.push(((await readCount()) - before) / requestCount);
      }
    } finally {
      await server.stop();
    }
  }
  return Math.max(...shares);
}
