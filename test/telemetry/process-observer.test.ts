import { PassThrough } from 'node:stream';
import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { exec } from '../../src/commands/connection/transactions.ts';
import { NOT_REPORTED } from '../../src/commands/connection/work.ts';
import { keys } from '../../src/commands/keys/keys.ts';
import { UNLIMITED } from '../../src/commands/users/users.ts';
import { OK } from '../../src/resp/reply.ts';
import { Monitors } from '../../src/server/monitors.ts';
import { Statistics } from '../../src/telemetry/info.ts';
import { createLogger } from '../../src/telemetry/logging.ts';
import { ProcessObserver } from '../../src/telemetry/process-observer.ts';
import { Slowlog } from '../../src/telemetry/slowlog.ts';
import { noDeliveries } from '../scheduler/turn-clock.ts';
import { TestServer } from '../server/test-server.ts';

interface Line {
  readonly client?: string;
  readonly msg: string;
  readonly suppressed?: number;
}

function observerInto(
  lines: Line[],
  monotonicMs = () => 0,
  statistics = new Statistics(),
): ProcessObserver {
  const write = (line: string): void => void lines.push(JSON.parse(line));
  return new ProcessObserver({
    statistics,
    slowlog: new Slowlog({ slowerThanMicros: () => 0, lengthMax: () => 0, wallMicros: () => 0 }),
    log: createLogger({ level: 'info', format: 'json', write }),
    monitors: new Monitors({ wallMicros: () => 0, deliveries: noDeliveries }),
    monotonicMs,
  });
}

test('the sessions of HTTP requests are not counted as connections', () => {
  const statistics = new Statistics();
  const observer = observerInto([], undefined, statistics);
  const server = new TestServer();
  observer.sessionOpened(server.accept(new PassThrough(), { isInternal: true }));
  expect(statistics.connectionCount).toBe(0);
  observer.sessionOpened(server.accept(new PassThrough()));
  expect(statistics.connectionCount).toBe(1);
});

test('repeated rejections of a client are logged once per interval, with a count', () => {
  const lines: Line[] = [];
  let nowMs = 0;
  const observer = observerInto(lines, () => nowMs);
  for (let port = 1; port <= 1_000; port += 1) {
    observer.connectionRefused(`10.0.0.7:${port}`, 'maxclients');
  }
  observer.connectionRefused('[fe80::1]:5', 'maxclients');
  nowMs = limits.logIntervalMs;
  observer.connectionRefused('10.0.0.7:2000', 'maxclients');
  const refused = 'refused a connection: maxclients is reached; raise it to accept more clients';
  expect(lines.map(({ client, msg, suppressed }) => [client, msg, suppressed])).toEqual([
    ['10.0.0.7:1', refused, undefined],
    ['[fe80::1]:5', refused, undefined],
    ['10.0.0.7:2000', refused, 999],
  ]);
});

test('lines about administrative commands name the user', () => {
  const lines: Line[] = [];
  const observer = observerInto(lines);
  const force = { ...keys, name: 'kforce' };
  for (const name of ['ann', 'bob']) {
    // As for two operators who use the HTTP port through the same proxy.
    const sender = {
      ...NOT_REPORTED,
      peerAddress: '10.0.0.1:5000',
      account: { ...UNLIMITED, name },
    };
    observer.commandDone(sender, force, ['KFORCE', 'report'], 1, OK);
  }
  const line = { client: '10.0.0.1:5000', command: 'KFORCE report' };
  expect(lines).toMatchObject([
    { ...line, user: 'ann' },
    { ...line, user: 'bob' },
  ]);
});

test('a script in a loop can write only a limited number of log lines', () => {
  const lines: Line[] = [];
  let nowMs = 0;
  const observer = observerInto(lines, () => nowMs);
  for (let at = 0; at < 10_000; at += 1) observer.scriptLogged('warn', 'x');
  for (let at = 0; at < 10_000; at += 1) observer.scriptLogged('info', `line ${at}`);
  expect(lines).toHaveLength(limits.logLineCountMax);
  nowMs = limits.logIntervalMs;
  observer.scriptLogged('warn', 'x');
  expect(lines.at(-1)).toMatchObject({ level: 'warn', msg: 'x' });
  expect(lines.at(-1)?.suppressed).toBeGreaterThan(10_000);
  observer.scriptLogged('debug', 'below the level');
  expect(lines).toHaveLength(limits.logLineCountMax + 1);
});

test('a warning names the command that blocked the event loop for over 500 ms', () => {
  const lines: Line[] = [];
  const observer = observerInto(lines);
  const sender = { ...NOT_REPORTED, peerAddress: '10.0.0.1:5000', name: 'report' };
  observer.sample(0);
  observer.commandDone(sender, keys, ['KEYS', '*'], 390_000, OK);
  observer.commandDone(sender, keys, ['KEYS', '*'], 400_000, OK);
  observer.commandDone(sender, exec, ['EXEC'], 790_000, OK);
  observer.sample(900);
  observer.commandDone(sender, keys, ['KEYS', '*'], 400_000, OK);
  observer.sample(1_500);
  observer.sample(2_101);
  expect(lines).toMatchObject([
    {
      client: '10.0.0.1:5000',
      clientName: 'report',
      blockedMs: 800,
      commandMs: 400,
      msg: 'KEYS blocked the event loop',
    },
    { blockedMs: 501, msg: expect.stringContaining('not by a command') },
  ]);
});

test('no command is named if none caused at least half of the delay', () => {
  const lines: Line[] = [];
  const observer = observerInto(lines);
  const sender = { ...NOT_REPORTED, peerAddress: '10.0.0.1:5000', name: 'report' };
  observer.sample(0);
  observer.commandDone(sender, keys, ['KEYS', '*'], 20_000, OK);
  observer.sample(3_000);
  expect(lines).toMatchObject([{ msg: expect.stringContaining('not by a command') }]);
});
