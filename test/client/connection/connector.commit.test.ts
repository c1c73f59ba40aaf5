import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type ConnectionOptions, createServer } from 'node:tls';
import { afterAll, describe, expect, onTestFinished, test } from 'vitest';
import { Connector } from '../../../src/client/connection/connector.ts';
import { addressOf } from '../../../src/server/listener.ts';
import { TestAuthority } from '../../harness/certificates.ts';

const authority = new TestAuthority();
afterAll(() => authority.remove());

const mismatch = 'ERR_TLS_CERT_ALTNAME_INVALID';

describe.each(['the runtime', 'the connector, as in Bun'])('the name is checked by %s', (by) => {
  test.each<[string, string, ConnectionOptions, string]>([
    ['IP:127.0.0.1', '127.0.0.1', {}, 'connected'],
    ['DNS:localhost', '127.0.0.1', {}, mismatch],
    ['DNS:other.test', 'localhost', {}, mismatch],
    ['DNS:other.test', '127.0.0.1', { servername: 'other.test' }, 'connected'],
    ['DNS:other.test', '127.0.0.1', { rejectUnauthorized: false }, 'connected'],
    ['DNS:other.test', '127.0.0.1', { checkServerIdentity: () => undefined }, 'connected'],
  ])('%s at %s with %o: %s', async (names, host, options, expected) => {
    const { cert, key } = authority.issue('server', 30, names);
    const server = createServer({ cert: readFileSync(cert), key: readFileSync(key) });
    server.on('secureConnection', (socket) => socket.on('error', () => {}));
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const connector = new Connector({
      target: { host, port: addressOf(server).port },
      tls: { ca: readFileSync(authority.cert), ...options },
      family: 4,
      stepMsMax: 0,
    });
    if (by !== 'the runtime') process.versions.bun = '1.3.14';
    onTestFinished(() => {
      delete process.versions.bun;
      connector.disconnect();
      server.close();
    });
    const connecting = connector.connect().then(() => 'connected');
    expect(await connecting.catch(({ code }) => code)).toBe(expected);
  });
});
