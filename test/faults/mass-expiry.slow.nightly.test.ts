import { afterAll, beforeAll, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { untilInTime } from '../harness/in-time.ts';
import { expectRealTimeBelow } from '../harness/real-time.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

const leaseCount = 100_000;
const batchSize = 1_000;
/** How much time there is to acquire all leases before the first one expires. */
const leadMs = 10_000;
const stallMsMax = 100;
/** One fast attempt is enough, because other tests can slow the machine down. */
const attemptsMax = 3;

let server: ServerProcess;
beforeAll(async () => {
  server = await startServer();
});
afterAll(async () => {
  await server.stop();
});

test("100,000 leases that expire within one second don't block the event loop", async () => {
  const stalls: number[] = [];
  while (stalls.length < attemptsMax && Math.min(...stalls) >= stallMsMax) {
    const client = await Connection.open(server.port);
    await untilInTime(async (attempt) => {
      const firstEndMs = Date.now() + attempt * leadMs;
      if (!(await acquireAll(client, firstEndMs))) {
        return { tooSlow: 'the first lease expired before the last one was acquired' };
      }
      stalls.push(await worstPingWhileLeasesEnd(client, firstEndMs));
      return undefined;
    });
    client.close();
  }
  process.stderr.write(
    `mass expiry: slowest PING ${stalls.map((ms) => ms.toFixed(1)).join()} ms\n`,
  );
  expectRealTimeBelow(Math.min(...stalls), stallMsMax);
}, 300_000);

/** Acquires all leases. Returns false if that took until the first one expired. */
async function acquireAll(client: Connection, firstEndMs: number): Promise<boolean> {
  await client.send('FLUSHALL');
  for (let start = 0; start < leaseCount; start += batchSize) {
    const requests = Array.from({ length: batchSize }, (_, at) => {
      const endMs = firstEndMs + ((start + at) % 1_000);
      return ['SET', `mass:${start + at}`, 'owner', 'NX', 'PXAT', String(endMs)];
    });
    const replies = await client.sendAll(requests);
    expect(replies.every((reply) => reply === 'OK')).toBe(true);
  }
  const heldCount = await client.send('DBSIZE');
  if (Date.now() >= firstEndMs) return false;
  expect(heldCount).toBe(leaseCount);
  return true;
}

/** Returns the latency of the slowest PING until all leases have expired. */
async function worstPingWhileLeasesEnd(client: Connection, firstEndMs: number): Promise<number> {
  await elapse(firstEndMs - Date.now() - 200);
  let worstMs = 0;
  let count: unknown = leaseCount;
  while (count !== 0) {
    const sentAtMs = monotonicMs();
    await client.send('PING');
    worstMs = Math.max(worstMs, monotonicMs() - sentAtMs);
    count = await client.send('DBSIZE');
    await elapse(2);
  }
  return worstMs;
}
