import { once } from 'node:events';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { connect as connectPlain, type Socket } from 'node:net';
import { join } from 'node:path';
import { Duplex } from 'node:stream';
import { text } from 'node:stream/consumers';
import { type ConnectionOptions, connect, type TLSSocket } from 'node:tls';
import { pino } from 'pino';
import { afterAll, afterEach, describe, expect, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { parseAclFile } from '../../src/commands/users/users.ts';
import { Config } from '../../src/config/config.ts';
import { ConnectionBudget } from '../../src/server/connection-budget.ts';
import type { ListenerSettings } from '../../src/server/listener.ts';
import {
  CertificateFiles,
  checkPeerCertificates,
  clientCertificatesOf,
  openCertificates,
} from '../../src/server/tls.ts';
import { TestAuthority } from '../harness/certificates.ts';
import { eventually } from '../harness/eventually.ts';
import { sha256Hex } from '../harness/request.ts';
import { openListener } from './open-listener.ts';
import { TestServer } from './test-server.ts';

const authority = new TestAuthority();
const stranger = new TestAuthority();
const serverPaths = authority.issue('server');
const trusted = { ca: readFileSync(authority.cert) };

const closers: (() => unknown)[] = [];

afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
});

afterAll(() => {
  authority.remove();
  stranger.remove();
});

interface Started {
  readonly server: TestServer;
  readonly port: number;
  readonly lines: string[];
  readonly certificates: CertificateFiles;
}

/** Starts a listener that has only a TLS port. */
async function start(
  given: Readonly<Record<string, string>> = {},
  {
    paths = serverPaths,
    ...changes
  }: Partial<ListenerSettings> & { paths?: typeof serverPaths } = {},
): Promise<Started> {
  const server = new TestServer({ password: changes.passwordRequired ? 'secret' : '' });
  const lines: string[] = [];
  const log = pino({ level: 'info' }, { write: (line: string) => void lines.push(line) });
  const names = { 'tls-cert-file': paths.cert, 'tls-key-file': paths.key, 'tls-port': '1' };
  const config = new Config(
    new Map(Object.entries({ ...names, 'tls-ca-cert-file': authority.cert, ...given })),
  );
  const certificates = openCertificates(config, log);
  if (certificates === undefined) throw new Error('the certificates are configured');
  closers.push(() => certificates.stop());
  const listener = await openListener({
    hosts: ['127.0.0.1'],
    port: 0,
    tls: { port: 0, certificates, clientCertificates: clientCertificatesOf(config) },
    settings: {
      maxClients: 100,
      timeoutSeconds: 0,
      protectedMode: true,
      passwordRequired: false,
      certificateRequired: clientCertificatesOf(config) === 'required',
      certificateUsers: config.text('tls-auth-clients-user') === 'CN',
      heldBytesMax: 2 ** 30,
      ...changes,
    },
    services: server.services,
    budget: new ConnectionBudget(() => Infinity).addPort(),
    keepAlive: { add: () => {}, follow: () => () => {} },
  });
  closers.push(() => listener.stop(0));
  const { addresses } = listener;
  expect(addresses).toMatchObject([{ isTls: true }]);
  return { server, port: addresses[0]?.port ?? 0, lines, certificates };
}

function withCertificate({ cert, key }: typeof serverPaths): ConnectionOptions {
  return { ...trusted, cert: readFileSync(cert), key: readFileSync(key) };
}

/** Resolves when the connection is established or closed. */
async function dial(port: number, options: ConnectionOptions): Promise<TLSSocket> {
  const socket = connect({ host: '127.0.0.1', port, ...options });
  closers.push(() => socket.destroy());
  await new Promise<void>((resolve) => {
    socket.on('error', () => resolve());
    socket.once('secureConnect', resolve);
  });
  return socket;
}

/** Returns the reply, or '' if the connection closes. */
function ask(socket: Socket, line: string): Promise<string> {
  return new Promise((resolve) => {
    if (socket.destroyed) resolve('');
    socket.on('error', () => resolve(''));
    socket.once('close', () => resolve(''));
    socket.once('data', (chunk) => resolve(String(chunk)));
    socket.write(`${line}\r\n`);
  });
}

