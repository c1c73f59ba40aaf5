import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Server } from 'node:net';
import { createServer as createTlsServer, type TlsOptions } from 'node:tls';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { findTlsProblem, type Target } from '../../../src/client/connection/tls-problems.ts';
import { TestAuthority } from '../../harness/certificates.ts';

const authority = new TestAuthority();
const files = authority.issue('own');
const identity = { cert: readFileSync(files.cert), key: readFileSync(files.key) };
const ca = readFileSync(authority.cert);
const closed = new Error('the connection was closed');

// The probes then never time out, however busy the machine is.
beforeAll(() => void vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] }));

afterAll(() => {
  vi.useRealTimers();
  authority.remove();
});

describe.for<[string, TlsOptions]>([
  ['TLS 1.2 and 1.3', {}],
  ['only TLS 1.2', { maxVersion: 'TLSv1.2' }],
  ['only TLS 1.3', { minVersion: 'TLSv1.3' }],
])('a server with %s', ([, versions]) => {
  test('that refuses certificates without an alert is no outage', async () => {
    const target = await withoutAlerts(await closingServer({ ...versions, requestCert: true }));
    expect(await findTlsProblem(closed, target, { ca, ...identity })).toContain("doesn't accept");
    expect(await findTlsProblem(closed, target, { ca })).toContain('needs a certificate');
    expect(await findTlsProblem(closed, target, undefined)).toContain('requires TLS');
  });

  test('that asks for no certificate and closes every connection is an outage', async () => {
    const direct = await closingServer(versions);
    for (const target of [direct, await withoutAlerts(direct)]) {
      expect(await findTlsProblem(closed, target, { ca, ...identity })).toBeUndefined();
    }
  });
});

test('a proxy with optional certificates that closes every connection is an outage', async () => {
  const target = await closingServer({ requestCert: true, rejectUnauthorized: false });
  expect(await findTlsProblem(closed, target, { ca, ...identity })).toBeUndefined();
});

/** Starts a server that closes each connection after the handshake. */
function closingServer(options: TlsOptions): Promise<Target> {
  const server = createTlsServer({ ca, ...identity, ...options }, (socket) => {
    socket.on('error', () => {});
    socket.resume().end();
  });
  return listen(server);
}

/** Starts a proxy that closes each connection when the client answers the server's hello. */
function withoutAlerts(target: Target): Promise<Target> {
  const proxy = createServer((client) => {
    const server = connect(target).on('error', () => {});
    server.pipe(client);
    client.on('error', () => {}).on('close', () => server.destroy());
    client.on('data', (chunk) => (server.bytesRead === 0 ? server.write(chunk) : client.destroy()));
  });
  return listen(proxy);
}

async function listen(server: Server): Promise<Target> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  return { host: '127.0.0.1', port: (server.address() as AddressInfo).port };
}
