import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer, Socket } from 'node:net';
import { networkInterfaces } from 'node:os';
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { KeepAlive } from '../../src/server/keep-alive.ts';
import { keyOf, parseRows, readBacklogs } from '../../src/server/tcp-table.ts';

afterEach(() => void vi.useRealTimers());

/** A connection that was written to at time 0, and a kernel that reports `attemptsAt`. */
function watched(seconds: number, attemptsAt: (ms: number) => number | undefined) {
  vi.useFakeTimers({ now: 0 });
  const state = {
    seconds,
    bytesRead: 10,
    bytesWritten: 5,
    visitCount: 0,
    readCount: 0,
    closedAtMs: Infinity,
    timedOut: false,
  };
  const socket = new Socket();
  Object.defineProperties(socket, {
    bytesRead: { get: () => state.bytesRead },
    bytesWritten: {
      get: () => {
        state.visitCount += 1;
        return state.bytesWritten;
      },
    },
  });
  socket.on('error', (failure) => {
    state.timedOut = 'code' in failure && failure.code === 'ETIMEDOUT';
  });
  const keepAlive = new KeepAlive({
    seconds: () => state.seconds,
    log: { warn: () => void Object.assign(state, { closedAtMs: Date.now() }) },
    monotonicMs: () => Date.now(),
    readBacklogs: async () => {
      state.readCount += 1;
      const count = attemptsAt(Date.now());
      return new Map(count === undefined ? [] : [[keyOf(socket), count]]);
    },
  });
  keepAlive.add(socket);
  return Object.assign(state, { follow: () => keepAlive.follow(socket) });
}

/** Linux retransmits after 200 ms, and doubles the pause up to two minutes. */
function retransmissionsAt(ms: number): number {
  let count = 0;
  for (let atMs = 200; atMs <= ms; atMs += Math.min(200 * 2 ** count, 120_000)) count += 1;
  return count;
}

const hourMs = 3_600_000;

test('a time beyond the limit of Linux becomes that limit', () => {
  const setKeepAlive = vi.spyOn(Socket.prototype, 'setKeepAlive');
  onTestFinished(() => setKeepAlive.mockRestore());
  watched(86_400, () => undefined);
  expect(setKeepAlive).toHaveBeenCalledWith(true, 32_767_000);
});

describe('a connection with unacknowledged data', () => {
  test.each([
    [2, 15_000],
    [60, 75_000],
    [300, 330_000],
  ])('is closed after a tcp-keepalive of %d s and ten more', async (seconds, msMax) => {
    const state = watched(seconds, retransmissionsAt);
    await vi.advanceTimersByTimeAsync(hourMs);
    expect(state.closedAtMs).toBeGreaterThanOrEqual(1_000 * (seconds + 10));
    expect(state.closedAtMs).toBeLessThanOrEqual(msMax);
    expect(state.timedOut).toBe(true);
  });

  test.each<[string, (ms: number) => number | undefined]>([
    ['the client only has stopped reading', () => 0],
    ['the link loses many packets', (ms) => retransmissionsAt(ms % 7_000)],
    ['every packet needs one more attempt', () => 1],
    // The network is back after 7 s, but a slower kernel only tries again after 15 s.
    ['the kernel has not tried again yet', (ms) => (ms < 15_000 ? Math.min(3, ms / 1_000) : 0)],
  ])('stays open if %s', async (_, attemptsAt) => {
    const state = watched(1, attemptsAt);
    await vi.advanceTimersByTimeAsync(hourMs);
    expect(state.closedAtMs).toBe(Infinity);
  });

  test('stays open while the client sends something', async () => {
    const state = watched(2, retransmissionsAt);
    for (let count = 0; count < 100; count += 1) {
      state.bytesRead += 1;
      await vi.advanceTimersByTimeAsync(5_000);
    }
    expect(state.closedAtMs).toBe(Infinity);
  });

  test('is closed if the client dies long after it has stopped reading', async () => {
    const state = watched(2, (ms) => Math.max(0, Math.floor((ms - hourMs) / 120_000)));
    await vi.advanceTimersByTimeAsync(hourMs + 370_000);
    expect(state.closedAtMs).toBeGreaterThan(hourMs);
    expect(state.closedAtMs).toBeLessThan(Infinity);
  });

  test('stays open without tcp-keepalive, until the operator sets it', async () => {
    const state = watched(0, retransmissionsAt);
    await vi.advanceTimersByTimeAsync(30_000);
    expect(state).toMatchObject({ closedAtMs: Infinity, readCount: 0 });
    state.seconds = 1;
    await vi.advanceTimersByTimeAsync(30_000);
    expect(state.closedAtMs).toBeLessThan(Infinity);
  });

  test('is closed just as early if the checks have skipped it while it was idle', async () => {
    const run = async (isFollowed: boolean) => {
      const state = watched(300, (ms) =>
        ms < 2 * hourMs ? undefined : retransmissionsAt(ms - 2 * hourMs),
      );
      const onTraffic = isFollowed ? state.follow() : undefined;
      for (const field of ['bytesRead', 'bytesWritten'] as const) {
        await vi.advanceTimersByTimeAsync(hourMs);
        state[field] += 1;
        onTraffic?.();
      }
      const { visitCount } = state;
      await vi.advanceTimersByTimeAsync(330_000);
      vi.useRealTimers();
      return { visitCount, closedAtMs: state.closedAtMs };
    };
    const { closedAtMs } = await run(false);
    expect(closedAtMs).toBeLessThan(Infinity);
    expect(await run(true)).toEqual({ visitCount: 5, closedAtMs });
  });

  test('is no longer looked up once the data is acknowledged', async () => {
    const state = watched(1, () => undefined);
    await vi.advanceTimersByTimeAsync(hourMs);
    expect(state.readCount).toBe(2);
  });
});

describe.runIf(process.platform === 'linux')("the kernel's table", () => {
  const addresses = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
  const hasIpv6 = addresses.some(({ address }) => address === '::1');
  const hosts = ['127.0.0.1', ...(hasIpv6 ? ['::1', '::ffff:127.0.0.1'] : [])];

  test.each(hosts)(
    'shows that a client at %s is alive, although it does not read',
    async (host) => {
      const server = createServer().listen(0, host);
      await once(server, 'listening');
      const client = connect((server.address() as AddressInfo).port, host).pause();
      const [socket] = (await once(server, 'connection')) as [Socket];
      onTestFinished(() => {
        for (const each of [socket, client]) each.destroy();
        server.close();
      });
      expect((await readBacklogs()).has(keyOf(socket))).toBe(false);
      socket.write(Buffer.alloc(32 * 1024 * 1024));
      await expect.poll(async () => (await readBacklogs()).get(keyOf(socket))).toBe(0);
    },
  );

  test('counts retransmissions in hexadecimal, and probes in decimal', () => {
    const [header] = readFileSync('/proc/net/tcp', 'latin1').split('\n');
    const rows = [
      '   0: 01010101:1CD3 02020202:0001 01 00000005:00000000 01:00000110 0000000A 1000 0 7',
      '10000: 01010101:1CD3 02020202:0002 08 00100000:00000000 04:00000110 00000000 0 12 8',
      '   2: 01010101:1CD3 02020202:0003 01 00000000:00000005 02:00000110 00000000 0 3 9',
    ];
    const backlogs = new Map<string, number>();
    parseRows([header, ...rows].join('\n'), backlogs);
    expect([...backlogs]).toEqual([
      ['1.1.1.1 7379 2.2.2.2 1', 10],
      ['1.1.1.1 7379 2.2.2.2 2', 12],
    ]);
  });
});