describe('a TLS port', () => {
  test('serves clients with a certificate of the authority', async () => {
    const { port, server } = await start();
    const socket = await dial(port, withCertificate(authority.issue('client')));
    expect(await ask(socket, 'PING')).toBe('+PONG\r\n');
    const [session] = [...server.registry.all()];
    expect(session?.peerAddress).toBe(`127.0.0.1:${socket.localPort}`);
    expect(session?.usesTls).toBe(true);
  });

  test('refuses clients without a valid certificate, and logs the reason', async () => {
    const { port, server } = await start();
    expect(await ask(await dial(port, trusted), 'PING')).toBe('');
    const other = withCertificate(stranger.issue('client'));
    expect(await ask(await dial(port, other), 'PING')).toBe('');
    for (const bytes of ['PING', '\x16PING'.repeat(1_000)]) {
      const plain = connectPlain({ host: '127.0.0.1', port });
      expect(await ask(plain, bytes)).not.toMatch(/^[+-]/);
    }
    await eventually('the failures are reported', 20_000, () => server.events[3]);
    expect(server.events).toEqual([
      'handshake of 127.0.0.1: peer did not return a certificate',
      expect.stringMatching(/^handshake of 127.0.0.1: the client's certificate is not valid: \w/),
      'handshake of 127.0.0.1: the client does not use TLS',
      'handshake of 127.0.0.1: wrong version number',
    ]);
  });

  test('with tls-auth-clients optional, a certificate is optional but must be valid', async () => {
    const { port } = await start({ 'tls-auth-clients': 'optional' });
    expect(await ask(await dial(port, trusted), 'PING')).toBe('+PONG\r\n');
    const other = withCertificate(stranger.issue('client'));
    expect(await ask(await dial(port, other), 'PING')).toBe('');
  });

  test('with tls-auth-clients-user CN, a certificate logs in its user', async () => {
    const user = { 'tls-auth-clients-user': 'CN' };
    const { port, server } = await start(user, { passwordRequired: true });
    const { commands, server: services } = server.services;
    const context = { commands, meter: services.timeLimit, sha256Hex };
    const users = parseAclFile('user worker on ~a +@all', 'users.acl', context);
    if (typeof users === 'string') throw new Error(users);
    server.users.setFirst(users);
    const known = await dial(port, withCertificate(authority.issue('worker')));
    expect(await ask(known, 'GET a')).toBe('$-1\r\n');
    expect(await ask(known, 'GET b')).toMatch(/^-NOPERM/);
    const unknown = await dial(port, withCertificate(authority.issue('nobody')));
    expect(await ask(unknown, 'GET a')).toMatch(/^-NOAUTH/);
    expect(await ask(unknown, 'AUTH secret')).toBe('+OK\r\n');
  });

  test.for(['before', 'after'])(
    "logs nothing if a client disconnects %s the server's hello",
    async (when) => {
      const { port, server } = await start();
      const hello = await new Promise<Buffer>((write) => {
        const client = connect({ socket: new Duplex({ read: () => {}, write }) });
        closers.push(() => client.destroy());
      });
      const socket = connectPlain({ host: '127.0.0.1', port }).resume();
      socket.write(hello);
      if (when === 'after') await once(socket, 'data');
      await once(socket.end(), 'close');
      expect(server.events).toEqual([]);
    },
  );

  test('replies to a client that closes its side right after the handshake', async () => {
    const { port } = await start({ 'tls-auth-clients': 'no' });
    const socket = connect({ host: '127.0.0.1', port, ...trusted }).end('SET a 1\r\nGET a\r\n');
    expect(await text(socket)).toBe('+OK\r\n$1\r\n1\r\n');
  });

  test('counts unfinished handshakes as clients, and closes the oldest ones', async () => {
    const settings = { maxClients: 2 - limits.operatorSessionCountMax };
    const { port, server } = await start({ 'tls-auth-clients': 'no' }, settings);
    const silent = [1, 2].map(() => connectPlain({ host: '127.0.0.1', port }));
    for (const socket of silent) await once(socket, 'connect');
    expect(await ask(await dial(port, trusted), 'PING')).toBe('');
    expect(server.events).toEqual(['refused: maxclients']);
    const later = performance.now() + limits.loginMs;
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => later);
    closers.push(() => clock.mockRestore());
    expect(await ask(await dial(port, trusted), 'PING')).toBe('+PONG\r\n');
    expect(server.events).toContain('handshake of 127.0.0.1: too many connections');
    for (const socket of silent) socket.destroy();
  });
});

