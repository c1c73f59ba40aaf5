import fs from 'node:fs';
import path from 'node:path';
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { assert } from '../../src/base/errors.ts';
import { storeFounding } from '../../src/cluster/bootstrap.ts';
import { storeSecret } from '../../src/cluster/cluster-identity.ts';
import { createPartitions, openData } from '../../src/recovery/open-data.ts';
import { readBackup, restore, withStore } from '../../src/recovery/restore.ts';
import { allowStartOver } from '../../src/recovery/start-over.ts';
import { nodeDisk } from '../../src/store/platform.ts';
import { findFreePort } from '../harness/free-port.ts';
import { startNode } from '../node/start-node.ts';
import { systemError } from '../sim/world/process-disk.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';

afterEach(() => void vi.restoreAllMocks());

const clusterId = 'c'.repeat(32);

describe.each([
  ['EIO', 'DISK_FAILED'],
  ['ENOSPC', 'DISK_FULL'],
  ['EACCES', 'DATA_FOLDER_UNUSABLE'],
])('%s in a file outside the store is %s', (errno, code) => {
  function failOn(call: 'readFileSync' | 'renameSync' | 'unlinkSync', name: string) {
    const original = fs[call];
    vi.spyOn(fs, call).mockImplementation((...args: unknown[]) => {
      if (args.some((arg) => `${arg}`.endsWith(name))) throw systemError(errno, 'injected failure');
      return Reflect.apply(original, fs, args);
    });
  }

  async function expectFailure(attempt: Promise<unknown>, folder: string) {
    const message = expect.stringContaining(folder);
    await expect(attempt).rejects.toMatchObject({ code, message, cause: { code: errno } });
    vi.restoreAllMocks();
  }

  test('if new nodes create their cluster', async () => {
    const peers = await newPeers();
    const parent = temporaryFolder();
    failOn('unlinkSync', 'cluster-founding');
    const entries = [...peers.keys()].map(async (nodeId) => {
      const entrance = await open(path.join(parent, `${nodeId}`), nodeId, peers);
      assert('waiting' in entrance, 'a new node waits');
      onTestFinished(() => entrance.close());
      entrance.waiting.requestCluster(0);
      return await entrance.enter();
    });
    // The second node waits until the first one serves.
    await expectFailure(Promise.race(entries), parent);
  });

  test.for([
    ['readFileSync', 'cluster-founding'],
    ['unlinkSync', 'cluster-founding'],
    ['renameSync', 'cluster-secret'],
  ] as const)('if a founder resumes, and %s fails for %s', async ([call, name]) => {
    const [folder, peers] = [temporaryFolder(), await newPeers()];
    await withStore({ folder, create: { clusterId, nodeId: 1, peers } }, async () => undefined);
    storeFounding(folder, { clusterId, partitionCount: 1, tokensAbove: 0, peers });
    storeSecret(folder, Buffer.from('the secret of this cluster'));
    failOn(call, name);
    await expectFailure(open(folder, 1, peers), folder);
    const opened = await open(folder, 1, peers);
    assert('store' in opened, 'the founder has data');
    await opened.store.close();
    expect(opened.founders).toEqual([1, 2]);
  });

  test('if a single server starts over', async () => {
    const folder = temporaryFolder();
    allowStartOver({ disk: nodeDisk, folder });
    failOn('unlinkSync', 'start-over');
    await expectFailure(startNode({ dataFolder: folder }), folder);
    await (await startNode({ dataFolder: folder })).stop();
  });

  test('if a restore marks its output', async () => {
    const [source, folder] = [temporaryFolder(), temporaryFolder()];
    const create = { clusterId, nodeId: 1 };
    await withStore({ folder: source, create }, (store) => createPartitions(store, 1, [1]));
    const backup = await readBackup(source);
    const options = { folder, partitionCount: 0, tokensAbove: 0, peers: new Map(), nodeId: 1 };
    failOn('renameSync', 'restored');
    await expectFailure(restore(backup, options), folder);
    expect(await restore(backup, options)).toBeGreaterThan(0);
  });
});

async function newPeers() {
  const peers = new Map<number, string>();
  for (const id of [1, 2]) peers.set(id, `127.0.0.1:${await findFreePort()}`);
  return peers;
}

function open(dataFolder: string, nodeId: number, peers: ReadonlyMap<number, string>) {
  const listen = { peerPort: 0, peerHost: '', clientAddress: () => '' };
  const cluster = { ...listen, nodeId, peers, secret: undefined };
  const options = { dataFolder, partitionCount: 0, fsyncMode: 'auto', log: () => {} } as const;
  return openData({ ...options, cluster }, (failure) => expect.fail(failure.message));
}
