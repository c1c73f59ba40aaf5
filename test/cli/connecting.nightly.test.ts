import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { parseDuration } from '../../src/cli/duration.ts';
import { FencepostClient } from '../../src/index.ts';
import { TestAuthority } from '../harness/certificates.ts';
import { findFreePort } from '../harness/free-port.ts';
import { runFencepost } from '../harness/run-command.ts';
import { runMain } from '../harness/run-main.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

const [authority, stranger] = [new TestAuthority(), new TestAuthority()];
const [own, foreign] = [authority.issue('own'), stranger.issue('foreign')];
const password = 'hunter2';
let server: ServerProcess;
let tlsPort: number;

beforeAll(async () => {
  tlsPort = await findFreePort();
  const files = ['--tls-cert-file', own.cert, '--tls-key-file', own.key];
  server = await startServer({
    args: ['--tls-port', `${tlsPort}`, ...files, '--tls-ca-cert-file', authority.cert],
    env: { FENCEPOST_REQUIREPASS: password },
  });
  const client = new FencepostClient({ port: server.port, password });
  await client.call('ACL', 'SETUSER', 'nothing', 'on', `>${password}`);
  await client.close();
});

afterAll(async () => {
  await server.stop();
  authority.remove();
  stranger.remove();
});

/** One command for each way in which commands connect. */
function runEach(flags: readonly string[]) {
  const commands = [
    ['run', ...flags, 'job', '--', 'true'],
    ['call', ...flags, 'DBSIZE'],
    ['backup', ...flags, join(authority.folder, 'backup')],
  ];
  return Promise.all(commands.map((args) => runMain(args)));
}

const secure = (scheme = 'rediss', port = tlsPort) =>
  `--url=${scheme}://:${password}@127.0.0.1:${port}`;
const trust = ['--cacert', authority.cert];
const identify = ({ cert, key } = own) => ['--cert', cert, '--key', key];

test('every command that connects has the same flags', async () => {
  const commands = ['lock', 'shell', 'call', 'backup', 'check', 'cluster add', '--lock x'];
  const flags = 'node url host port user requirepass-file tls cacert cert key timeout'.split(' ');
  for (const command of commands) {
    const { stdout } = await runMain([...command.split(' '), '--help']);
    for (const flag of flags) expect(stdout, command).toContain(`--${flag} `);
    const coversAllDatabases = /^(backup|check|cluster)/.test(command);
    expect(stdout.includes('--db '), command).toBe(!coversAllDatabases);
  }
});

test('a URL gives the address, login, database and TLS', async () => {
  const flags = [`${secure()}/2`, ...trust, ...identify(), '--timeout', '30s'];
  for (const result of await runEach(flags)) expect(result).toMatchObject({ code: 0, stderr: '' });
  await runFencepost(['lock', 'second', '--ttl', '1h30m', '--wait', '0', ...flags]);
  const env = { FENCEPOST_REQUIREPASS: password };
  const exists = async (...more: string[]) =>
    (await runMain(['call', ...more, 'EXISTS', 'second'], { env })).stdout;
  expect(await exists('--node', `127.0.0.1:${server.port}`, '--db', '2')).toBe('(integer) 1\n');
  expect(await exists('--url', `127.0.0.1:${server.port}`, '--db', '2')).toBe('(integer) 1\n');
  expect(await exists('--port', `${server.port}`)).toBe('(integer) 0\n');
});

const mistakes: Record<string, () => readonly [readonly string[], number, string]> = {
  'no client certificate': () => [[secure(), ...trust], 64, 'needs a certificate'],
  'a foreign client certificate': () => [
    [secure(), ...trust, ...identify(foreign)],
    64,
    "doesn't accept",
  ],
  'an unknown authority': () => [[secure(), ...identify()], 64, 'TLS failed'],
  'plain text to the TLS port': () => [[secure('redis')], 64, 'requires TLS'],
  'TLS to the plain port': () => [[secure('rediss', server.port)], 64, "doesn't use TLS"],
  'the key of another certificate': () => [
    [secure(), ...identify({ ...own, key: foreign.key })],
    64,
    foreign.key,
  ],
  'no password': () => [['--port', `${server.port}`], 1, 'NOAUTH'],
  'a wrong password': () => [
    [`--url=redis://:${password}x@127.0.0.1:${server.port}`],
    1,
    'WRONGPASS',
  ],
  'no permission': () => [[secure('redis', server.port), '--user', 'nothing'], 1, 'NOPERM'],
};

test.for(Object.keys(mistakes))('%s is no outage', async (mistake) => {
  const [flags = [], code, reason = ''] = mistakes[mistake]?.() ?? [];
  for (const result of await runEach(flags)) {
    expect(result).toMatchObject({ code, stderr: expect.stringContaining(reason) });
    expect(result.stderr).not.toContain(password);
  }
});

test('the client reports a wrong host name, even if another node is down', async () => {
  const tls = { ca: readFileSync(authority.cert), servername: 'other.example' };
  const client = new FencepostClient({
    nodes: [{ port: tlsPort }, { port: await findFreePort() }],
    tls,
    timeoutMs: 2_000,
  });
  await expect(client.get('a')).rejects.toThrow(/TLS failed: Host.* other.example/);
  await client.close();
});

async function listen(reply: string): Promise<string[]> {
  const mock = createServer((socket) =>
    socket
      .on('error', () => {})
      .resume()
      .end(reply),
  );
  await once(mock.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void mock.close());
  return ['--port', `${(mock.address() as AddressInfo).port}`];
}

test.for([[[]], [['--tls']]])(
  'a proxy that closes every connection is an outage %j',
  async ([more]) => {
    const results = await runEach([...(await listen('')), ...(more ?? []), '--timeout', '1s']);
    expect(results.map(({ code }) => code)).toEqual([69, 69, 69]);
  },
);

test('protected mode is no outage', async () => {
  const results = await runEach(await listen('-DENIED Running in protected mode\r\n'));
  expect(results.map(({ code }) => code)).toEqual([1, 1, 1]);
});

test('errors never repeat a password', async () => {
  const url = `redis://:${password}@127.0.0.1:${server.port}`;
  const file = join(authority.folder, 'password');
  const env = { FENCEPOST_PORT: `${server.port}` };
  writeFileSync(file, `${password}2`);
  for (const flags of [
    ['--host', url],
    ['--db', url],
    ['--cacert', url],
    ['--node', url.replace('redis://', '')],
    ['--url', url.replace('@', '/@')],
    ['--url', url.replace('redis://', '')],
    ['--url', url, '--requirepass-file', file],
    [`--password=${password}`],
    [`-P${password}`],
  ]) {
    const { code, stderr } = await runMain(['get', 'a', ...flags], { env });
    expect([code, stderr.includes(password)], stderr).toEqual([64, false]);
  }
});

test('durations can be 0, fractions, and have several units', () => {
  const texts = ['0', '0s', '1.5s', '1h30m', '1m0.5s', '500ms', '5m', '1d', '0.1ms'];
  expect(texts.map(parseDuration)).toEqual([0, 0, 1_500, 5.4e6, 60_500, 500, 3e5, 8.64e7, 1]);
  for (const text of ['', '30', '1h30', '1m1h', '-1s', '1,5s', 's', `${'9'.repeat(20)}d`]) {
    expect(() => parseDuration(text), text).toThrow('Write a duration');
  }
});