describe('changed certificate files', () => {
  test('are used for new connections, unless they are broken', { tags: 'nightly' }, async () => {
    const paths = {
      cert: join(authority.folder, 'current.crt'),
      key: join(authority.folder, 'current.key'),
    };
    const install = (name: string) => {
      const issued = authority.issue(name);
      copyFileSync(issued.cert, paths.cert);
      copyFileSync(issued.key, paths.key);
    };
    install('first');
    const { port, lines } = await start({ 'tls-auth-clients': 'no' }, { paths });
    const nameOf = (socket: TLSSocket) => socket.getPeerCertificate().subject.CN;
    const early = await dial(port, trusted);
    expect(nameOf(early)).toBe('first');
    const logged = (text: string) =>
      eventually(text, 10_000, () => lines.find((line) => line.includes(text)));
    writeFileSync(paths.cert, 'not a certificate');
    await logged("can't load the changed TLS certificates, keeping the old ones");
    expect(nameOf(await dial(port, trusted))).toBe('first');
    install('second');
    await logged('loaded the changed TLS certificates');
    expect(nameOf(await dial(port, trusted))).toBe('second');
    expect(await ask(early, 'PING')).toBe('+PONG\r\n');
  });

  test('cause a warning before they expire', () => {
    const { cert, key } = authority.issue('short', 10);
    const warnings: string[] = [];
    const log = pino({ level: 'warn' }, { write: (line: string) => void warnings.push(line) });
    const openAfter = (days: number) => {
      vi.useFakeTimers({ now: Date.now() + days * 86_400_000 });
      new CertificateFiles([cert, key], log).stop();
      vi.useRealTimers();
    };
    openAfter(7);
    expect(warnings).toEqual([]);
    openAfter(9);
    expect(warnings.splice(0)).toEqual([expect.stringContaining('expires soon')]);
    openAfter(11);
    expect(warnings).toEqual([expect.stringContaining('has expired')]);
  });
});

test('settings that conflict or lack the files they need are refused', () => {
  const open = (given: Readonly<Record<string, string>>) =>
    openCertificates(new Config(new Map(Object.entries(given))), pino({ level: 'silent' }));
  expect(open({})).toBeUndefined();
  expect(() => open({ 'tls-port': '6380' })).toThrow('--tls-cert-file is missing');
  const { cert, key } = serverPaths;
  const files = { 'tls-cert-file': cert, 'tls-key-file': key };
  expect(() => open({ ...files, 'tls-port': '6380' })).toThrow('--tls-ca-cert-file is missing');
  expect(() => open({ ...files, 'tls-cluster': 'yes' })).toThrow('--tls-ca-cert-file is missing');
  const others = { 'tls-key-file': authority.issue('other').key, 'tls-auth-clients': 'no' };
  expect(() => open({ ...files, ...others })).toThrow('TLS certificates: ');
  const conflict = { 'tls-auth-clients': 'no', 'tls-auth-clients-user': 'CN' };
  expect(() => open({ ...files, ...conflict })).toThrow('CN needs client certificates');
});

test('CONFIG SET replaces the authority of clients, unless its file is broken', async () => {
  const file = join(authority.folder, 'clients.crt');
  copyFileSync(authority.cert, file);
  const { port, certificates } = await start({ 'tls-ca-cert-file': file });
  certificates.stop();
  const clients = [serverPaths, stranger.issue('client')].map(withCertificate);
  const replies = () => Promise.all(clients.map(async (it) => ask(await dial(port, it), 'PING')));
  const reload = () => certificates.reloadFor([['tls-ca-cert-file', file]]);
  writeFileSync(file, '');
  expect(reload()).toMatchObject({ kind: 'error' });
  expect(await replies()).toEqual(['+PONG\r\n', '']);
  copyFileSync(stranger.cert, file);
  expect(reload()).toBeUndefined();
  expect(await replies()).toEqual(['', '+PONG\r\n']);
});

test('a cluster node refuses a certificate with which it could not log in to a peer', async () => {
  const settings = { 'tls-cluster': 'yes', peers: '1=127.0.0.1:1,2=127.0.0.1:2' };
  const check = ({ cert, key }: typeof serverPaths) => {
    const files = {
      'tls-cert-file': cert,
      'tls-key-file': key,
      'tls-ca-cert-file': authority.cert,
    };
    const config = new Config(new Map(Object.entries({ ...settings, ...files })));
    const certificates = openCertificates(config, pino({ level: 'silent' }));
    certificates?.stop();
    return checkPeerCertificates(config, certificates);
  };
  await check(serverPaths);
  await expect(check(authority.issueFor('serverAuth'))).rejects.toThrow(/nodes can't connect/);
});

test('a client without a certificate gets no user from tls-auth-clients-user', async () => {
  const settings = { 'tls-auth-clients-user': 'CN', 'tls-auth-clients': 'optional' };
  const { port } = await start(settings, { passwordRequired: true });
  expect(await ask(await dial(port, trusted), 'PING')).toMatch(/^-NOAUTH/);
});
