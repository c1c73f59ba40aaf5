import { readFileSync } from 'node:fs';
import { Agent, request } from 'node:https';
import { TLSSocket } from 'node:tls';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { TestAuthority } from '../harness/certificates.ts';
import { Connection } from '../harness/connection.ts';
import { eventually } from '../harness/eventually.ts';
import { findFreePort } from '../harness/free-port.ts';
import { HttpServer } from './http-client.ts';

const authority = new TestAuthority();
const ca = readFileSync(authority.cert);
const { cert: serverCert, key: serverKey } = authority.issue('server');
const files = [
  ...['--tls-cert-file', serverCert, '--tls-key-file', serverKey],
  ...['--tls-ca-cert-file', authority.cert],
];
let server: HttpServer;

beforeAll(async () => {
  const tlsPort = String(await findFreePort());
  server = await HttpServer.start({ args: [...files, '--tls-port', tlsPort] });
});

afterAll(async () => {
  await server?.stop();
  authority.remove();
});

/** Opens a new connection for each request, but resumes TLS sessions of the same agent. */
async function ask(
  path: string,
  agent: Agent,
): Promise<{ readonly status: number | undefined; readonly isResumed: boolean }> {
  return await new Promise((resolve, reject) => {
    const options = { host: '127.0.0.1', port: server.port, path, agent };
    const sent = request(options, (response) => {
      const { socket, statusCode: status } = response;
      const isResumed = socket instanceof TLSSocket && socket.isSessionReused();
      response.resume().on('end', () => resolve({ status, isResumed }));
    });
    sent.on('error', reject);
    sent.end();
  });
}

test('with --tls-port, the HTTP port accepts only HTTPS', async () => {
  await expect(server.ask('GET', '/livez')).rejects.toThrow();
  await eventually(
    'the reason is logged',
    30_000,
    () => server.process.output.includes('the client does not use TLS') || undefined,
  );
});

test('clients without a certificate can only check the health of the server', async () => {
  const agent = new Agent({ ca });
  expect((await ask('/livez', agent)).status).toBe(200);
  expect(await ask('/v1/locks', agent)).toEqual({ status: 403, isResumed: true });
  const { cert, key } = authority.issue('client');
  const known = new Agent({ ca, cert: readFileSync(cert), key: readFileSync(key) });
  expect((await ask('/v1/locks', known)).status).toBe(200);
  expect(await ask('/v1/locks', known)).toEqual({ status: 200, isResumed: true });
});

test('a certificate for other nodes does not turn the HTTP port into HTTPS', async () => {
  const plain = await HttpServer.start({ args: files });
  expect((await plain.ask('GET', '/livez')).status).toBe(200);
  await plain.stop();
});

test('a connection can be used for many requests', async () => {
  const { cert, key } = authority.issue('client');
  const options = { ca, cert: readFileSync(cert), key: readFileSync(key) };
  const ends = Array.from({ length: 10 }, async () => {
    const agent = new Agent({ ...options, keepAlive: true, maxSockets: 1 });
    const sockets = new Set<unknown>();
    agent.on('free', (socket) => sockets.add(socket));
    for (let count = 0; count < 50; count += 1) {
      expect((await ask('/v1/locks/a', agent)).status).toBe(404);
    }
    expect(sockets.size).toBe(1);
    agent.destroy();
  });
  await Promise.all(ends);
});

test('a kept session follows a change of tls-auth-clients-user', async () => {
  const admin = await Connection.open(server.process.port);
  const { cert, key } = authority.issue('worker');
  const identity = { ca, cert: readFileSync(cert), key: readFileSync(key) };
  const agent = new Agent({ ...identity, keepAlive: true, maxSockets: 1 });
  const sockets = new Set<unknown>();
  agent.on('free', (socket) => sockets.add(socket));
  onTestFinished(() => {
    agent.destroy();
    admin.close();
  });
  // Unlike the default user, this one can't read the lock.
  await admin.send('ACL', 'SETUSER', 'worker', 'on', '~other', '+@all');
  const statuses = [];
  for (const setting of ['off', 'CN', 'off']) {
    await admin.send('CONFIG', 'SET', 'tls-auth-clients-user', setting);
    statuses.push((await ask('/v1/locks/a', agent)).status);
  }
  expect(statuses).toEqual([404, 403, 404]);
  expect(sockets.size).toBe(1);
});
