import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { pino } from 'pino';
import { expect, onTestFinished, test, vi } from 'vitest';
import { Config } from '../../src/config/config.ts';
import { ConnectionBudget } from '../../src/server/connection-budget.ts';
import { HttpPort } from '../../src/server/http-port.ts';
import { KeepAlive } from '../../src/server/keep-alive.ts';
import type { InfoSources } from '../../src/telemetry/info.ts';
import { findFreePort } from '../harness/free-port.ts';
import { openListener } from './open-listener.ts';
import { TestServer } from './test-server.ts';

/** Starts a node with an HTTP port in this process. A test can change its `settings`. */
async function start() {
  const { services, turn } = new TestServer();
  const port = await findFreePort();
  const log = pino({ level: 'silent' });
  const budget = new ConnectionBudget(() => Infinity);
  const keepAlive = new KeepAlive({ seconds: () => 0, log });
  const settings = {
    maxClients: 100,
    timeoutSeconds: 0,
    protectedMode: false,
    passwordRequired: false,
    heldBytesMax: 2 ** 30,
  };
  const address = { hosts: ['127.0.0.1'], port: 0 };
  const options = { ...address, settings, services, keepAlive, budget: budget.addPort() };
  const listener = await openListener(options);
  const http = await HttpPort.open({
    config: new Config(new Map([['http-port', String(port)]])),
    log,
    certificates: undefined,
    budget: budget.addPort(),
    keepAlive,
  });
  onTestFinished(async () => {
    await Promise.all([http?.stop(0), listener.stop(0)]);
  });
  const sources = { cluster: () => ({}) } as unknown as InfoSources;
  http?.serve({ listener, turn, sources, isSettling: () => false, checks: () => ({}) });
  return { port, turn, listener, settings };
}

/** Asks for a free lock, and returns the status of the response. */
async function ask(socket: Socket): Promise<number> {
  socket.write('HEAD /v1/locks/a HTTP/1.1\r\nHost: localhost\r\n\r\n');
  const [response] = await once(socket, 'data');
  return Number(String(response).split(' ')[1]);
}

test("only a socket's first request counts as new", async () => {
  const { port, turn } = await start();
  const offer = vi.spyOn(turn.http, 'offer');
  const [one, other] = [connect(port, '127.0.0.1'), connect(port, '127.0.0.1')];
  for (const socket of [one, one, other, one, other]) expect(await ask(socket)).toBe(404);
  const areNew = offer.mock.calls.map(([worker]) => worker.isNew);
  expect(areNew).toEqual([true, false, true, false, false]);
});

test('the kept session of a remote client follows a change of protected mode', async () => {
  const { port, listener, settings } = await start();
  // The machine may have only a loopback address, so the client pretends to be remote.
  const openSession = listener.connect.bind(listener);
  listener.connect = (client, accepted, findEarliestMs) => {
    Object.defineProperty(accepted, 'remoteAddress', { value: '192.0.2.1' });
    return openSession(client, accepted, findEarliestMs);
  };
  const socket = connect(port, '127.0.0.1');
  const statuses = [];
  for (const isProtected of [false, true, false]) {
    settings.protectedMode = isProtected;
    statuses.push(await ask(socket));
  }
  expect(statuses).toEqual([404, 403, 404]);
});
