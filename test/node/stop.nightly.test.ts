import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { FencepostError } from '../../src/base/errors.ts';
import type { Reply } from '../../src/resp/reply.ts';
import { startNode, type TestNode } from './start-node.ts';

let folder: string;

beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'fencepost-stop-'));
});

afterEach(() => rmSync(folder, { recursive: true, force: true }));

function freePort(): Promise<number> {
  return new Promise((resolve) => {
    const probe = createServer().listen(0, '127.0.0.1', () => {
      const address = probe.address();
      const port = typeof address === 'object' ? (address?.port ?? 0) : 0;
      probe.close(() => resolve(port));
    });
  });
}

async function startThree(): Promise<readonly TestNode[]> {
  const ids = [1, 2, 3];
  const peers = new Map<number, string>();
  for (const id of ids) peers.set(id, `127.0.0.1:${await freePort()}`);
  const start = (nodeId: number): Promise<TestNode> =>
    startNode({
      dataFolder: path.join(folder, `${nodeId}`),
      fsyncMode: 'on-loop',
      cluster: {
        nodeId,
        peers,
        peerPort: 0,
        peerHost: '',
        secret: undefined,
        clientAddress: () => '',
      },
      onFailure: () => undefined,
    });
  return Promise.all(ids.map(start));
}

async function until<Found>(find: () => Found | undefined): Promise<Found> {
  for (;;) {
    const found = find();
    if (found !== undefined) return found;
    await new Promise((resolve) => setImmediate(resolve));
  }
}

test('a leader stops even if no majority is left to commit a pending command', async () => {
  const nodes = await startThree();
  const leads = (node: TestNode) => node.partitions[1]?.servingTerm !== 0;
  const leader = await until(() => nodes.find(leads));
  const raft = leader.partitions[1]?.raft;
  const followers = nodes.filter((node) => node !== leader);
  for (const node of followers) node.fail(new FencepostError('DISK_FAILED', 'they are gone'));
  // Right after an election, the leader does not know yet which followers can take over.
  if (raft !== undefined) Object.assign(raft, { progress: () => [] });
  let reply: Reply | undefined;
  void leader.run('SET', 'lock', 'me', 'NX', 'PX', '9000').then((value) => {
    reply = value;
  });
  await Promise.resolve();
  expect(reply).toBeUndefined();
  await leader.stop();
  expect(reply).toMatchObject({ kind: 'error' });
  for (const node of followers) await node.stop();
});
