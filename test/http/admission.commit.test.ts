import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { HttpServer } from './http-client.ts';

let http: HttpServer;
const headers = { authorization: 'Bearer secret' };
const holder = { owner: 'holder', ttlMs: 600_000 };

beforeAll(async () => {
  http = await HttpServer.start({ args: ['--requirepass', 'secret', '--maxclients', '100'] });
});

afterAll(async () => {
  await http?.stop();
});

async function statusOf(method: string, path: string, body?: object): Promise<number> {
  return (await http.ask(method, path, { body, headers })).status;
}

test('with the most waiters, only further waiters are refused', { tags: 'nightly' }, async () => {
  expect(await statusOf('PUT', '/v1/locks/a', holder)).toBe(201);
  const waiter = (at: number) => ({ owner: `w${at}`, ttlMs: 600_000, waitMs: 600_000 });
  for (let count = 1; count <= limits.httpWaiterCountMax; count += 1) {
    // The requests end with the server.
    void statusOf('PUT', '/v1/locks/a', waiter(count)).catch(() => {});
    if (count % 250 > 0) continue;
    const read = async () => (await http.ask('GET', '/v1/locks/a', { headers })).body;
    await expect.poll(read).toMatchObject({ waiters: count });
  }
  expect(await statusOf('PUT', '/v1/locks/a', waiter(0))).toBe(503);
  expect(await statusOf('PUT', '/v1/locks/free', waiter(0))).toBe(201);
  expect(await statusOf('PUT', '/v1/locks/a', { ...holder, waitMs: 1_000 })).toBe(200);
  expect(await statusOf('GET', '/metrics')).toBe(200);
  expect(await statusOf('PATCH', '/v1/locks/a', holder)).toBe(200);
  expect(await statusOf('DELETE', '/v1/locks/a?owner=holder')).toBe(204);
  await expect.poll(() => statusOf('PUT', '/v1/locks/a', { ...waiter(0), waitMs: 1 })).toBe(409);
});

test.runIf(existsSync('/proc/net/tcp'))('connections have TCP keepalive', async () => {
  const socket = connect(http.port, '127.0.0.1');
  await once(socket, 'connect');
  const hex = (port = 0) => port.toString(16).toUpperCase().padStart(4, '0');
  // After the addresses come the state, the queues and the timer; 02 is that of keepalive.
  const line = new RegExp(`:${hex(http.port)} \\w+:${hex(socket.localPort)} 01 \\S+ (\\w+):`);
  await expect.poll(() => line.exec(readFileSync('/proc/net/tcp', 'utf8'))?.[1]).toBe('02');
  socket.destroy();
});
