import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { PassThrough } from 'node:stream';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { repair } from '../../src/cli/operate/repair.ts';
import { createPartitions, recoverPartitions } from '../../src/recovery/open-data.ts';
import { Store } from '../../src/store/store.ts';

let folder = '';

beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'fencepost-recovery-'));
});

afterEach(() => rmSync(folder, { recursive: true }));

const options = {
  partitionCount: 1,
  leaseGuardPercent: 1,
  electionTimeoutTicks: timing.electionTimeoutTicks,
  heartbeatTicks: timing.heartbeatTicks,
  monotonicMs: 0,
  graceMs: 0,
};

function open(create?: Parameters<typeof Store.open>[0]['create']): Promise<Store> {
  const onFailure = (failure: Error): never => {
    throw failure;
  };
  return Store.open({ folder, ballastBytes: 0, onFailure, ...(create && { create }) });
}

/** Creates the data folder of a cluster's node 1 without its identity file, and repairs it. */
async function repairWithoutIdentity(peers: readonly number[], founders: readonly number[]) {
  const addresses = new Map(peers.map((id) => [id, `127.0.0.1:1738${id}`]));
  const store = await open({ clusterId: 'c'.repeat(32), nodeId: 1, peers: addresses });
  await createPartitions(store, 1, founders);
  await store.close();
  rmSync(path.join(folder, 'identity'));
  const output = new PassThrough();
  expect(await repair({ folder, input: new PassThrough(), output, yes: true })).toBe(0);
}

test.for([
  { what: 'a founder', peers: [1, 2, 3], founders: [1, 2, 3] },
  { what: 'a node that joined', peers: [2, 3], founders: [] },
])('a cluster node does not start as a single node: $what', async ({ peers, founders }) => {
  await repairWithoutIdentity(peers, founders);
  const store = await open();
  try {
    expect(store.identity.peers.size).toBe(0);
    await expect(recoverPartitions(store, options, undefined)).rejects.toMatchObject({
      code: 'DATA_FOLDER_UNUSABLE',
      message: expect.stringContaining('belongs to a cluster node'),
    });
  } finally {
    await store.close();
  }
});

test('the only node in a cluster can start without its identity file after a repair', async () => {
  await repairWithoutIdentity([1], [1]);
  const store = await open();
  const partitions = await recoverPartitions(store, options, undefined);
  expect(partitions[1]?.raft.configuration.voters).toEqual([partitions[1]?.raft.self]);
  await store.close();
});
