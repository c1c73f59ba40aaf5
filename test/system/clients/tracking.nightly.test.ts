import { afterAll, beforeAll, expect, test } from 'vitest';
import type { Connection } from '../../harness/connection.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { everything, invalidatedKeys } from '../../harness/replies.ts';

const partitionCount = 8;

let group: NodeGroup;
let clients: Connection[] = [];

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount });
  clients = await Promise.all([1, 2, 3].map(openClient));
});

afterAll(async () => {
  for (const client of clients) client.close();
  await group?.stop();
});

async function openClient(id: number): Promise<Connection> {
  const client = await group.connect(id);
  await client.sendRaw('HELLO', '3');
  await client.sendRaw('CLIENT', 'TRACKING', 'ON', 'NOLOOP');
  return client;
}

/** Makes a node the leader of all partitions. */
async function lead(id: number): Promise<void> {
  const { code, stdout } = await group.runClusterCommand(1, 'transfer', 'all', String(id));
  expect(code, stdout).toBe(0);
  await group.leaders();
}

/** Returns how many checkpoints node 1 has written. */
async function checkpointCount(): Promise<number> {
  const info = String(await group.ask(1, 'INFO', 'fencepost'));
  return Number(/\ncheckpoints:(\d+)/.exec(info)?.[1]);
}

/** Each client takes a lock through its node, and reads it as some lock libraries do. */
async function lockAll(round: string): Promise<readonly string[]> {
  return await Promise.all(
    clients.map(async (client, at) => {
      const key = `${round}:${at}`;
      expect(await client.sendRaw('SET', key, 'me', 'NX', 'PX', '60000')).toBe('+OK\r\n');
      expect(await client.sendRaw('GET', key)).toBe('$2\r\nme\r\n');
      return key;
    }),
  );
}

test('the holder of a lock learns that it is gone, whichever nodes are used', async () => {
  await lead(1);
  for (const deleting of [1, 2, 3]) {
    const keys = await lockAll(`deleted by ${deleting}`);
    for (const key of keys) expect(await group.ask(deleting, 'DEL', key)).toBe(1);
    for (const [at, key] of keys.entries()) {
      expect(invalidatedKeys((await clients[at]?.takeMessages(key)) ?? [])).toEqual([key]);
    }
  }
});

test('a change under a new leader invalidates keys that were read before', async () => {
  await lead(1);
  const keys = await lockAll('transferred');
  await lead(2);
  for (const key of keys) expect(await group.ask(3, 'PEXPIRE', key, '50')).toBe(1);
  for (const [at, key] of keys.entries()) await clients[at]?.takeMessages(key);
  await Promise.all(clients.map((client, at) => client.sendRaw('GET', keys[at] ?? '')));
});

test('a snapshot invalidates all keys of the clients of its node', async () => {
  await lead(1);
  const keys = await lockAll('missed');
  group.server(3).signal('SIGSTOP');
  for (const key of keys) expect(await group.ask(1, 'DEL', key)).toBe(1);
  // Otherwise, node 3 would still get the entries that are in flight.
  await eventually('node 1 disconnects node 3', 10_000, async () => {
    const nodes = String(await group.ask(1, 'CLUSTER', 'NODES'));
    return nodes.includes(' disconnected') ? true : undefined;
  });
  // The second checkpoint of the partition of `large` drops entries that node 3 lacks. The other
  // partitions write up to one each.
  const end = (await checkpointCount()) + 2 * partitionCount;
  const value = 'x'.repeat(1024 * 1024);
  const writer = await group.connect(1);
  while ((await checkpointCount()) < end) {
    expect(await writer.send('SET', 'large', value)).toBe('OK');
  }
  writer.close();
  group.server(3).signal('SIGCONT');
  expect(invalidatedKeys((await clients[2]?.takeMessages(everything)) ?? [])).toContain(everything);
  await expect.poll(() => clients[2]?.isOpen).toBe(false);
});
