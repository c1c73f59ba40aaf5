import fs from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { clientsLosingPassword } from '../../src/cli/setup/password-clients.ts';
import type { Target } from '../../src/cli/setup/target.ts';
import { Connection } from '../harness/connection.ts';
import { eventually } from '../harness/eventually.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { sha256Hex } from '../harness/request.ts';
import { startServer } from '../harness/server-process.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';

/* What a start does with a changed ACL file or `requirepass`, on real processes. */

const admin = 'user default off\nuser admin on >admin ~* &* +@all\n';
const fileWith = (password: string, more = '') => `${admin}user app on >${password} +ping\n${more}`;

/** Returns the reply to the last command, or the error of a closed connection. */
async function ask(port: number, ...commands: readonly string[]): Promise<unknown> {
  const connection = await Connection.tryOpen({ port }, 5_000);
  if (connection === undefined) return new Error('no connection');
  let reply: unknown;
  try {
    for (const each of commands) reply = await connection.send(...each.split(' '));
  } catch (failure) {
    reply = failure;
  }
  connection.close();
  return reply;
}

const asAdmin = (port: number, command: string) => ask(port, 'AUTH admin admin', command);

/** Returns those of the passwords that work. */
async function working(port: number, user: string, passwords: string): Promise<string> {
  const all = passwords.split(' ');
  const replies = await Promise.all(all.map((each) => ask(port, `AUTH ${user} ${each}`)));
  return all.filter((_, at) => replies[at] === 'OK').join(' ');
}

async function openSingle(text: string | undefined, firstArgs: readonly string[] = []) {
  const folder = dirname(temporaryFolder());
  const [file, dataFolder] = [join(folder, 'users.acl'), join(folder, 'data')];
  const start = (content: string | Buffer | undefined, args: readonly string[]) => {
    if (content !== undefined) fs.writeFileSync(file, content);
    const flags = text === undefined ? args : ['--aclfile', file, ...args];
    return startServer({ dataFolder, args: flags });
  };
  const single = {
    file,
    memory: join(dataFolder, 'last-users'),
    server: await start(text, firstArgs),
    get port() {
      return single.server.port;
    },
    async restart(content?: string | Buffer, ...args: readonly string[]) {
      await single.server.end('SIGKILL');
      single.server = await start(content, args);
    },
  };
  onTestFinished(async () => void (await single.server.stop()));
  return single;
}

