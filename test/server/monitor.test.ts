import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { ping } from '../../src/commands/connection/connection.ts';
import { requestOf } from '../harness/request.ts';
import { type TestClient, TestServer } from './test-server.ts';

const address = '127.0.0.1:50000';

/** Returns the line about a command in database 0, at the time of `TestServer`. */
const lineOf = (command: string): string => `+1700000000.000000 [0 ${address}] ${command}\r\n`;

async function start(client: TestClient): Promise<void> {
  client.send('MONITOR\r\n');
  expect(await client.read('+OK\r\n')).toBe('+OK\r\n');
}

describe('a monitoring client', () => {
  test('gets a line about each command of all clients, until it closes', async () => {
    const server = new TestServer();
    const [monitor, other] = [server.connect(), server.connect()];
    const { monitors } = server.services.observer;
    expect(monitors.isActive).toBe(false);
    await start(monitor);
    expect(monitors.isActive).toBe(true);
    await other.ask('SET k "a\\r\\n\\xff"');
    const lines = lineOf('"SET" "k" "a\\r\\n\\xff"') + lineOf('"ECHO" "MARK"');
    expect(await monitor.read(lines)).toBe(lines);
    monitor.session.connection.close('closed by a command');
    expect(monitors.isActive).toBe(false);
  });

  test('is closed at the output limit if it reads nothing, and delays no others', async () => {
    const server = new TestServer({ limits: { outputBytesMax: 100_000, outputPauseBytes: 1_000 } });
    const [monitor, other] = [server.connect(), server.connect()];
    await start(monitor);
    monitor.stream.pause();
    const closed = `closed ${monitor.session.id}: output buffer limit exceeded`;
    let count = 0;
    while (!server.events.includes(closed)) {
      expect(await other.ask(`ECHO ${'x'.repeat(1_000)}`)).toContain('xxx');
      count += 1;
      expect(count).toBeLessThan(1_000);
    }
    expect(count).toBeGreaterThan(50);
    expect(server.services.observer.monitors.isActive).toBe(false);
    expect(await other.ask('PING')).toBe('+PONG\r\n');
  });

  test('gets all lines in order, even if a turn runs too many commands', async () => {
    const server = new TestServer();
    const [monitor, other] = [server.connect(), server.connect()];
    await start(monitor);
    const count = 100;
    const text = 'x'.repeat(10_000);
    const lines = Array.from({ length: count }, (_, at) => `ECHO ${at}${text}\r\n`);
    const { turnCount } = server;
    server.turn.deliveries.charge(limits.deliveryMicrosMax);
    other.send(lines.join(''));
    const shown = await monitor.readUntil(
      (all) => all.includes(`"${count - 1}x`) && /\n$/.test(all),
    );
    const numbers = Array.from(shown.matchAll(/"ECHO" "(\d+)x{10000}"/g), ([, at]) => Number(at));
    expect(numbers).toEqual(Array.from({ length: count }, (_, at) => at));
    expect(server.turnCount - turnCount).toBeGreaterThan(3);
  });

  test('is closed with an error if too many lines are waiting', async () => {
    const server = new TestServer();
    const monitor = server.connect();
    await start(monitor);
    const { monitors } = server.services.observer;
    server.turn.deliveries.charge(limits.deliveryMicrosMax);
    const args = ['PING', 'x'.repeat(1024 * 1024)];
    for (let bytes = 0; bytes <= 2 * limits.deliveryBytesMax && monitors.isActive;) {
      monitors.show(monitor.session, ping, args);
      bytes += args[1]?.length ?? 0;
    }
    expect(monitors.isActive).toBe(false);
    expect(await monitor.readToEnd()).toMatch(/^-ERR MONITOR ended, .*\r\n$/);
  });

  test('gets shortened lines about long commands', async () => {
    const server = new TestServer();
    const [monitor, other] = [server.connect(), server.connect()];
    await start(monitor);
    const max = limits.monitorLineBytesMax;
    other.send(requestOf(['SET', 'k', 'x'.repeat(2 * max), 'a', 'b']));
    const text = await monitor.readUntil((received) => received.endsWith('\r\n'));
    expect(text).toMatch(/ "SET" "k" "x+\.\.\. \(\d+ more bytes\)" "\.\.\. \(2 more arguments\)"/);
    expect(text.length).toBeLessThan(max + 200);
  });

  test('is refused if too many others are monitoring already', async () => {
    const server = new TestServer();
    const clients = Array.from({ length: limits.monitorCountMax }, () => server.connect());
    for (const client of clients) await start(client);
    const last = server.connect();
    const refusal = '-ERR at most 16 clients can monitor a node at the same time\r\n';
    expect(await last.ask('MONITOR')).toBe(refusal);
    clients[0]?.send('RESET\r\n');
    await clients[0]?.readUntil((text) => text.endsWith('+RESET\r\n'));
    await start(last);
  });

  test('is never closed because it is idle', async () => {
    const server = new TestServer();
    const monitor = server.connect();
    await start(monitor);
    server.wallMs += 10_000;
    server.registry.sweep(server.wallMs, 9_000);
    expect(server.registry.size).toBe(1);
  });
});
