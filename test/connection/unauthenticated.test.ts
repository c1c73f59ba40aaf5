import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import type { Worker } from '../../src/scheduler/work-queue.ts';
import { StillClock, turnBy } from '../scheduler/turn-clock.ts';
import { TestServer } from '../server/test-server.ts';

const password = 'secret';
const NOAUTH = '-NOAUTH Authentication required.\r\n';
const WRONGPASS = '-WRONGPASS invalid username-password pair or user is disabled.\r\n';

describe('all unauthenticated connections together', () => {
  const shareMicros = limits.unauthenticatedMicrosMax;

  /**
   * Creates unauthenticated sessions with `count` requests each. One request takes a quarter of the
   * time that these sessions share in a turn.
   */
  function flood(sessionCount: number, count: number) {
    const clock = new StillClock();
    const turn = turnBy(clock);
    const ran: string[] = [];
    const worker = (name: string, wait: (worker: Worker) => void): Worker => {
      let left = count;
      const each: Worker = {
        isQueued: false,
        work: () => {
          ran.push(name);
          clock.micros += shareMicros / 4;
          left -= 1;
          if (left > 0) wait(each);
        },
      };
      wait(each);
      return each;
    };
    for (let at = 0; at < sessionCount; at += 1) {
      worker(String(at), (each) => turn.unauthenticated.add(each));
    }
    const end = (): string => {
      turn.runWaiting();
      turn.next();
      return ran.splice(0).join('');
    };
    const client = (name: string): Worker => worker(name, (each) => turn.enqueue(each));
    return { client, end };
  }

  test('get only one small share of a turn, so that all other clients run too', () => {
    const { client, end } = flood(9, 2);
    client('a');
    client('b');
    expect(end()).toBe('0123ab');
    expect(end()).toBe('4567ab');
    expect(end()).toBe('8012');
  });

  test('get smaller query buffers as their number grows', async () => {
    const unfinished = `*10\r\n${`$16384\r\n${'x'.repeat(16_384)}\r\n`.repeat(9)}`;
    const server = new TestServer({ password });
    const early = server.connect();
    early.send(unfinished);
    while (early.session.connection.queryBytes < unfinished.length) await turn();
    const count = Math.ceil(limits.unauthenticatedTotalBytesMax / unfinished.length);
    const late = Array.from({ length: count }, () => server.connect()).at(-1);
    late?.send(unfinished);
    expect(await late?.readToEnd()).toBe('');
    expect(server.events).toContain(`closed ${count + 1}: query buffer limit exceeded`);
    expect(early.session.connection.closing).toBe(false);
  });
});

test('an unauthenticated connection is closed after a few unread replies', async () => {
  const server = new TestServer({ password });
  const [unauthenticated, client] = [server.connect(), server.connect()];
  expect(await client.ask('AUTH secret')).toBe('+OK\r\n');
  for (const each of [unauthenticated, client]) each.stream.pause();
  while (server.registry.size === 2) {
    for (const each of [unauthenticated, client]) each.send('PING\r\n'.repeat(10));
    await turn();
  }
  expect(server.events).toContain('closed 1: output buffer limit exceeded');
  expect(client.session.connection.closing).toBe(false);
});

test('an unauthenticated connection that floods the server is closed', async () => {
  const server = new TestServer({ password });
  const [flooder, prober] = [server.connect(), server.connect()];
  for (let count = 0; count < 100; count += 1) {
    prober.send('PING\r\n');
    expect(await prober.read(NOAUTH)).toBe(NOAUTH);
  }
  flooder.send('PING\r\n'.repeat(1_000));
  await flooder.readToEnd();
  expect(server.events).toContain('closed 1: too many requests before authentication');
  expect(prober.session.connection.closing).toBe(false);
});

describe('a wrong password', () => {
  beforeEach(() => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  });
  afterEach(() => {
    vi.useRealTimers();
  });

  test('delays the reply and all later requests on the connection', async () => {
    const server = new TestServer({ password });
    const [guesser, other] = [server.connect(), server.connect()];
    guesser.send('AUTH a\r\nAUTH secret\r\nPING\r\n');
    expect(await other.ask('AUTH secret')).toBe('+OK\r\n');
    expect(guesser.received).toBe('');
    expect(guesser.session.authenticated).toBe(false);
    vi.advanceTimersByTime(limits.failedLoginDelayMsMin);
    const replies = `${WRONGPASS}+OK\r\n+PONG\r\n`;
    expect(await guesser.read(replies)).toBe(replies);
  });

  test('delays the reply longer after each failure from the same address', async () => {
    const server = new TestServer({ password });
    const { failedLoginDelayMsMin: min, failedLoginDelayMsMax: max } = limits;
    const pauses: number[] = [];
    for (let count = 1; count <= 8; count += 1) {
      const guesser = server.connect();
      guesser.send('AUTH a\r\n');
      while (!server.events.includes(`wrong password ${count}`)) await turn();
      let pausedMs = 0;
      while (guesser.received === '') {
        vi.advanceTimersByTime(min);
        pausedMs += min;
        for (let done = 0; done < 5; done += 1) await turn();
      }
      pauses.push(pausedMs);
    }
    expect(pauses).toEqual(
      [1, 2, 4, 8, 16, 32, 64, 128].map((times) => Math.min(max, times * min)),
    );
  });

  test("is refused after a second, well within the manual's shortest timeout", async () => {
    const server = new TestServer({ password });
    for (let count = 1; count <= 20; count += 1) server.connect().send('AUTH a\r\n');
    const worker = server.connect();
    while (!server.events.includes('wrong password 20')) await turn();
    worker.send('AUTH outdated\r\n');
    while (!server.events.includes('wrong password 21')) await turn();
    vi.advanceTimersByTime(999);
    for (let done = 0; done < 5; done += 1) await turn();
    expect(worker.received).toBe('');
    vi.advanceTimersByTime(500);
    expect(await worker.read(WRONGPASS)).toBe(WRONGPASS);
  });

  test('also counts as a failed login if it is sent with HELLO', async () => {
    const server = new TestServer({ password });
    server.connect().send('HELLO 3 AUTH default a\r\n');
    while (!server.events.includes('wrong password 1')) await turn();
  });
});

function turn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
