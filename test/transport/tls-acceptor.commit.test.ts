import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { Duplex } from 'node:stream';
import { connect as connectTls, createSecureContext, type Server } from 'node:tls';
import { expect, onTestFinished, test } from 'vitest';
import { TlsAcceptor } from '../../src/transport/tls-acceptor.ts';
import { TestAuthority } from '../harness/certificates.ts';

function captureHello(): Promise<Buffer> {
  return new Promise((resolve) => {
    connectTls({ socket: new Duplex({ read: () => undefined, write: resolve }) });
  });
}

test.for([
  ['has left gets no handshake', 'end', 'close'],
  ['is still there gets its handshake', 'write', 'data'],
] as const)('a client that waited for its turn and %s', async ([, send, expected]) => {
  const authority = new TestAuthority();
  onTestFinished(() => authority.remove());
  const files = authority.issue('node');
  const options = { cert: readFileSync(files.cert), key: readFileSync(files.key) };
  const keepCurrent = (server: Server) => server.setSecureContext(options);
  const acceptor = new TlsAcceptor({
    certificates: { options, context: createSecureContext(options), reloadCount: 0, keepCurrent },
    clientCertificates: 'none',
    onAccepted: () => undefined,
    onFailed: () => undefined,
  });
  const hello = await captureHello();
  const server = createServer({ allowHalfOpen: true, pauseOnConnect: true }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const client = connect(Object(server.address()).port, '127.0.0.1');
  onTestFinished(() => {
    client.destroy();
    server.close();
  });
  const sent = new Promise<void>((resolve) => client[send](hello, () => resolve()));
  const [[socket]] = await Promise.all([once(server, 'connection'), sent]);
  acceptor.add(socket);
  const events = ['data', 'close'].map((name) => once(client, name).then(() => name));
  expect(await Promise.race(events)).toBe(expected);
});