describe('a single server', () => {
  test('applies changed, added and removed lines, but no older file', async () => {
    const single = await openSingle(fileWith('a', 'user gone on >g\n'));
    await asAdmin(single.port, 'ACL SETUSER own on >o');
    await single.restart(fileWith('b', 'user added on >n\n'));
    expect(await working(single.port, 'app', 'a b')).toBe('b');
    expect(await asAdmin(single.port, 'ACL USERS')).toEqual([
      ...['added', 'admin', 'app', 'default', 'own'],
    ]);
    await single.restart(fileWith('a', 'user gone on >g\n'));
    expect(await working(single.port, 'app', 'a b')).toBe('b');
    expect(await working(single.port, 'gone', 'g')).toBe('');
    expect(single.server.output).toMatch(/the ACL file differs .* ACL LOAD .*app.*gone/);
    const status = await asAdmin(single.port, 'FENCEPOST STATUS');
    expect(String(status)).toMatch(/differs .* ACL LOAD /);
    await single.restart(fileWith('c'));
    expect(await working(single.port, 'app', 'a b c')).toBe('c');
  });

  test('keeps a change of ACL SETUSER until the line changes, which replaces it', async () => {
    const single = await openSingle(fileWith('a'));
    await asAdmin(single.port, 'ACL SETUSER app >spare +echo');
    await single.restart();
    expect(await ask(single.port, 'AUTH app spare', 'ECHO x')).toBe('x');
    await single.restart(fileWith('b'));
    expect(await working(single.port, 'app', 'a b spare')).toBe('b');
    expect(String(await ask(single.port, 'AUTH app b', 'ECHO x'))).toContain('NOPERM');
  });

  test('lets ACL LOAD correct a line that is too long', async () => {
    const single = await openSingle(fileWith('a'));
    await asAdmin(single.port, 'ACL SETUSER admin on');
    await single.restart(fileWith(`b ~${'k'.repeat(limits.userBytesMax)}`));
    expect(single.server.output).toContain('correct the ACL file, and run ACL LOAD');
    fs.writeFileSync(single.file, fileWith('c'));
    expect(await asAdmin(single.port, 'ACL LOAD')).toBe('OK');
    await expect.poll(() => working(single.port, 'app', 'a b c'), { timeout: 30_000 }).toBe('c');
  });

  test.each(['LOAD', 'SAVE'])('remembers the file of ACL %s at once', async (command) => {
    const single = await openSingle(fileWith('a'));
    if (command === 'LOAD') fs.writeFileSync(single.file, fileWith('b'));
    else await asAdmin(single.port, 'ACL SETUSER app resetpass >b');
    expect(await asAdmin(single.port, `ACL ${command}`)).toBe('OK');
    await single.restart(fileWith('c'));
    expect(await working(single.port, 'app', 'a b c')).toBe('c');
  });

  test('sees no change in a file that was saved again, or has become empty', async () => {
    const single = await openSingle(fileWith('a'));
    const before = fs.readFileSync(single.memory, 'utf8');
    const saved = `\ufeff# users\n${fileWith('a')}`.replaceAll('\n', '\r\n');
    for (const content of [Buffer.from(saved, 'utf16le'), '']) {
      await single.restart(content);
      expect(await working(single.port, 'app', 'a')).toBe('a');
      expect(await working(single.port, 'default', 'any')).toBe('');
    }
    expect(single.server.output).not.toContain('changed before this start');
    expect(before).not.toContain(sha256Hex('a'));
  });

  test.each(['missing', 'damaged'])('applies nothing if its memory is %s', async (kind) => {
    const single = await openSingle(fileWith('a'));
    await asAdmin(single.port, 'ACL SETUSER admin on');
    if (kind === 'missing') fs.rmSync(single.memory);
    else fs.writeFileSync(single.memory, '{}');
    for (let count = 0; count < 2; count += 1) {
      await single.restart(fileWith('b', 'user stale on >s\n'));
      expect(await working(single.port, 'app', 'a b')).toBe('a');
      expect(await working(single.port, 'stale', 's')).toBe('');
    }
  });

  test('brings back no password after a crash between storing and remembering it', async () => {
    const single = await openSingle(fileWith('a'));
    await asAdmin(single.port, 'ACL SETUSER admin on');
    const before = fs.readFileSync(single.memory);
    await single.restart(fileWith('b'));
    await asAdmin(single.port, 'ACL SETUSER app resetpass >c');
    fs.writeFileSync(single.memory, before);
    await single.restart();
    expect(await working(single.port, 'app', 'a b c')).toBe('c');
  });

  test('replaces the stored passwords of default only with a new requirepass', async () => {
    const single = await openSingle(undefined, ['--requirepass', 'a']);
    await ask(single.port, 'AUTH a', 'ACL SETUSER default >spare');
    const afterStartWith = async (password: string): Promise<string> => {
      await single.restart(undefined, '--requirepass', password);
      return await working(single.port, 'default', 'a b spare');
    };
    expect(await afterStartWith('spare')).toBe('a spare');
    expect(await afterStartWith('b')).toBe('b');
    expect(await afterStartWith('a')).toBe('b');
    expect(single.server.output).toContain('requirepass is none of the stored passwords');
    expect(fs.readFileSync(single.memory, 'utf8')).not.toContain(sha256Hex('a'));
  });

  test('applies a new requirepass after ACL SAVE and ACL LOAD', async () => {
    const single = await openSingle('user app on >x\n', ['--requirepass', 'a']);
    expect(await ask(single.port, 'AUTH a', 'ACL SAVE', 'ACL LOAD')).toBe('OK');
    for (const password of ['b', 'c']) {
      await single.restart(undefined, '--requirepass', password);
      expect(await working(single.port, 'default', 'a b c')).toBe(password);
    }
  });

  test('cluster apply lists only the clients of a password that it removes', async () => {
    const single = await openSingle(fileWith('a >b +client', 'user other on >a\n'));
    for (const [user, password] of ['app a', 'app b', 'other a'].map((each) => each.split(' '))) {
      const client = await Connection.open(single.port);
      onTestFinished(() => client.close());
      await client.send('HELLO', '2', 'AUTH', `${user}`, `${password}`, 'SETNAME', `${password}`);
    }
    const target = {
      members: [{ id: 1, host: '127.0.0.1' }],
      port: single.port,
      logins: [{ username: 'admin', password: 'admin' }],
    } as unknown as Target;
    const change = { kind: 'user', summary: '', command: [], isForeign: false } as const;
    const removal = { ...change, subject: 'app', removedHashes: [sha256Hex('a')] };
    expect(await clientsLosingPassword(target, [removal])).toEqual([
      expect.stringMatching(
        /^node 1: 127.0.0.1:\d+ \(a\) still uses an old password of user 'app'/,
      ),
    ]);
  });
});

