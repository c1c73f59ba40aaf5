import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { eventually } from '../harness/eventually.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

let dataFolder: string;
let server: ServerProcess;
let other: Connection;

beforeAll(async () => {
  dataFolder = await mkdtemp(join(tmpdir(), 'fencepost-session-'));
  server = await startServer({ dataFolder });
  other = await Connection.open(server.port);
});

afterAll(async () => {
  other?.close();
  await server?.stop();
  await rm(dataFolder, { recursive: true });
});

const lockMs = '600000';

async function open(): Promise<Connection> {
  const client = await Connection.open(server.port);
  expect(await client.send('KLOCK', 'a', 'me', lockMs, 'SESSION')).toBeTypeOf('number');
  expect(await other.send('GET', 'a')).toBe('me');
  return client;
}

test.each([
  ['disconnects', async (client: Connection) => client.close()],
  ['sends QUIT', async (client: Connection) => await client.send('QUIT')],
  [
    'is killed',
    async (client: Connection) => {
      const id = String(await client.send('CLIENT', 'ID'));
      expect(await other.send('CLIENT', 'KILL', 'ID', id)).toBe(1);
    },
  ],
])('the lock of a client that %s is released', async (_, leave) => {
  await leave(await open());
  await eventually('the lock is free', 10_000, async () =>
    (await other.send('GET', 'a')) === null ? true : undefined,
  );
});

test.each([[['QUIT']], [['KUNLOCK', 'kept', 'me']]])(
  '%j frees a lock that a disconnect would keep',
  async (line) => {
    const client = await Connection.open(server.port);
    const lock = ['KLOCK', 'kept', 'me', lockMs, 'SESSION', 'HEARTBEAT'];
    const replies = await client.sendAll([lock, ['KEXTEND', 'kept', 'me', lockMs]]);
    expect(replies).toEqual([expect.any(Number), replies[0]]);
    await client.send(...line);
    await expect.poll(() => other.send('GET', 'kept')).toBeNull();
    client.close();
  },
);

test('a client that holds a lock with SESSION has no idle timeout', async () => {
  const client = await open();
  const idle = await Connection.open(server.port);
  await other.send('CONFIG', 'SET', 'timeout', '1');
  await eventually('the idle connection is closed', 10_000, async () => {
    await other.send('PING');
    return idle.isOpen ? undefined : true;
  });
  await other.send('CONFIG', 'SET', 'timeout', '0');
  expect(await client.send('KUNLOCK', 'a', 'me')).toBe(1);
  client.close();
});

test('a server that stops gracefully releases the locks of its connections first', async () => {
  const client = await open();
  expect(await client.send('KLOCK', 'b', 'me', lockMs)).toBeTypeOf('number');
  expect(await server.end('SIGTERM')).toMatchObject({ code: 0 });
  server = await startServer({ dataFolder });
  other = await Connection.open(server.port);
  expect(await other.send('MGET', 'a', 'b')).toEqual([null, 'me']);
});

test('with HEARTBEAT, a holder keeps its lock while it waits, but not while silent', {
  tags: 'nightly',
}, async () => {
  const [holder, observer] = [
    await Connection.open(server.port),
    await Connection.open(server.port),
  ];
  const lock = ['KLOCK', 'beat', 'me', '3000', 'SESSION', 'HEARTBEAT'];
  const replies = await holder.sendAll([lock, ['BLPOP', 'empty', '3.5'], ['GET', 'beat']]);
  expect(replies).toEqual([expect.any(Number), null, 'me']);
  await expect.poll(() => observer.send('GET', 'beat')).toBeNull();
  await expect.poll(() => server.output).toContain('with HEARTBEAT has sent nothing');
  observer.close();
});
