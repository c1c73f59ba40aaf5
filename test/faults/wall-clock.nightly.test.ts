import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { fakeTimeEnvironment, setFakeTime } from '../harness/fake-time.ts';
import { untilInTime } from '../harness/in-time.ts';
import { parseHolder } from '../harness/lease-commands.ts';
import { expectRealTimeBelow } from '../harness/real-time.ts';
import { lacks } from '../harness/requirements.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/* libfaketime changes only the wall clock, not the monotonic clock. */

const hourSeconds = 3_600;
/** The server counts in whole milliseconds, and follows the wall clock with a small error. */
const slackMs = 50;

let folder = '';
beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'fencepost-clock-'));
});
afterAll(async () => {
  await rm(folder, { recursive: true, force: true });
});

describe.skipIf(lacks('faketime'))('a wall clock that jumps', () => {
  test.for<[string, number]>([
    ['one hour forward', hourSeconds],
    ['one hour back', -hourSeconds],
  ])("jumping %s doesn't change any lease", ([, offsetSeconds]) =>
    untilInTime(async () => {
      await setFakeTime(offsetFile(), 0);
      const server = await startUnderFakeTime();
      const client = await Connection.open(server.port);
      try {
        const long = await client.send('KLOCK', 'long', 'a', '60000');
        const plainSentAtMs = monotonicMs();
        await client.send('SET', 'plain', 'a', 'NX', 'PX', '60000');
        const plain = { earliestMs: plainSentAtMs + 60_000, latestMs: monotonicMs() + 60_000 };
        const shortSentAtMs = monotonicMs();
        await client.send('SET', 'short', 'a', 'NX', 'PX', '1500');
        const before = await wallMs(client);
        await setFakeTime(offsetFile(), offsetSeconds);
        expect((await wallMs(client)) - before).toBeCloseTo(offsetSeconds * 1_000, -4);
        let isShortSeen = false;
        for (let look = 0; look < 5; look += 1) {
          await elapse(100);
          await expectExpiry(client, 'plain', plain);
          const seen = parseHolder(await client.send('KGET', 'long'));
          expect(seen).toMatchObject({ owner: 'a', token: long });
          expect(await client.send('SET', 'long', 'b', 'NX', 'PX', '10')).toBeNull();
          const short = await client.send('GET', 'short');
          if (monotonicMs() >= shortSentAtMs + 1_500) continue;
          expect(short).toBe('a');
          isShortSeen = true;
        }
        const endedAtMs = await waitUntilFree(client, 'short');
        expect(endedAtMs - shortSentAtMs).toBeGreaterThanOrEqual(1_500);
        expectRealTimeBelow(endedAtMs - shortSentAtMs, 2_300);
        return isShortSeen ? undefined : { tooSlow: 'the short lease expired before it was read' };
      } finally {
        client.close();
        await server.stop();
      }
    }),
  );

  test.each([
    ['one hour ahead', hourSeconds],
    ['one hour behind', -hourSeconds],
  ])("doesn't change any lease if it is %s after a restart", async (_, offsetSeconds) => {
    await setFakeTime(offsetFile(), 0);
    const dataFolder = await mkdtemp(join(folder, 'restart-'));
    const first = await startUnderFakeTime(dataFolder);
    const before = await Connection.open(first.port);
    const sentAtMs = monotonicMs();
    const token = await before.send('KLOCK', 'held', 'a', '60000');
    first.signal('SIGKILL');
    await first.ended();
    await setFakeTime(offsetFile(), offsetSeconds);
    const second = await startUnderFakeTime(dataFolder);
    const after = await Connection.open(second.port);
    const { ttlMs, ...seen } = parseHolder(await after.send('KGET', 'held'));
    after.close();
    await second.stop();
    expect(seen).toMatchObject({ owner: 'a', token });
    expect(ttlMs).toBeGreaterThan(60_000 - (monotonicMs() - sentAtMs) - slackMs);
    expect(ttlMs).toBeLessThanOrEqual(60_000);
  });

  test('is used by PXAT and PEXPIRETIME', async () => {
    await setFakeTime(offsetFile(), 0);
    const server = await startUnderFakeTime();
    const client = await Connection.open(server.port);
    await setFakeTime(offsetFile(), hourSeconds);
    const askedAtMs = monotonicMs();
    const now = await wallMs(client);
    const expiry = { earliestMs: askedAtMs + 30_000, latestMs: monotonicMs() + 30_000 };
    expect(now - Date.now()).toBeGreaterThan((hourSeconds - 60) * 1_000);
    // The server notices a changed clock within one tick.
    await elapse(200);
    expect(await client.send('SET', 'key', 'a', 'PXAT', String(now + 30_000))).toBe('OK');
    await expectExpiry(client, 'key', expiry);
    const expireTime = await client.send('PEXPIRETIME', 'key');
    client.close();
    await server.stop();
    expect(Math.abs(Number(expireTime) - (now + 30_000))).toBeLessThan(slackMs);
  });
});

test('after SET with PXAT, PTTL never exceeds the requested time', async () => {
  const server = await startServer();
  const client = await Connection.open(server.port);
  const aboveMs: number[] = [];
  for (let round = 0; round < 1_000; round += 1) {
    const sentAtMs = Date.now();
    await client.send('SET', 'key', 'a', 'PXAT', String(sentAtMs + 60_000));
    aboveMs.push(Number(await client.send('PTTL', 'key')) - 60_000);
  }
  client.close();
  await server.stop();
  expect(Math.max(...aboveMs)).toBeLessThanOrEqual(0);
});

const offsetFile = (): string => join(folder, 'offset');

async function startUnderFakeTime(dataFolder?: string): Promise<ServerProcess> {
  const env = fakeTimeEnvironment(offsetFile());
  return await startServer({ env, ...(dataFolder === undefined ? {} : { dataFolder }) });
}

async function wallMs(client: Connection): Promise<number> {
  const reply = await client.send('TIME');
  const [seconds, micros] = Array.isArray(reply) ? reply : [];
  return Number(seconds) * 1_000 + Math.floor(Number(micros) / 1_000);
}

/** Checks that `PTTL` puts the expiry between two monotonic times, however slow the reply is. */
async function expectExpiry(client: Connection, key: string, { earliestMs = 0, latestMs = 0 }) {
  const sentAtMs = monotonicMs();
  const remainingMs = Number(await client.send('PTTL', key));
  expect(monotonicMs() + remainingMs).toBeGreaterThan(earliestMs - slackMs);
  expect(sentAtMs + remainingMs).toBeLessThan(latestMs + slackMs);
}

/** Waits until the key is free. Returns the current monotonic time. */
async function waitUntilFree(client: Connection, key: string): Promise<number> {
  while ((await client.send('KGET', key)) !== null) await elapse(10);
  return monotonicMs();
}
