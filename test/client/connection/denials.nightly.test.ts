import { once } from 'node:events';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { findErrorKind } from '../../../src/base/error-kind.ts';
import { withDeniedNames } from '../../../src/client/connection/denials.ts';
import { ReplyError } from '../../../src/client/errors.ts';
import { FencepostClient } from '../../../src/index.ts';
import { Connection } from '../../harness/connection.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { runMain } from '../../harness/run-main.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

const refusal = 'NOPERM No permissions to access a key';
const named = `${refusal} (user 'ann', key 'other')`;

let server: ServerProcess;
let httpPort: number;

beforeAll(async () => {
  httpPort = await findFreePort();
  server = await startServer({ args: ['--http-port', String(httpPort)] });
  const admin = await Connection.open(server.port);
  await admin.send('ACL', 'SETUSER', 'ann', 'on', '>pw', '~app:*', '+@all', '-klocks');
  await admin.send('ACL', 'SETUSER', 'default', 'resetkeys');
  admin.close();
});

afterAll(() => server.stop());

test.for([
  ...['get other', 'force other', 'lock other', 'run other -- true', 'unlock other me'],
  ...['extend other me --ttl 1s', 'waiters other', 'history other', 'call GET other'],
])('`fencepost %s` names the user and the key', async (line) => {
  const env = { FENCEPOST_NODES: `redis://ann:pw@127.0.0.1:${server.port}` };
  const { code, stderr } = await runMain(line.split(' '), { env });
  expect({ code, stderr }).toEqual({ code: 1, stderr: `fencepost: ${named}\n` });
});

test('a refused command names the user and the command', async () => {
  const { stderr } = await runMain(['locks', '--url', `redis://ann:pw@127.0.0.1:${server.port}`]);
  expect(stderr).toContain("User ann has no permissions to run the 'klocks' command");
});

test('FencepostClient names the user, and the keys or the channel', async () => {
  const client = new FencepostClient({ port: server.port, username: 'ann', password: 'pw' });
  await expect(client.acquire('other', { ttlMs: 1_000 })).rejects.toMatchObject({
    code: 'NOPERM',
    message: named,
  });
  await expect(client.call('MGET', 'app:1', 'b')).rejects.toThrow(
    "(user 'ann', at least one of the keys 'app:1', 'b')",
  );
  await expect(client.call('PUBLISH', 'news', 'x')).rejects.toThrow("'ann', channel 'news')");
  await client.close();
});

test('the HTTP API names the user and the key', async () => {
  const url = `http://127.0.0.1:${httpPort}/v1/locks/other`;
  const response = await fetch(url, { headers: { authorization: `Basic ${btoa('ann:pw')}` } });
  expect(await response.json()).toMatchObject({ status: 403, code: 'NOPERM', detail: named });
  const detail = `${refusal} (user 'default', key 'other')`;
  expect(await (await fetch(url)).json()).toMatchObject({ detail });
});

test("Redis clients still get Redis' own text", async () => {
  const connection = await Connection.open(server.port);
  expect(String(await connection.send('GET', 'other'))).toMatch(/access a key$/);
  connection.close();
});

test('ACL LOG omits the probes of StackExchange.Redis, but no other read', async () => {
  const [admin, app] = [await Connection.open(server.port), await Connection.open(server.port)];
  onTestFinished(() => admin.close());
  onTestFinished(() => app.close());
  await admin.send('ACL', 'SETUSER', 'cat', 'on', '>pw', '~app:*', '+get');
  await app.send('AUTH', 'cat', 'pw');
  const logged = async (line: string) => {
    await admin.send('ACL', 'LOG', 'RESET');
    expect(String(await app.send(...line.split(' ')))).toContain('NOPERM');
    return await admin.send('ACL', 'LOG');
  };
  for (const line of ['GET __Booksleeve_TieBreak', 'CONFIG GET databases', 'READWRITE']) {
    expect(await logged(line)).toEqual([]);
  }
  for (const line of ['GET other', 'CONFIG GET databases *', 'DEL __Booksleeve_TieBreak']) {
    expect(await logged(line)).toHaveLength(1);
  }
});

test.for([
  () => Promise.resolve('ann'),
  () =>
    Promise.reject(new ReplyError("NOPERM User ann has no permissions to run the 'acl' command")),
])('the server is asked for the user of a certificate (%#)', async (send) => {
  const caller = { user: undefined, send };
  const failure = await withDeniedNames(new ReplyError(refusal), ['KGET', 'other'], caller);
  expect(failure).toMatchObject({ message: named });
});

test("a key's name doesn't change the kind of the error", () => {
  expect(findErrorKind(`${refusal} (user 'ann', key 'jobs to run now')`)).toBe('access-denied');
});

test.for([
  ['WRONGPASS', 'resetpass'],
  ['NOPERM', 'resetkeys'],
] as const)('a lock that is lost to %s names that reply', async ([code, rule]) => {
  const admin = await Connection.open(server.port);
  onTestFinished(() => admin.close());
  await admin.send('ACL', 'SETUSER', 'bob', 'on', '>pw', '~*', '+@lock');
  const client = new FencepostClient({ port: server.port, username: 'bob', password: 'pw' });
  onTestFinished(() => client.close());
  const { signal } = await client.acquire(rule, { ttlMs: 3_000 });
  await Promise.all([once(signal, 'abort'), admin.send('ACL', 'SETUSER', 'bob', rule)]);
  const message = expect.stringContaining(code);
  expect(signal.reason).toMatchObject({ reason: 'unconfirmed', message, cause: { code } });
});
