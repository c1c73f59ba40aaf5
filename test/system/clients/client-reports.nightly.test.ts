import { afterAll, beforeAll, expect, test } from 'vitest';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { monitorLines } from '../../harness/replies.ts';

const ids = [1, 2, 3];

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1 });
});

afterAll(async () => {
  await group?.stop();
});

/** Requests a lock from all nodes at the same time, as Redlock libraries do. */
async function acquireFromAll(key: string, owner: string, dbOf: (id: number) => number) {
  const replies = ids.map(async (id) => {
    const connection = await group.connect(id);
    await connection.send('SELECT', String(dbOf(id)));
    const reply = await connection.send('SET', key, owner, 'NX', 'PX', '60000');
    connection.close();
    return reply;
  });
  return await Promise.all(replies);
}

const reports = (): readonly string[] =>
  ids.flatMap((id) => group.server(id).output.match(/^.*Redlock library.*$/gm) ?? []);

test('the log explains why Redlock fails with several addresses of a cluster', async () => {
  // A database for each address works, and so do clients that compete for a lock.
  expect(await acquireFromAll('k', 'owner-of-all-three', (id) => id)).toEqual(['OK', 'OK', 'OK']);
  expect(await acquireFromAll('k', 'another-owner-of-it', (id) => id)).toEqual([null, null, null]);
  for (let at = 100; at < 130; at += 1) {
    await group.ask((at % 3) + 1, 'SET', 'contended', `random-owner-${at}`, 'NX', 'PX', '60000');
  }
  expect(reports()).toEqual([]);
  for (const key of ['first', 'second']) {
    const replies = await acquireFromAll(key, `owner-of-the-${key}`, () => 0);
    expect(replies.filter((reply) => reply === 'OK')).toHaveLength(1);
  }
  const [line, ...others] = await eventually('the log line', 20_000, () =>
    reports().length > 0 ? reports() : undefined,
  );
  expect(line).toMatch(/ warn {2}.* start every node with --redlock-port.* key="first"$/);
  expect(others).toEqual([]);
});

test('MONITOR shows each command on the node that its client is connected to', async () => {
  const monitors = await Promise.all(ids.map((id) => group.connect(id)));
  for (const monitor of monitors) await monitor.send('MONITOR');
  for (const id of ids) {
    const connection = await group.connect(id);
    const requests = ['SET k v', 'MULTI', 'SELECT 1', 'GET k', 'PING', 'EXEC', `ECHO end`];
    for (const request of requests) await connection.send(...request.split(' '));
    connection.close();
  }
  for (const monitor of monitors) {
    expect(monitorLines(await monitor.takeMessages('"ECHO" "end"'))).toEqual([
      ...['[0 client] "SET" "k" "v"', '[0 client] "MULTI"', '[1 client] "SELECT" "1"'],
      ...['[1 client] "GET" "k"', '[1 client] "PING"', '[1 client] "EXEC"'],
      '[1 client] "ECHO" "end"',
    ]);
    monitor.close();
  }
});

test('the sum over all nodes counts each lock operation once', async () => {
  const sumOf = async (field: string): Promise<number> => {
    const texts = await Promise.all(ids.map((id) => group.ask(id, 'INFO', 'fencepost')));
    const counts = texts.map((text) => new RegExp(`^${field}:(\\d+)`, 'm').exec(String(text))?.[1]);
    return counts.reduce((sum, count) => sum + Number(count), 0);
  };
  const [granted, refused] = [await sumOf('locks_granted'), await sumOf('locks_refused')];
  for (const id of ids) {
    await group.ask(id, 'KLOCK', `lock-${id}`, 'me', '60000');
    await group.ask(id, 'KLOCK', `lock-${id}`, 'you', '60000');
  }
  expect(await sumOf('locks_granted')).toBe(granted + 3);
  expect(await sumOf('locks_refused')).toBe(refused + 3);
});
