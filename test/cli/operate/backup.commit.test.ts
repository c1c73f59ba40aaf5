import { once } from 'node:events';
import { mkdir, mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { verifyBackup } from '../../../src/recovery/restore.ts';
import { Connection } from '../../harness/connection.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { type CommandResult, runFencepost } from '../../harness/run-command.ts';
import { runMain } from '../../harness/run-main.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

let folder = '';
let file = '';
const servers: ServerProcess[] = [];

async function start(args: readonly string[], dataFolder?: string): Promise<Connection> {
  const server = await startServer({ args, ...(dataFolder !== undefined && { dataFolder }) });
  servers.push(server);
  return await Connection.open(server.port);
}

async function run(...args: readonly string[]): Promise<CommandResult> {
  const result = await runMain(args);
  expect(result.code, result.stderr).toBe(0);
  return result;
}

/** Writes the next number to two keys in turn, until the returned function is called. */
function writeNumbers(connection: Connection): () => Promise<number> {
  let isStopping = false;
  const write = async (): Promise<number> => {
    let number = 0;
    while (!isStopping) {
      number += 1;
      await connection.send('SET', '{n}:first', String(number));
      await connection.send('SET', '{n}:second', String(number));
    }
    return number;
  };
  const ended = write();
  return () => {
    isStopping = true;
    return ended;
  };
}

/** Returns the pages of KLOCKS. */
async function listLocks(client: Connection, cursor = '0'): Promise<readonly unknown[]> {
  const [next, page] = [await client.send('KLOCKS', cursor)].flat();
  return next === '0' ? [page] : [page, ...(await listLocks(client, String(next)))];
}

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'fencepost-backup-'));
  file = join(folder, 'backup');
});

afterEach(async () => {
  await Promise.all(servers.splice(0).map((server) => server.stop()));
});

afterAll(async () => {
  await rm(folder, { recursive: true, force: true });
});

