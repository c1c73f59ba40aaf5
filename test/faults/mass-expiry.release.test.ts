import { afterAll, beforeAll, expect, type TestContext, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { checksRealTime, expectRealTimeBelow } from '../harness/real-time.ts';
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

test("100,000 leases that expire within one second don't block the event loop", async ({
  skip,
}) => {
  const stalls: number[] = [];
  while (stalls.length < attemptsMax && Math.min(...stalls) >= stallMsMax) {
    stalls.push(await worstPingWhileLeasesEnd(skip));
  }
  process.stderr.write(
    `mass expiry: slowest PING ${stalls.map((ms) => ms.toFixed(1)).join()} ms\n`,
  );
  expectRealTimeBelow(Math.min(...stalls), stallMsMax);
  skip(!checksRealTime, 'all leases expired, but only the stage timing bounds the stall');
}, 120_000);

/** Acquires all leases. Returns the latency of the slowest PING until all of them have expired. */
async function worstPingWhileLeasesEnd(skip: TestContext['skip']): Promise<number> {
  const client = await Connection.open(server.port);
  const firstEndMs = Date.now() + leadMs;
  for (let start = 0; start < leaseCount; start += batchSize) {
    const requests = Array.from({ length: batchSize }, (_, at) => {
      const endMs = firstEndMs + ((start + at) % 1_000);
      return ['SET', `mass:${start + at}`, 'owner', 'NX', 'PXAT', String(endMs)];
    });
    const replies = await client.sendAll(requests);
    expect(replies.every((reply) => reply === 'OK')).toBe(true);
  }
  const heldCount = await client.send('DBSIZE');
  const isLate = Date.now() >= firstEndMs;
  if (isLate) client.close();
  skip(isLate, 'the machine was too slow to acquire all leases before the first one expired');
  expect(heldCount).toBe(leaseCount);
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
  client.close();
  return worstMs;
}
