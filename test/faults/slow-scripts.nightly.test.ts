import { afterAll, beforeAll, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { monotonicMs } from '../harness/elapse.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';
import { median } from '../harness/statistics.ts';

/*
 * Clients that run slow scripts wait for each other, but other clients wait for at most one script.
 * The tests compare only latencies from the same run, so the speed of the machine doesn't matter.
 */

let server: ServerProcess;
beforeAll(async () => {
  server = await startServer();
});
afterAll(async () => {
  await server.stop();
});

const crowdSize = 15;
const measuredCount = 20;

/**
 * Returns how many times longer a crowd of clients waits for the replies to `request` than another
 * client waits for a lock.
 */
async function advantageOver(request: readonly string[]): Promise<number> {
  const crowd = await Promise.all(
    Array.from({ length: crowdSize }, () => Connection.open(server.port)),
  );
  const client = await Connection.open(server.port);
  const crowdMs: number[] = [];
  const clientMs: number[] = [];
  let isOver = false;
  const running = crowd.map(async (connection) => {
    while (!isOver) crowdMs.push(await timed(connection, request));
  });
  while (clientMs.length < measuredCount || crowdMs.length < 2 * crowdSize) {
    clientMs.push(await timed(client, ['SET', 'lock', 'me', 'PX', '60000']));
  }
  isOver = true;
  await Promise.all(running);
  for (const connection of [client, ...crowd]) connection.close();
  return median(crowdMs) / median(clientMs);
}

async function timed(connection: Connection, request: readonly string[]): Promise<number> {
  const startMs = monotonicMs();
  await connection.send(...request);
  return monotonicMs() - startMs;
}

test('a client waits for at most one slow script, even if many clients run them', async () => {
  expect(await advantageOver(['EVAL', 'while true do end', '0'])).toBeGreaterThan(4);
}, 120_000);

test('if all clients acquire locks, they wait about equally long', async () => {
  expect(await advantageOver(['SET', 'other', 'me', 'PX', '60000'])).toBeLessThan(4);
}, 120_000);
