import { cp, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { FencepostClient, outcomeOf } from '../../src/index.ts';
import { runFencepost } from '../harness/run-command.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/* A server that starts from a copy of its folder refuses new locks. The last test ends that. */

const refusal = 'TRYAGAIN the server has recovered';

let folder: string;
let server: ServerProcess;
let client: FencepostClient;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'fencepost-test-'));
  const [original, copy] = [join(folder, 'original'), join(folder, 'copy')];
  await (await startServer({ dataFolder: original })).stop();
  await cp(original, copy, { recursive: true });
  server = await startServer({ dataFolder: copy });
  client = new FencepostClient({ port: server.port });
});

afterAll(async () => {
  await client.close();
  await server.stop();
  await rm(folder, { recursive: true });
});

test.for([1, 1_500])('a wait of %i ms that ends earlier gets the refusal', async (waitMs) => {
  const options = { ttlMs: 600_000, waitMs };
  await Promise.all([
    expect(client.acquire('a', options)).rejects.toThrow(refusal),
    expect(client.tryAcquire('b', options)).rejects.toThrow(refusal),
    expect(client.using(['{c}1', '{c}2'], options, () => 0)).rejects.toThrow(refusal),
  ]);
});

test.for([0, 1_500])('a wait of %i ms is refused, which is no outage', async (waitMs) => {
  const failure = await client.acquire('a', { ttlMs: 600_000, waitMs }).catch((each) => each);
  expect(outcomeOf(failure)).toBe('refused');
});

test.for([
  ['lock', 'job'],
  ['run', '-E', '0', 'job', '--', 'true'],
])('fencepost %s reports the refusal, and no conflict', async ([command = '', ...args]) => {
  const options = ['--port', String(server.port), '--ttl', '10m', '--wait', '1s'];
  const { code, stderr } = await runFencepost([command, ...options, ...args]);
  expect([code, stderr]).toEqual([77, expect.stringContaining(refusal)]);
});

test.for([
  ['job', /refuses .job. for another (9|10)m/],
  ['never-asked-for', /refuses .never-asked-for. for another \d+s/],
] as const)('fencepost get %s says how long the free lock is refused', async ([name, note]) => {
  const { code, stdout, stderr } = await runFencepost(['get', name, '--port', String(server.port)]);
  expect([code, stdout, stderr]).toEqual([0, 'free\n', expect.stringMatching(note)]);
});

test('a waiter gets the lock, and a standby leads, when the period ends', async () => {
  const ttlMs = 6_000;
  const stop = new AbortController();
  const onElected = () => stop.abort();
  const election = client.elect('leader', { ttlMs, onElected, signal: stop.signal });
  const done = client.using('job', { ttlMs, waitMs: 60_000 }, () => 'done');
  await expect(client.acquire('other', { ttlMs: 300, waitMs: 1_000 })).rejects.toThrow(refusal);
  expect(await client.call('FENCEPOST', 'END-RECOVERY')).toBe(1);
  expect(await Promise.all([done, election])).toEqual(['done', undefined]);
  expect((await runFencepost(['get', 'job', '--port', String(server.port)])).stderr).toBe('');
});
