import { readFileSync } from 'node:fs';
import { Redis, type RedisOptions } from 'ioredis';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { TestAuthority } from '../harness/certificates.ts';
import { Connection } from '../harness/connection.ts';
import { findFreePort } from '../harness/free-port.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

const host = '127.0.0.1';

function lockThrough(options: Omit<RedisOptions, 'replyMapping'>): Promise<unknown> {
  const client = new Redis({ name: 'locks', sentinelRetryStrategy: () => null, ...options });
  onTestFinished(() => client.disconnect());
  return client.on('error', () => {}).set('report', 'me', 'PX', 1000);
}

describe('a single node with a password and a Sentinel port', () => {
  let server: ServerProcess;
  let port: number;
  const password = 'secret';

  beforeAll(async () => {
    port = await findFreePort();
    server = await startServer({ args: ['--sentinel-port', String(port)] });
    const admin = await Connection.open(server.port);
    await admin.send('CONFIG', 'SET', 'requirepass', password);
    admin.close();
  });

  afterAll(() => server.stop());

  test.each([
    { how: 'no password', login: {} },
    { how: 'another password', login: { sentinelPassword: 'old' } },
    { how: 'another user', login: { sentinelUsername: 'old', sentinelPassword: 'old' } },
  ])('is found by a client that sends its Sentinels $how', async ({ login }) => {
    for (const protocol of [2, 3] as const) {
      const sentinels = [{ host, port }];
      expect(await lockThrough({ sentinels, password, protocol, ...login })).toBe('OK');
    }
  });

  test('is found on the port for clients only with the password', async () => {
    const sentinels = [{ host, port: server.port }];
    expect(await lockThrough({ sentinels, password, sentinelPassword: password })).toBe('OK');
    await expect(lockThrough({ sentinels, password })).rejects.toThrow('NOAUTH');
  });

  test('accepts a subscription to all events at once, as Lettuce sends it', async () => {
    const client = new Redis({ host, port });
    onTestFinished(() => client.disconnect());
    const channels = Array.from({ length: 20 }, (_, at) => `+event${at}`);
    expect(await client.subscribe(...channels)).toBe(20);
  });

  test('refuses names that would forge an announcement, and too many subscriptions', async () => {
    const connection = await Connection.open(port);
    const forged = await connection.send('SENTINEL', 'MASTER', 'mymaster 127.0.0.1 1 127.0.0.1 2');
    expect(String(forged)).toContain('cannot contain spaces');
    expect(String(await connection.send('PSUBSCRIBE', '?'.repeat(65)))).toContain('at most 64');
    const replies = await connection.sendAll(
      Array.from({ length: 65 }, (_, at) => ['SUBSCRIBE', `${at}`]),
    );
    connection.close();
    expect(replies.findIndex((reply) => reply instanceof Error)).toBe(64);
  });

  test('offers no keys, settings, clients or messages on the Sentinel port', async () => {
    const connection = await Connection.open(port);
    const requests = ['GET report', 'EVAL x 0', 'CONFIG GET *', 'CLIENT LIST', 'CLIENT KILL ID 1'];
    for (const request of [...requests, 'PUBLISH a b', 'MONITOR', 'ACL LIST', 'SHUTDOWN']) {
      const reply = await connection.send(...request.split(' '));
      expect(reply).toMatchObject({ message: expect.stringMatching(/^ERR unknown (sub)?command/) });
    }
    expect(await connection.send('INFO', 'all')).toMatch(
      /^# Server\r\n.*\r\nredis_mode:sentinel\r\n$/,
    );
    expect(String(await connection.send('HELLO'))).toMatch(/mode,sentinel,modules/);
    expect(await connection.send('ROLE')).toEqual(['sentinel', ['mymaster']]);
    await connection.send('PSUBSCRIBE', '*');
    const application = new Redis({ host, port: server.port, password });
    expect(await application.publish('released', 'report')).toBe(0);
    await expect(application.publish('+switch-master', 'x')).rejects.toThrow('only the server');
    expect(await connection.send('PING')).toEqual(['pong', '']);
    expect(connection.messages).toEqual([]);
    application.disconnect();
    connection.close();
  });
});

test('with TLS, the Sentinel port uses it too, and names the TLS port', async () => {
  const authority = new TestAuthority();
  onTestFinished(() => authority.remove());
  const { cert, key } = authority.issue('server');
  const [port, tlsPort] = [await findFreePort(), await findFreePort()];
  const server = await startServer({
    args: [
      ...['--sentinel-port', String(port), '--tls-port', String(tlsPort)],
      ...['--tls-cert-file', cert, '--tls-key-file', key, '--tls-auth-clients', 'no'],
    ],
  });
  onTestFinished(async () => void (await server.stop()));
  const tls = { ca: readFileSync(authority.cert) };
  const options = { tls, sentinelTLS: tls, enableTLSForSentinelMode: true };
  expect(await lockThrough({ sentinels: [{ host, port }], ...options })).toBe('OK');
});

test('a Sentinel port that equals the port for clients is rejected', async () => {
  const port = await findFreePort();
  const starting = startServer({ port, args: ['--sentinel-port', String(port)] });
  await expect(starting).rejects.toThrow('is also the port for clients');
});
