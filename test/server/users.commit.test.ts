import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { eventually } from '../harness/eventually.ts';
import { sha256Hex } from '../harness/request.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

let folder: string;
let aclFile: string;
let server: ServerProcess;
let admin: Connection;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'fencepost-users-'));
  aclFile = join(folder, 'users.acl');
  await writeFile(aclFile, 'user alice on >first +@lock ~app:*\n\nuser bob on nopass +ping\n');
  server = await start();
  admin = await Connection.open(server.port);
});

afterAll(async () => {
  admin?.close();
  await server?.stop();
  await rm(folder, { recursive: true, force: true });
});

async function start(...args: readonly string[]): Promise<ServerProcess> {
  const all = ['--aclfile', aclFile, ...args];
  return await startServer({ dataFolder: join(folder, 'data'), args: all });
}

async function logIn(name: string, password: string): Promise<Connection> {
  const connection = await Connection.open(server.port);
  expect(await connection.send('AUTH', name, password)).toBe('OK');
  return connection;
}

async function isClosed(connection: Connection): Promise<void> {
  await eventually('the connection closes', 10_000, () => (connection.isOpen ? undefined : true));
}

test('the users of a new server come from the ACL file', async () => {
  const alice = await logIn('alice', 'first');
  expect(await alice.send('KLOCK', 'app:1', 'me', '60000')).toBeGreaterThan(0);
  expect(String(await alice.send('KLOCK', 'other', 'me', '60000'))).toContain('NOPERM');
  expect(String(await alice.send('FLUSHALL'))).toContain("run the 'flushall' command");
  expect(await admin.send('CLIENT', 'KILL', 'USER', 'alice')).toBe(1);
  await isClosed(alice);
  const [denied] = (await admin.send('ACL', 'LOG')) as readonly (readonly unknown[])[];
  expect(denied?.slice(0, 10)).toEqual([
    ...['count', 1, 'reason', 'command', 'context', 'toplevel', 'object', 'flushall'],
    ...['username', 'alice'],
  ]);
});

test('a password can be replaced without an interruption, and the old one logs out', async () => {
  const [old, idle] = [await logIn('alice', 'first'), await logIn('bob', '')];
  expect(await admin.send('ACL', 'SETUSER', 'alice', '>second')).toBe('OK');
  const renewed = await logIn('alice', 'second');
  expect(await old.send('PING')).toBe('PONG');
  expect(await admin.send('ACL', 'SETUSER', 'alice', '<first')).toBe('OK');
  await isClosed(old);
  expect(await renewed.send('PING')).toBe('PONG');
  expect(await idle.send('PING')).toBe('PONG');
  expect(await renewed.send('ACL', 'WHOAMI')).toBeInstanceOf(Error);
});

test('a transaction is queued with hashes of passwords, as another node may run it', async () => {
  const client = await Connection.open(server.port);
  const hash = sha256Hex('unknown');
  for (const request of [['MULTI'], ['ACL', 'SETUSER', 'bob', '<unknown']]) {
    await client.send(...request);
  }
  expect(String(await client.send('EXEC'))).toContain(`modifier '!${hash}'`);
  client.close();
});

test('a deleted user is disconnected, and changed rules apply to open connections', async () => {
  const bob = await logIn('bob', '');
  expect(await bob.send('ECHO', 'x')).toBeInstanceOf(Error);
  expect(await admin.send('ACL', 'SETUSER', 'bob', '+echo', '+subscribe', '&news')).toBe('OK');
  expect(await bob.send('ECHO', 'x')).toBe('x');
  expect(await admin.send('ACL', 'DELUSER', 'bob')).toBe(1);
  await isClosed(bob);
});

test('a transaction is refused if the rules have changed since MULTI', async () => {
  const alice = await logIn('alice', 'second');
  for (const request of [['MULTI'], ['SET', 'app:2', 'x']]) await alice.send(...request);
  expect(await admin.send('ACL', 'SETUSER', 'alice', '-set')).toBe('OK');
  expect(String(await alice.send('EXEC'))).toContain('EXECABORT');
  expect(await admin.send('GET', 'app:2')).toBe(null);
  alice.close();
});

test('ACL SAVE and LOAD use the file, and the users survive a restart without it', async () => {
  expect(await admin.send('ACL', 'SETUSER', 'carol', 'on', '>x', '+@all')).toBe('OK');
  expect(await admin.send('ACL', 'SAVE')).toBe('OK');
  expect(await readFile(aclFile, 'utf8')).toContain(`user carol on #${sha256Hex('x')} `);
  await writeFile(aclFile, 'user dave on >x +nope\nuser dave\n');
  const problem = String(await admin.send('ACL', 'LOAD'));
  expect(problem).toContain(`${aclFile}:1: Error in applying operation '+nope'`);
  expect(await admin.send('ACL', 'USERS')).toEqual(['alice', 'carol', 'default']);
  await writeFile(aclFile, 'user dave on >x +@all ~* &*\n');
  expect(await admin.send('ACL', 'LOAD')).toBe('OK');
  expect(await admin.send('ACL', 'USERS')).toEqual(['dave', 'default']);
  expect(await admin.send('ACL', 'SETUSER', 'erin')).toBe('OK');
  await server.stop();
  server = await start();
  admin = await Connection.open(server.port);
  expect(await admin.send('ACL', 'USERS')).toEqual(['dave', 'default', 'erin']);
});

test('requirepass is the password of the default user until that user gets its own', async () => {
  expect(await admin.send('CONFIG', 'SET', 'requirepass', 'old')).toBe('OK');
  expect(await admin.send('ACL', 'SETUSER', 'default', '-get|x')).toBeInstanceOf(Error);
  expect(await admin.send('ACL', 'SETUSER', 'default', '-monitor')).toBe('OK');
  const old = await logIn('default', 'old');
  expect(await admin.send('CONFIG', 'SET', 'requirepass', 'new')).toBe('OK');
  (await logIn('default', 'new')).close();
  // Like Redis, the server keeps connections that used the old password.
  expect(await admin.send('ACL', 'SETUSER', 'dave', 'off')).toBe('OK');
  expect(await old.send('PING')).toBe('PONG');
  old.close();
  expect(await admin.send('ACL', 'SETUSER', 'default', '>own')).toBe('OK');
  for (const password of ['new', 'own']) (await logIn('default', password)).close();
  const refusal = String(await admin.send('CONFIG', 'SET', 'requirepass', 'other'));
  expect(refusal).toContain('ACL SETUSER default');
});

test('an administrator who has lost the password replaces the users at a restart', {
  tags: 'nightly',
}, async () => {
  expect(await admin.send('ACL', 'SETUSER', 'default', 'resetpass', '>forgotten')).toBe('OK');
  await server.stop();
  await writeFile(aclFile, 'user default on >new +@all ~* &*\n');
  server = await start();
  const client = await Connection.open(server.port);
  expect(await client.send('AUTH', 'default', 'new')).toBeInstanceOf(Error);
  client.close();
  await server.stop();
  server = await start('--aclfile-at-start', 'yes');
  const root = await eventually('the file is loaded', 20_000, async () => {
    const connection = await Connection.open(server.port);
    if ((await connection.send('AUTH', 'default', 'new')) === 'OK') return connection;
    connection.close();
    return undefined;
  });
  expect(await root.send('ACL', 'USERS')).toEqual(['default']);
  expect(server.output).toContain('replaced all users with those in the ACL file');
  root.close();
});