/** Starts three nodes, each with the flags that `flagsOf` returns at the time of its start. */
async function openCluster(flagsOf: (id: number) => readonly string[]) {
  const group = await NodeGroup.choose({ partitionCount: 1 });
  onTestFinished(() => group.stop());
  const start = (id: number) => group.start(id, [...group.foundingFlags(id), ...flagsOf(id)]);
  const onAll = (user: string, passwords: string, expected: string) =>
    expect
      .poll(
        () => Promise.all(group.running.map((id) => working(group.portOf(id), user, passwords))),
        {
          timeout: 30_000,
        },
      )
      .toEqual(group.running.map(() => expected));
  const run = (login: string, command: string, id = 1) =>
    eventually(command, 60_000, async () => {
      const reply = await ask(group.portOf(id), `AUTH ${login}`, command);
      return reply instanceof Error ? undefined : reply;
    });
  const restart = async (id: number): Promise<void> => {
    await group.end(id, 'SIGTERM');
    await start(id);
  };
  const starts = Promise.all(group.ids.map(start));
  return { group, start, restart, onAll, run, starts };
}

describe('a cluster', { timeout: 180_000, tags: 'nightly' }, () => {
  test('takes a new file from any node, even without a majority, but no stale one', async () => {
    const folder = dirname(temporaryFolder());
    const write = (password: string, ...ids: number[]): void => {
      for (const id of ids) fs.writeFileSync(join(folder, `${id}`), fileWith(password));
    };
    write('a', 1, 2, 3);
    const cluster = await openCluster((id) => ['--aclfile', join(folder, `${id}`)]);
    const { group, start, restart, onAll, run } = cluster;
    await run('admin admin', 'FENCEPOST INIT');
    await cluster.starts;
    for (const id of group.ids) await run('admin admin', 'ACL USERS', id);
    write('b', 1, 2);
    for (const id of group.ids) {
      await restart(id);
      await onAll('app', 'a b', 'b');
    }
    // Node 3 misses a password that the cluster gets and revokes.
    write('b', 3);
    await restart(3);
    await group.end(3, 'SIGKILL');
    await run('admin admin', 'ACL SETUSER app >leaked');
    await run('admin admin', 'ACL SETUSER app <leaked');
    write('leaked', 3);
    await start(3);
    await onAll('app', 'b leaked', 'b');
    for (const id of group.ids) await group.end(id, 'SIGKILL');
    // Without a leader, only the node's unapplied log shows that the password was removed.
    write('leaked', 1);
    await start(1);
    expect(await working(group.portOf(1), 'app', 'b leaked')).toBe('b');
    await group.end(1, 'SIGKILL');
    write('c', 1);
    await start(1);
    expect(await working(group.portOf(1), 'app', 'b c')).toBe('c');
    await Promise.all([start(2), start(3)]);
    await onAll('app', 'a b c leaked', 'c');
  });

  test('changes its password as the Kubernetes guide says, and no login fails', async () => {
    let password = 'old';
    const cluster = await openCluster(() => ['--requirepass', password]);
    const { group, restart, onAll, run } = cluster;
    await run('old', 'FENCEPOST INIT');
    await cluster.starts;
    const refusal = await ask(group.portOf(1), 'AUTH old', 'CONFIG SET requirepass new');
    expect(String(refusal)).toContain('it would change only this node');
    const rollOut = async (expected: string): Promise<void> => {
      await onAll('default', 'old new', expected);
      for (const id of group.ids) {
        await restart(id);
        for (const each of group.ids) {
          expect(await working(group.portOf(each), 'default', expected)).toBe(expected);
        }
      }
    };
    await run('old', `ACL SETUSER default #${sha256Hex('new')}`);
    password = 'new';
    await rollOut('old new');
    await run('new', 'ACL SETUSER default nopass');
    await rollOut('new');
    await onAll('default', 'old new', 'new');
  });
});
