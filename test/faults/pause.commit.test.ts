import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { Connection, type PlainReply } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { untilInTime } from '../harness/in-time.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/*
 * When a process resumes after a pause (SIGSTOP, a suspended machine, a long garbage collection),
 * timers have expired and sockets have unread data. The server must read the sockets first, so that
 * a renewal that was sent in time takes effect before the timer expires the lease (design/time.md).
 */

let server: ServerProcess;
beforeAll(async () => {
  server = await startServer();
});
afterAll(async () => {
  await server.stop();
});

/** Each further attempt gets longer leases and a longer pause. */
const ttlMs = 1_500;
const pauseMs = 2_000;
const holderCount = 20;
const lateRenewals = { tooSlow: 'the renewals were sent after the leases had expired' };

test.for<[string, (key: string) => string[]]>([
  ['KEXTEND', (key: string) => ['KEXTEND', key, 'holder', '60000']],
  ['PEXPIRE', (key: string) => ['PEXPIRE', key, '60000']],
  ['KLOCK by its owner', (key: string) => ['KLOCK', key, 'holder', '60000']],
])('a renewal with %s during a pause prevents the expiry', { tags: 'nightly' }, ([name, renewal]) =>
  untilInTime(async (attempt) => {
    const rivals = await open(holderCount);
    const holders = await open(holderCount);
    const keys = holders.map((_, number) => `${name}:${attempt}:${number}`);
    const leaseMs = attempt * ttlMs;
    const startMs = monotonicMs();
    const tokens = await sendEach(holders, keys, (key) => ['KLOCK', key, 'holder', `${leaseMs}`]);
    server.signal('SIGSTOP');
    const renewed = sendEach(holders, keys, renewal);
    const isInTime = monotonicMs() - startMs < leaseMs;
    const tried = sendEach(rivals, keys, (key) => ['SET', key, 'rival', 'NX', 'PX', '60000']);
    await elapse(attempt * pauseMs);
    server.signal('SIGCONT');
    const expected = name === 'PEXPIRE' ? keys.map(() => 1) : tokens;
    const [renewals, attempts] = await Promise.all([renewed, tried]);
    for (const client of [...rivals, ...holders]) client.close();
    if (!isInTime) return lateRenewals;
    expect(renewals).toEqual(expected);
    expect(attempts).toEqual(keys.map(() => null));
    return undefined;
  }),
);

test('a single node that pauses before its first tick grants locks', async () => {
  const pauseAfterEachTimer = `const original = setInterval;
    globalThis.setInterval = (...args) => {
      const timer = original(...args);
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${2 * timing.pauseMs});
      return timer;
    };`;
  const preload = `--import=data:text/javascript,${encodeURIComponent(pauseAfterEachTimer)}`;
  const slow = await startServer({ env: { NODE_OPTIONS: preload } });
  onTestFinished(async () => void (await slow.stop()));
  const client = await Connection.open(slow.port);
  onTestFinished(() => client.close());
  expect(await client.send('SET', 'lock', 'me', 'NX', 'PX', '60000')).toBe('OK');
});

test('renewals that take several turns after a pause prevent the expiry', { tags: 'nightly' }, () =>
  untilInTime(async (attempt) => {
    const client = await Connection.open(server.port);
    const keys = Array.from({ length: 3_000 }, (_, number) => `many:${attempt}:${number}`);
    const leaseMs = 2 * attempt * ttlMs;
    const startMs = monotonicMs();
    await client.sendAll(keys.map((key) => ['SET', key, 'holder', 'PX', `${leaseMs}`]));
    server.signal('SIGSTOP');
    const renewed = client.sendAll(keys.map((key) => ['PEXPIRE', key, '60000']));
    const isInTime = monotonicMs() - startMs < leaseMs;
    await elapse(2 * attempt * pauseMs);
    server.signal('SIGCONT');
    const resumedMs = monotonicMs();
    const lostCount = (await renewed).filter((reply) => reply !== 1).length;
    client.close();
    if (!isInTime) return lateRenewals;
    // The server delays expiries only for a limited time, so a starved one may lose leases.
    const replyMs = Math.round(monotonicMs() - resumedMs);
    if (lostCount > 0 && replyMs >= timing.expiryDelayMsMax) {
      return { tooSlow: `the renewals took ${replyMs} ms, and ${lostCount} leases expired` };
    }
    expect(lostCount).toBe(0);
    return undefined;
  }),
);

test("a lease that wasn't renewed expires after the pause", { tags: 'nightly' }, async () => {
  const [client] = await open(1);
  expect(await client?.send('SET', 'left', 'holder', 'NX', 'PX', `${ttlMs}`)).toBe('OK');
  server.signal('SIGSTOP');
  await elapse(pauseMs);
  server.signal('SIGCONT');
  let held: PlainReply | undefined = 'held';
  while (held !== null) {
    await elapse(5);
    held = await client?.send('GET', 'left');
  }
  client?.close();
});

async function open(count: number): Promise<readonly Connection[]> {
  return await Promise.all(Array.from({ length: count }, () => Connection.open(server.port)));
}

async function sendEach(
  clients: readonly Connection[],
  keys: readonly string[],
  commandOf: (key: string) => readonly string[],
): Promise<readonly PlainReply[]> {
  return await Promise.all(clients.map((client, at) => client.send(...commandOf(keys[at] ?? ''))));
}
