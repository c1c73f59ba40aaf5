import { Redis } from 'ioredis';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../../src/index.ts';
import type { HolderDetails } from '../../../src/inspection/lock-details.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { runFencepost } from '../../harness/run-command.ts';
import { EXTEND, RANDOM_A } from '../../policies/doctor/clinic.ts';

/* A closed connection invites `fencepost force`, so a holder that needs its lock shows none. */

let group: NodeGroup;

beforeAll(async () => {
  const flagsOf = (port: number): string[] => ['--redlock-port', `${port}`];
  group = await NodeGroup.start({ partitionCount: 1, flagsOf });
}, 120_000);

afterAll(() => group.stop());

async function fencepost(...args: readonly string[]): Promise<string> {
  return (await runFencepost([...args, '--node', `127.0.0.1:${group.portOf(2)}`])).stdout;
}

async function holderOf(key: string, db = 0): Promise<HolderDetails> {
  return JSON.parse(await fencepost('get', key, '--db', `${db}`, '--json')).holders[0];
}

/** Takes a lock as a Redlock library does, first through node 1. */
async function takeList(key: string, setup: 'ports' | 'databases', name = ''): Promise<Redis[]> {
  const list = [1, 2, 3].map((id) => {
    const place =
      setup === 'ports' ? { port: group.sparePortOf(id) } : { port: group.portOf(id), db: id };
    const options = { ...place, connectionName: name, maxRetriesPerRequest: null };
    return new Redis({ host: '127.0.0.1', ...options }).on('error', () => undefined);
  });
  onTestFinished(() => disconnect(list));
  await Promise.all(list.map((each) => each.ping()));
  for (const each of list) expect(await each.set(key, RANDOM_A, 'PX', 600_000, 'NX')).toBe('OK');
  return list;
}

function disconnect(list: readonly Redis[]): void {
  for (const each of list) each.disconnect();
}

test('a Redlock holder is neither closed nor its own rival after a node restart', async () => {
  const onPorts = await takeList('ports', 'ports');
  const inDatabases = await takeList('databases', 'databases');
  const named = await takeList('named', 'ports', 'worker-1');
  expect(await holderOf('ports')).toMatchObject({ connection: 'open', extendedBy: null });

  await group.end(1, 'SIGTERM');
  await group.start(1);
  await group.untilServing(1);
  const lists = [
    ['ports', onPorts, 0],
    ['databases', inDatabases, 1],
    ['named', named, 0],
  ] as const;
  for (const [key, list, db] of lists) {
    for (const each of list) expect(await each.eval(EXTEND, 1, key, RANDOM_A, 700_000)).toBe(1);
    const holder = await holderOf(key, db);
    expect(holder, key).toMatchObject({ connection: 'unknown', extendedBy: null });
    expect(holder.connectionText).toContain('may be alive on its connections to other nodes');
    expect(holder).not.toHaveProperty('redlockList');
  }

  disconnect(named);
  const connection = async (): Promise<string> => (await holderOf('named')).connection;
  await expect.poll(connection, { timeout: 30_000 }).toBe('closed');
}, 120_000);

test('a copy shows the extensions of the other copies of its list', async () => {
  const [, ...others] = await takeList('extended', 'databases');
  for (const each of others) await each.eval(EXTEND, 1, 'extended', RANDOM_A, 700_000);
  expect((await holderOf('extended', 1)).extensionText).toMatch(/^It last extended the lease/);
});

test('a lock in transit is kept on purpose', async () => {
  const client = new FencepostClient({ nodes: [`127.0.0.1:${group.portOf(2)}`] });
  await client.using('export', { ttlMs: 60_000 }, (lock) => lock.handOver({ ttlMs: 600_000 }));
  await client.close();
  const text = await fencepost('get', 'export');
  expect(text).toContain('on purpose, until another process takes it over');
  expect(text).not.toContain('if dead');
  expect(await fencepost('locks', 'export', '--sort', 'age')).toContain('kept on purpose');
});