describe('a backup of a running server', () => {
  const script = 'return redis.call("GET", KEYS[1])';
  const many = Array.from({ length: 50 }, (_, at) => `owner ${at}`);
  let sha1 = '';

  test('is made while clients write', async () => {
    const client = await start(['--partitions', '3']);
    const [{ port } = { port: 0 }] = servers;
    for (const [name, ...command] of [
      ['held', 'KLOCK', 'held', 'worker', '60000'],
      ['forever', 'SET', 'forever', 'me', 'NX'],
      ['readers', 'KLOCK', 'readers', 'one', '60000', 'SHARED'],
      ['readers', 'KLOCK', 'readers', 'two', '90000', 'SHARED'],
      ['permits', 'KLOCK', 'permits', 'one', '60000', 'LIMIT', '2'],
      ['permits', 'KLOCK', 'permits', 'two', '60000', 'LIMIT', '2'],
      ['hash', 'HSET', 'hash', 'field', 'value'],
      ['queue', 'RPUSH', 'queue', ...many],
      ...many.map((owner) => ['many', 'KLOCK', 'many', owner, '60000', 'LIMIT', '50']),
      ['rate limit', 'CL.THROTTLE', 'api', '5', '1', '3600'],
      ['fence', 'KFENCE', 'resource', '77'],
      ['value', 'KWRITE', 'state', 'two\r\nlines'],
    ]) {
      expect(await client.send(...command), name).not.toBeInstanceOf(Error);
    }
    sha1 = String(await client.send('SCRIPT', 'LOAD', script));
    const stop = writeNumbers(await Connection.open(port));
    const { stdout } = await run('backup', file, '--node', `127.0.0.1:${port}`);
    expect(stdout).toMatch(/^saved \d+ bytes to /);
    expect(await stop()).toBeGreaterThan(1);
  });

  test('shows its content', async () => {
    const { stdout } = await run('backup', '--check', file);
    expect(stdout).toMatch(/^cluster [0-9a-f]{32}, 20\S+Z, 1 scripts\n/);
    expect(stdout).toMatch(/^3 +\d+ +\d+ +\d+$/m);
  });

  test('is restored with another number of partitions and larger tokens', async () => {
    const data = join(folder, 'restored');
    // As if the backup had been restored before.
    const above = ['--tokens-above', String(2 ** 45)];
    await run('restore', file, '--data', data, '--partitions', '2', ...above);
    const client = await start([], data);
    const numbers = ['{n}:first', '{n}:second'].map((key) => client.send('GET', key));
    const [first = 0, second = 0] = (await Promise.all(numbers)).map(Number);
    expect(first - second, 'all changes up to some point').toBeOneOf([0, 1]);
    expect(second).toBeGreaterThan(0);
    expect(await client.send('KLOCK', 'held', 'other', '1000')).toBeNull();
    expect(await client.send('PTTL', 'held')).toBeLessThanOrEqual(60_000);
    expect(await client.send('GET', 'forever')).toBe('me');
    expect(await client.send('EXISTS', 'api')).toBe(1);
    const locks = JSON.stringify(await listLocks(client));
    expect([locks.includes('"held"'), locks.includes('"api"')]).toEqual([true, false]);
    expect(await client.send('PTTL', 'forever')).toBe(-1);
    expect(await client.send('KLOCK', 'readers', 'writer', '1000')).toBeNull();
    expect(await client.send('KLOCK', 'permits', 'three', '1000', 'LIMIT', '2')).toBeNull();
    expect(await client.send('HGET', 'hash', 'field')).toBe('value');
    expect(await client.send('LRANGE', 'queue', '0', '-1')).toEqual(many);
    expect(await client.send('KLOCK', 'many', 'late', '1000', 'LIMIT', '50')).toBeNull();
    expect(await client.send('KEXTEND', 'many', 'owner 49', '1000')).toBeGreaterThan(2 ** 45);
    expect(await client.send('KFENCE', 'resource', '76')).toBe(0);
    expect(await client.send('KREAD', 'state')).toBe('two\r\nlines');
    expect(await client.send('EVALSHA', sha1, '1', 'forever')).toBe('me');
    expect(await client.send('FENCEPOST', 'END-RECOVERY')).toBe(1);
    const permits = ['one', 'two'].map((owner) =>
      client.send('KLOCK', 'permits', owner, '60000', 'LIMIT', '2'),
    );
    const renewed = await Promise.all([
      client.send('KLOCK', 'held', 'worker', '60000'),
      client.send('KLOCK', 'new', 'worker', '60000'),
      ...permits,
    ]);
    for (const token of renewed) expect(token).toBeGreaterThan(2 ** 45);
    expect(renewed[2]).not.toBe(renewed[3]);
  });

  test('is restored twice without repeating a token, and KFENCE rejects all old ones', {
    tags: 'nightly',
  }, async () => {
    const tokens: number[] = [];
    for (const name of ['first', 'second']) {
      await run('restore', file, '--data', join(folder, name));
      const client = await start([], join(folder, name));
      for (const resource of ['resource', 'unknown']) {
        expect(await client.send('KFENCE', resource, `${tokens[0] ?? 1_000}`)).toBe(0);
      }
      expect(await client.send('FENCEPOST', 'END-RECOVERY')).toBe(1);
      const script = "return tostring(redis.call('KLOCK', KEYS[1], 'me', 9000))";
      const token = String(await client.send('EVAL', script, '1', 'new'));
      expect(token).toBe(`${await client.send('KEXTEND', 'new', 'me', '9000')}`);
      expect(await client.send('KFENCE', 'resource', token)).toBe(1);
      tokens.push(Number(token));
    }
    const [first = 0, second = 0] = tokens;
    expect(second).toBeGreaterThan(first);
    await servers.pop()?.end('SIGTERM');
    await run('repair', '--data', join(folder, 'second'), '--restored');
    const repaired = await start([], join(folder, 'second'));
    expect(await repaired.send('FENCEPOST', 'END-RECOVERY')).toBe(1);
    expect(await repaired.send('KLOCK', 'later', 'me', '9000')).toBeGreaterThan(second + 1_000);
  });

  test('is restored into the root folder of a new ext4 volume', { tags: 'nightly' }, async () => {
    const data = join(folder, 'volume');
    await mkdir(join(data, 'lost+found'), { recursive: true });
    await run('restore', file, '--data', data);
    expect(await (await start([], data)).send('GET', 'forever')).toBe('me');
  });

  test('is not restored into a folder that has data', async () => {
    const { code, stderr } = await runMain(['restore', file, '--data', folder]);
    expect(code).toBe(1);
    expect(stderr).toContain('is not empty');
  });

  test('detects every changed or missing byte', async () => {
    const bytes = await readFile(file);
    const damaged = join(folder, 'damaged');
    const offsets = Array.from({ length: 100 }, (_, at) => Math.floor((at * bytes.length) / 100));
    for (const at of [...offsets, bytes.length - 1]) {
      const copy = Buffer.from(bytes);
      copy[at] = (copy[at] ?? 0) ^ 0x10;
      await writeFile(damaged, copy);
      await expect(verifyBackup(damaged), `byte ${at}`).rejects.toThrow('SHA-256');
      await writeFile(damaged, bytes.subarray(0, at));
      await expect(verifyBackup(damaged), `${at} bytes`).rejects.toThrow('SHA-256');
    }
    expect(await runFencepost(['restore', damaged, '--data', join(folder, 'none')])).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('damaged or incomplete'),
    });
  });
});

