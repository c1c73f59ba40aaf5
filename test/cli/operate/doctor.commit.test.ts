import { once } from 'node:events';
import { createServer } from 'node:net';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { findFreePort } from '../../harness/free-port.ts';
import { CarelessClients } from '../../harness/locking-bugs.ts';
import { lacks } from '../../harness/requirements.ts';
import { runMain } from '../../harness/run-main.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

const doctorAt = (port: number, ...flags: readonly string[]) =>
  runMain(['doctor', '--port', String(port), ...flags]);

describe('fencepost doctor', () => {
  let server: ServerProcess;
  let clients: CarelessClients;
  const doctor = (...flags: readonly string[]) => doctorAt(server.port, ...flags);

  beforeAll(async () => {
    server = await startServer();
    clients = await CarelessClients.open(server.port, ['SELECT', '3']);
  });

  afterAll(async () => {
    clients?.close();
    await server?.stop();
  });

  test('an all-clear says since when the server has been watching', async () => {
    const { code, stdout, stderr } = await doctor();
    expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
    expect(stdout).toMatch(/^No findings .*\nThe server has been watching since 2\d{3}-.*\.\n/);
    expect(stdout).toMatch(/\nThe doctor calls a lock stuck only .* locks --sort blocked\n$/);
  });

  test('a late holder without an overlap is shown, and the exit code is 0', async () => {
    await clients.releaseLate('mail:7');
    const { code, stdout } = await doctor();
    expect(code).toBe(0);
    expect(stdout).toMatch(
      /^warning {2}late-holder {2}mail:\*\n +client: +billing \(127\.0\.0\.1\)/,
    );
    expect(stdout).toMatch(/worst: +mail:7: .*\n +At .*, in database 3\.\n +remedy: +\w/);
    expect(stdout).toContain('1 group of findings, none serious');
  });

  test('a lock that was taken away comes first, and the exit code is 6', async () => {
    await clients.deleteLate('report:1', 'report:2');
    const { code, stdout } = await doctor('--since', '1h');
    expect(code).toBe(6);
    expect(stdout).toMatch(/^SERIOUS {2}lock-taken-away {2}report:\*\n.*\n +count: +2 times/);
  });

  test('--since hides older groups, which then have no effect on the exit code', async () => {
    const { code, stdout } = await doctor('--since', '1ms');
    expect(code).toBe(0);
    expect(stdout).toMatch(/^No findings .*--since hides \d older groups/s);
    expect((await doctor('--since', '30')).code).toBe(64);
    expect((await doctor('--since', '0')).code).toBe(64);
  });

  test('no control character of a key reaches the terminal, and JSON has its bytes', async () => {
    const key = '\x1b[2J\r\nSERIOUS\xc2\x9b\xe2\x80\xae\xff';
    await clients.deleteLate(key);
    const [text, json] = [await doctor(), await doctor('--json')];
    expect(text.stdout).toContain(String.raw`\x1b[2J\r\nSERIOUS\xc2\x9b\xe2\x80\xae\xff`);
    for (const { stdout } of [text, json]) expect(stdout).not.toMatch(/(?!\n)[\p{Cc}\p{Cf}]/u);
    expect(json.code).toBe(6);
    expect(JSON.parse(json.stdout).findings).toContainEqual(
      expect.objectContaining({ keyBase64: btoa(key), db: 3, serious: true }),
    );
  });

  test('a user sees only its own keys, and learns which permission it lacks', async () => {
    await clients.mailer.sendAll([
      ['ACL', 'SETUSER', 'mail', 'on', 'nopass', '~mail:*', '+kdoctor'],
      ['ACL', 'SETUSER', 'guest', 'on', 'nopass', '+ping'],
    ]);
    const own = await doctor('--user', 'mail', '--json');
    expect(own.code).toBe(0);
    expect(JSON.parse(own.stdout).findings).toMatchObject([{ key: 'mail:7', serious: false }]);
    const stderr = expect.stringMatching(/NOPERM .* \+kdoctor\n$/);
    expect(await doctor('--user', 'guest')).toEqual({ code: 1, stdout: '', stderr });
  });
});

/** Starts a server that answers every request with the same bytes, and returns its port. */
async function serverThatReplies(reply: string): Promise<number> {
  const port = await findFreePort();
  const server = createServer((socket) => {
    socket.on('data', () => socket.write(reply)).on('error', () => {});
  });
  onTestFinished(() => void server.close());
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return port;
}

test('a report that omits findings says so', async () => {
  const reply = '*6\r\n+since-ms\r\n:0\r\n+omitted\r\n:1200\r\n+findings\r\n*0\r\n';
  const { stdout } = await doctorAt(await serverThatReplies(reply));
  expect(stdout).toContain('The list is incomplete: it omits 1,200 findings');
});

/** Returns the text of a report with one group. */
async function reportOf(fields: Readonly<Record<string, string>>): Promise<string> {
  const texts = Object.entries({ pattern: 'k', 'client-user': 'default', ...fields });
  const numbers = ['count', 'db', 'first-ms', 'last-ms', 'time-ms'].map((name) => [name, 1]);
  const pairs = [
    ...texts.map(([name, text]) => `+${name}\r\n+${text}\r\n`),
    ...numbers.map(([name, number]) => `+${name}\r\n:${number}\r\n`),
  ];
  const start = '*6\r\n+since-ms\r\n:0\r\n+omitted\r\n:0\r\n+findings\r\n*1\r\n';
  const port = await serverThatReplies(`${start}*${2 * pairs.length}\r\n${pairs.join('')}`);
  return (await doctorAt(port)).stdout;
}

test.each([
  ['billing-*', '*', 'billing-* on several hosts'],
  ['', '*', 'without a name on several hosts'],
  ['', '10.0.0.7', 'without a name (10.0.0.7)'],
])('the client "%s" on the host %s is shown as %s', async (name, host, shown) => {
  const report = await reportOf({ kind: 'late-holder', 'client-name': name, 'client-host': host });
  expect(report).toContain(`  client:  ${shown}\n`);
});

test('a report leads on to the blocked locks, unless it has a stuck lock', async () => {
  expect(await reportOf({ kind: 'late-holder' })).toMatch(/fencepost locks --sort blocked\n$/);
  expect(await reportOf({ kind: 'stuck-lock' })).toMatch(/stuck-lock.*watching since [^\n]*\n$/s);
});

test('a server that sends no report is not taken for an all-clear', async () => {
  const stderr = expect.stringContaining("isn't Fencepost");
  const port = await serverThatReplies('+OK\r\n');
  expect(await doctorAt(port)).toEqual({ code: 1, stdout: '', stderr });
  expect(await doctorAt(await findFreePort())).toMatchObject({ code: 69, stdout: '' });
});

test.skipIf(lacks('redis'))('Redis has no doctor', async () => {
  const redis = await startServer({ kind: 'redis' });
  onTestFinished(async () => void (await redis.stop()));
  const stderr = expect.stringContaining('the server has no doctor');
  expect(await doctorAt(redis.port)).toEqual({ code: 1, stdout: '', stderr });
});
