import { readdirSync, readFileSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { afterEach, describe, expect, onTestFinished, test } from 'vitest';
import { Config } from '../../src/config/config.ts';
import { OpenFiles } from '../../src/server/open-files.ts';
import { TestAuthority } from '../harness/certificates.ts';
import { Connection } from '../harness/connection.ts';
import { findFreePort } from '../harness/free-port.ts';
import { startServer } from '../harness/server-process.ts';
import { HttpServer } from '../http/http-client.ts';

describe('the limit of open files', () => {
  function start(limit: number, settings: Readonly<Record<string, string>> = {}, nodeCount = 0) {
    const config = new Config(new Map(Object.entries(settings)));
    const lines: string[] = [];
    const system = { limit, readLimit: () => system.limit, openCount: 20 };
    const log = { warn: (line: string) => void lines.push(line) };
    const files = new OpenFiles({ config, log, system });
    files.fit(() => nodeCount);
    return { files, system, lines, maxClients: config.number('maxclients') };
  }

  test.each([16_384, Infinity])('of %d leaves maxclients alone', (limit) => {
    expect(start(limit, {}, 5)).toMatchObject({ maxClients: 10_000, lines: [] });
  });

  test.each([0, 3, 40])('that the log advises for %d nodes is enough', (nodeCount) => {
    for (const settings of [{}, { 'sentinel-port': '26379' }]) {
      const { lines, maxClients } = start(1_024, settings, nodeCount);
      expect(lines).toEqual([expect.stringContaining(`reduced from 10000 to ${maxClients},`)]);
      const advised = Number(/at least (\d+)/.exec(lines.join())?.[1]);
      expect(start(advised, settings, nodeCount).maxClients).toBe(10_000);
      expect(start(advised - 1, settings, nodeCount).maxClients).toBe(9_999);
    }
  });

  test('leaves a cluster node fewer clients, and can keep it from starting', () => {
    expect(start(1_024, {}, 3).maxClients).toBeLessThan(start(1_024).maxClients - 64);
    expect(start(160).maxClients).toBeGreaterThan(10);
    expect(() => start(160, {}, 3)).toThrow(/limit of open files is 160, which leaves no room/);
    expect(() => start(100)).toThrow(expect.objectContaining({ code: 'TOO_MANY_OPEN_FILES' }));
  });

  test('bounds CONFIG SET maxclients until it is raised', () => {
    const { files, system, maxClients } = start(1_024);
    const refusal = (value: unknown) => files.refuse([['MaxClients', String(value)]])?.text;
    expect(refusal(maxClients + 1)).toBe(
      "ERR CONFIG SET failed (possibly related to argument 'maxclients') - The operating system " +
        `is not able to handle the specified number of clients, try with ${maxClients}`,
    );
    expect([refusal(maxClients), refusal('many')]).toEqual([undefined, undefined]);
    system.limit += 1;
    expect(refusal(maxClients + 1)).toBeUndefined();
  });
});

describe.runIf(process.platform === 'linux')('a server with 256 descriptors', () => {
  const limit = 256;
  const wrapper = ['sh', '-c', `ulimit -n ${limit} && exec "$@"`, 'sh'];
  const sockets: Socket[] = [];

  afterEach(() => {
    for (const socket of sockets.splice(0)) socket.destroy();
  });

  /** Opens more connections than the server has descriptors. Resolves when all are established. */
  async function flood(port: number, request = ''): Promise<readonly string[]> {
    const replies: string[] = [];
    const open = (connected: (value: unknown) => void): void => {
      const socket = connect(port, '127.0.0.1').on('connect', () => connected(socket));
      socket.on('error', connected).on('data', (chunk) => replies.push(String(chunk)));
      if (request !== '') socket.write(request);
      sockets.push(socket);
    };
    await Promise.all(Array.from({ length: limit }, () => new Promise(open)));
    return replies;
  }

  async function startLimited(args: readonly string[] = []) {
    const http = await HttpServer.start({ wrapper, args });
    onTestFinished(() => http.stop());
    const client = await Connection.open(http.process.port);
    onTestFinished(() => client.close());
    await client.send('PING');
    return { http, client, pid: http.process.pid };
  }

  /** Writes enough for a new log segment, and checks that the reserve is still free. */
  async function expectRoomForStore(client: Connection, pid: number): Promise<void> {
    const value = 'x'.repeat(500_000);
    for (let at = 0; at < 6; at += 1) expect(await client.send('SET', 'a', value)).toBe('OK');
    expect(readdirSync(`/proc/${pid}/fd`).length).toBeLessThan(limit - 20);
  }

  test('refuses surplus clients on all ports, and still writes its log and reports', async () => {
    const sentinelPort = await findFreePort();
    const { http, client, pid } = await startLimited(['--sentinel-port', String(sentinelPort)]);
    const refusal = '-ERR max number of clients reached\r\n';
    for (const port of [sentinelPort, http.process.port]) {
      const replies = await flood(port);
      await expect.poll(() => replies).toContain(refusal);
    }
    await flood(http.port);
    await flood(http.port, 'GET /packages/uplot.js HTTP/1.1\r\nHost: localhost\r\n\r\n');
    expect((await http.ask('GET', '/readyz')).status).toBe(200);
    const { body: metrics } = await http.ask('GET', '/metrics');
    await expectRoomForStore(client, pid);
    const maxClients = Number(/^fencepost_max_clients (\d+)/m.exec(String(metrics))?.[1]);
    expect(maxClients).toBeLessThan(limit);
    // The anonymous connections to the Sentinel port came first, but had to make room.
    const info = String(await client.send('INFO', 'clients'));
    expect(Number(/connected_clients:(\d+)/.exec(info)?.[1])).toBeGreaterThanOrEqual(maxClients);
    expect(await client.send('CONFIG', 'SET', 'maxclients', '200')).toMatchObject({
      message: expect.stringContaining(`try with ${maxClients}`),
    });
    expect(http.process.output).toContain('the limit of open files allows no more clients');
  });

  test('keeps HTTP waiters from taking the connections of holders and probes', async () => {
    const { http, client, pid } = await startLimited();
    const holder = { owner: 'holder', ttlMs: 600_000 };
    expect((await http.ask('PUT', '/v1/locks/a', { body: holder })).status).toBe(201);
    let isRefused = false;
    for (let count = 1; !isRefused; count += 1) {
      const body = { owner: `waiter ${count}`, ttlMs: 600_000, waitMs: 600_000 };
      const note = ({ status }: { status: number }): void => {
        isRefused ||= status === 503;
      };
      // The other requests end with the server.
      void http.ask('PUT', '/v1/locks/a', { body }).then(note, () => {});
      const isQueued = async () =>
        String(await client.send('INFO')).includes(`blocked_clients:${count}\r`);
      await expect.poll(async () => isRefused || (await isQueued()), { interval: 1 }).toBe(true);
    }
    const replies = await flood(http.process.port, 'PING\r\n');
    await expect
      .poll(() => replies.filter((reply) => /PONG/.test(reply)).length)
      .toBeGreaterThan(50);
    expect((await http.ask('GET', '/readyz')).status).toBe(200);
    expect((await http.ask('PATCH', '/v1/locks/a', { body: holder })).status).toBe(200);
    await expectRoomForStore(client, pid);
  });

  test('counts TLS connections from before their handshake until they close', async () => {
    const authority = new TestAuthority();
    onTestFinished(() => authority.remove());
    const { cert, key } = authority.issue('server');
    const port = await findFreePort();
    const { http, client, pid } = await startLimited([
      ...['--tls-port', String(port), '--tls-cert-file', cert, '--tls-key-file', key],
      ...['--tls-ca-cert-file', authority.cert, '--tls-auth-clients', 'no'],
    ]);
    const ping = () =>
      new Promise<string>((resolve) => {
        const socket = connectTls({ host: '127.0.0.1', port, ca: readFileSync(authority.cert) });
        socket.on('error', () => {}).on('close', () => resolve(reply));
        let reply = '';
        socket.on('data', (chunk) => {
          reply += chunk;
        });
        socket.write('QUIT\r\n');
      });
    for (let count = 0; count < 160; count += 1) expect(await ping()).toBe('+OK\r\n');
    await flood(port);
    await flood(http.port);
    await expect.poll(() => http.process.output).toContain('allows no more clients');
    await expectRoomForStore(client, pid);
    // Silent connections make room once they have had their time.
    await expect.poll(ping).toBe('+OK\r\n');
  });

  test('does not start with much fewer', async () => {
    // Each address adds to the reserve, so the limit can be high enough to load the modules.
    const hosts = Array.from({ length: 16 }, (_, at) => `127.0.0.${at + 1}`).join();
    const few = ['sh', '-c', 'ulimit -n 170 && exec "$@"', 'sh'];
    const args = ['--http-port', '-1', '--host', hosts];
    await expect(startServer({ wrapper: few, args })).rejects.toThrow(
      /the limit of open files is 170, which leaves no room for clients; raise it to at least/,
    );
  });

  test('names the limit if Node.js cannot even load the modules', async () => {
    const few = ['sh', '-c', 'ulimit -n 80 && exec "$@"', 'sh'];
    await expect(startServer({ wrapper: few })).rejects.toThrow(/the limit of open files is/);
  });
});