test('a backup keeps each file of another cluster, and replaces one of its own', async () => {
  const backups = await mkdtemp(join(folder, 'backups-'));
  const target = join(backups, 'locks.backup');
  const dataFolder = join(folder, 'stopped');
  await start([], dataFolder);
  await servers.pop()?.stop();
  await start([]);
  const running = ['--port', `${servers[0]?.port}`];
  await writeFile(target, '');
  expect((await run('backup', target, ...running)).stdout).not.toContain('kept');
  expect((await run('backup', target, ...running)).stdout).not.toContain('kept');

  const kept = new Map<string, Buffer>();
  const stopped = ['--from-folder', dataFolder];
  // The third backup finds the name for the running server's file taken.
  for (const source of [stopped, [...running, '--from-survivors'], stopped, running]) {
    const previous = await readFile(target);
    const { cluster } = JSON.parse((await run('backup', '--check', target, '--json')).stdout);
    const name = `locks.${cluster}${kept.size < 2 ? '' : '.2'}.backup`;
    const { stdout } = await run('backup', target, ...source);
    expect(stdout).toContain(`another cluster, and was kept as ${join(backups, name)}`);
    kept.set(name, previous);
  }
  expect((await readdir(backups)).sort()).toEqual([...kept.keys(), 'locks.backup'].sort());
  for (const [name, bytes] of kept) {
    expect(await readFile(join(backups, name))).toEqual(bytes);
    expect((await stat(join(backups, name))).mode & 0o777).toBe(0o600);
  }
});

test('only one client at a time takes a backup, until it disconnects', async () => {
  const first = await start([]);
  const [{ port } = { port: 0 }] = servers;
  const second = await Connection.open(port);
  expect(await first.send('FENCEPOST', 'BACKUP')).toMatch(/^FENCEBK1/);
  expect(await second.send('FENCEPOST', 'BACKUP')).toMatchObject({
    message: expect.stringContaining('another client'),
  });
  first.close();
  await eventually('the second backup starts', 10_000, async () =>
    typeof (await second.send('FENCEPOST', 'BACKUP')) === 'string' ? true : undefined,
  );
  // The server stops although a backup is open.
});

test('an interrupted backup leaves no file', async () => {
  // This server closes the connection after the first piece.
  const server = createServer((socket) => {
    socket.on('data', (bytes) => {
      const requests = String(bytes);
      if (requests.includes('NEXT')) return socket.destroy();
      for (const _ of requests.matchAll(/^\*/gm)) socket.write('$5\r\npiece\r\n');
    });
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const address = server.address();
  const port = typeof address === 'object' ? address?.port : undefined;
  const target = await mkdtemp(join(folder, 'interrupted-'));
  const result = await runFencepost(['backup', join(target, 'a'), '--node', `127.0.0.1:${port}`]);
  server.close();
  expect(result).toMatchObject({ code: 69, stderr: expect.stringContaining('no reply') });
  expect(await readdir(target)).toEqual([]);
});

test('a cluster that lost its majority continues from the data folder of one node', {
  tags: 'nightly',
}, async () => {
  const group = await NodeGroup.start();
  const restored = await NodeGroup.choose({ partitionCount: 2 });
  try {
    await group.end(3, 'SIGKILL');
    const token = Number(await group.ask(2, 'KLOCK', 'held', 'worker', '600000'));
    await group.start(3);
    // At first, node 3 doesn't know what it has missed.
    await run('backup', file, '--node', `127.0.0.1:${group.place(3).port}`);
    expect(String(await readFile(file))).toContain('worker');
    await group.end(1, 'SIGKILL');
    await group.end(2, 'SIGKILL');
    const flags = ['--node-id', '1', '--peers', restored.peers(), '--partitions', '2'];
    const target = restored.place(1).folder;
    await run('restore', group.place(2).folder, '--data', target, ...flags);
    await restored.start(1);
    // New nodes need these entries in addition to the restored data.
    for (let owner = 0; owner < 2 * limits.appliedEntryCountMax; owner += 1) {
      await restored.ask(1, 'SET', `early:${owner}`, 'worker', 'PX', '600000');
    }
    await Promise.all([
      ...[2, 3].map((id) => restored.start(id)),
      // The last node doesn't know which entries are committed, so it refuses to make a backup.
      eventually('node 3 of the old cluster notices that it has no leader', 10_000, async () => {
        const reply = await group.ask(3, 'FENCEPOST', 'BACKUP');
        return String(reply).includes('has no leader') ? true : undefined;
      }),
    ]);
    await eventually('all nodes vote', 20_000, async () => {
      const status = String(await restored.ask(3, 'FENCEPOST', 'STATUS'));
      return status.match(/voters=1\/2\/3,learners=,outgoing=(?!\d)/g)?.length === 3
        ? true
        : undefined;
    });
    await restored.end(1, 'SIGKILL');
    await eventually('the others still know the lock', 10_000, async () => {
      const renewed = await restored.ask(3, 'KEXTEND', 'held', 'worker', '600000');
      return Number(renewed) > token ? true : undefined;
    });
    expect(await restored.ask(3, 'KLOCK', 'held', 'other', '1000')).toBeNull();
  } finally {
    await group.stop();
    await restored.stop();
  }
});
