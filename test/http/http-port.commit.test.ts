import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { eventually } from '../harness/eventually.ts';
import { findFreePort, reservePorts } from '../harness/free-port.ts';
import { expectRealTimeBelow } from '../harness/real-time.ts';
import { ServerProcess, startServer } from '../harness/server-process.ts';
import { HttpServer } from './http-client.ts';

const startMsMax = 30_000;

test('health checks list their results with ?verbose', async () => {
  const http = await HttpServer.start();
  expect(await http.ask('GET', '/livez')).toMatchObject({ status: 200, body: 'ok\n' });
  expect(await http.ask('GET', '/readyz')).toMatchObject({ status: 200, body: 'ok\n' });
  const verbose = await http.ask('GET', '/readyz?verbose');
  expect(verbose.body).toBe('[+]leaders ok\n[+]replicas ok\n[+]disk ok\nok\n');
  await http.stop();
});

test('a node that waits for its cluster is live, but not ready', async () => {
  const [dataFolder, port, httpPort] = [
    mkdtempSync(join(tmpdir(), 'fencepost-http-')),
    await findFreePort(),
    await findFreePort(),
  ];
  const peers = `1=127.0.0.1:${await findFreePort()},2=127.0.0.1:${await findFreePort()}`;
  const args = ['--node-id', '1', '--peers', peers, '--http-port', String(httpPort)];
  const server = new ServerProcess({ args }, { port, dataFolder, ownFolder: true });
  const http = new HttpServer(server, httpPort);
  const checks = await eventually('the node waits', startMsMax, async () => {
    const response = await http.ask('GET', '/readyz').catch(() => undefined);
    return /cluster/.test(String(response?.body)) ? response : undefined;
  });
  expect(checks.status).toBe(503);
  expect(checks.body).toMatch(/^\[-\]cluster failed: waiting for node 2 .*\nfailed\n$/);
  expect((await http.ask('GET', '/livez')).status).toBe(200);
  expect((await http.ask('GET', '/metrics')).body).toContain('\nfencepost_partitions 0\n');
  const lock = await http.ask('GET', '/v1/locks/a');
  expect(lock).toMatchObject({ status: 503, body: { code: 'CLUSTERDOWN' } });
  await http.stop();
  rmSync(dataFolder, { recursive: true, force: true });
});

test('the server starts without HTTP only if the port in use is the default one', {
  tags: 'nightly',
}, async () => {
  const port = await reservePorts(1);
  const other = createServer().listen(port + 1000, '127.0.0.1');
  await once(other, 'listening');
  const server = await startServer({ port, env: { FENCEPOST_HTTP_PORT: '-1' } });
  expect(server.output).toMatch(/warn +continuing without HTTP: port \d+ on .* already in use/);
  await server.stop();
  const args = ['--http-port', String(port + 1000)];
  await expect(startServer({ port, args })).rejects.toThrow(/port \d+ on .* already in use/);
  other.close();
});

test('the default HTTP port is the client port plus 1000, and can be turned off', {
  tags: 'nightly',
}, async () => {
  const port = await reservePorts(1);
  const server = await startServer({ port, env: { FENCEPOST_HTTP_PORT: '-1' } });
  const http = new HttpServer(server, port + 1000);
  expect((await http.ask('GET', '/livez')).status).toBe(200);
  await server.stop();
  const without = await startServer({ port, args: ['--http-port', '0'] });
  await expect(http.ask('GET', '/livez')).rejects.toThrow(/ECONNREFUSED/);
  await without.stop();
});

test('a connection without a request does not delay a graceful stop', {
  tags: 'nightly',
}, async () => {
  const http = await HttpServer.start();
  const open = () => connect(http.port, '127.0.0.1').on('error', () => {});
  const unused = open();
  await once(unused, 'connect');
  // This request waits for its body. The end of the grace period would close both connections.
  const busy = open();
  const headers = ['Host: localhost', 'Content-Type: application/json', 'Content-Length: 2'];
  busy.write(`PUT /v1/locks/a HTTP/1.1\r\n${headers.join('\r\n')}\r\nExpect: 100-continue\r\n\r\n`);
  let received = '';
  busy.on('data', (chunk) => {
    received += chunk;
  });
  await once(busy, 'data');
  const busyClosed = new Promise((resolve) => busy.once('close', resolve));
  const startMs = performance.now();
  const stopped = http.stop();
  await new Promise((resolve) => unused.once('close', resolve));
  expect(received).toBe('HTTP/1.1 100 Continue\r\n\r\n');
  busy.write('{}');
  await Promise.all([busyClosed, stopped]);
  expect(received).toMatch(/HTTP\/1.1 [45]\d\d /);
  expectRealTimeBelow(performance.now() - startMs, 9_000);
});
