import fs from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { assert } from '../../src/base/errors.ts';
import { findFounding, storeFounding } from '../../src/cluster/bootstrap.ts';
import { type ClusterOptions, storeSecret } from '../../src/cluster/cluster-identity.ts';
import { grow } from '../../src/recovery/grow.ts';
import { markFileOf, marksOf } from '../../src/recovery/incarnation-marks.ts';
import { createPartitions, type OpenOptions, openData } from '../../src/recovery/open-data.ts';
import { readBackup, restore, withStore } from '../../src/recovery/restore.ts';
import { backUpStopped, openStopped } from '../../src/recovery/stopped-node.ts';
import { nodeDisk } from '../../src/store/platform.ts';
import { Store } from '../../src/store/store.ts';
import { findFreePort } from '../harness/free-port.ts';
import { shownReply } from '../harness/small-client.ts';
import { startNode } from '../node/start-node.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';

const clusterId = 'c'.repeat(32);
const secret = Buffer.from('the secret of this cluster');
const none = new Map<number, string>();
const peers = new Map<number, string>();
for (const id of [1, 2]) peers.set(id, `127.0.0.1:${await findFreePort()}`);

function flags(changes: Partial<ClusterOptions> = {}): ClusterOptions {
  const listen = { peerPort: 0, peerHost: '', clientAddress: () => '' };
  return { nodeId: 1, peers, secret, ...listen, ...changes };
}

/** Creates the data folder of node 1. */
async function create(kind: 'single' | 'member', { hasPartitions = true } = {}): Promise<string> {
  const folder = temporaryFolder();
  const identity = { clusterId, nodeId: 1, peers: kind === 'single' ? none : peers };
  await withStore({ folder, create: identity, ballastBytes: 0 }, async (store) => {
    if (hasPartitions) await createPartitions(store, 1, kind === 'single' ? [1] : [1, 2]);
  });
  return folder;
}

async function open(dataFolder: string, changes: Partial<OpenOptions> = {}) {
  const options = { dataFolder, partitionCount: 0, fsyncMode: 'auto', log: () => {} } as const;
  const opened = await openData({ ...options, ...changes }, (failure) => {
    throw failure;
  });
  onTestFinished(() => ('waiting' in opened ? opened.close() : opened.store.close()));
  return opened;
}

describe('a start', () => {
  test.each<[RegExp, Partial<OpenOptions>]>([
    [/--join yes requires/, { cluster: flags({ nodeId: 0, peers: none, onlyJoins: true }) }],
    [/requires --node-id/, { cluster: flags({ nodeId: 0 }) }],
    [/requires --peers/, { cluster: flags({ peers: none }) }],
    [/but not this one/, { cluster: flags({ nodeId: 3 }) }],
  ])('that fails with %s creates no data', async (reason, options) => {
    const folder = temporaryFolder();
    await expect(open(folder, options)).rejects.toThrow(reason);
    expect(fs.existsSync(folder)).toBe(false);
  });

  test.each([
    ['single', 1, /fencepost grow/],
    ['single', 2, /must become node 1/],
    ['member', 2, /belongs to node 1/],
  ] as const)('of a %s folder as node %i fails, and keeps the data', async (kind, nodeId, why) => {
    const folder = await create(kind);
    await expect(open(folder, { cluster: flags({ nodeId }) })).rejects.toThrow(why);
    expect(await open(folder)).toMatchObject({ store: { identity: { clusterId, nodeId: 1 } } });
  });

  test('of a superseded node fails until the operator deletes the mark', async () => {
    const folder = await create('member');
    marksOf({ disk: nodeDisk, folder }, 1).add('superseded', '');
    await expect(open(folder)).rejects.toThrow(/^(?:(?!empty).)*delete the file superseded-1/);
    fs.rmSync(join(folder, 'superseded-1'));
    expect(await open(folder)).toMatchObject({ cluster: { clusterId, incarnation: 1 } });
  });

  test('with an emptied secret fails, unless the flags replace that', async () => {
    const folder = await create('member');
    storeSecret(folder, Buffer.alloc(0));
    await expect(open(folder)).rejects.toThrow(/cluster-secret is empty/);
    expect(await open(folder, { cluster: flags() })).toMatchObject({ cluster: { secret } });
  });

  test('resumes the interrupted creation of a cluster', async () => {
    const folder = await create('member', { hasPartitions: false });
    storeFounding(folder, { clusterId, partitionCount: 2, tokensAbove: 0, peers });
    expect(await open(folder)).toMatchObject({ partitionCount: 2, founders: [1, 2] });
    expect(findFounding(folder)).toBeUndefined();
  });

  test('without partitions or a founding record waits to join again', async () => {
    expect(await open(await create('member', { hasPartitions: false }))).toHaveProperty('waiting');
  });
});

describe('grow', () => {
  const startSecond = (changes: Partial<ClusterOptions>, partitionCount = 0) =>
    open(temporaryFolder(), { cluster: flags({ nodeId: 2, ...changes }), partitionCount });

  test('converts the folder once, if the other node is new', async () => {
    const folder = await create('single');
    await startSecond({});
    expect([await grow(folder, flags()), await grow(folder, flags())]).toEqual([true, false]);
    expect(Store.findIdentity(folder)).toMatchObject({ clusterId, peers });
  });

  test.each([
    [{ onlyJoins: true }, 0, /would become a second one/],
    [{}, 4, /--partitions is .* Nothing was changed/],
  ])('keeps a single node if the other has %j and --partitions %i', async (other, count, why) => {
    const folder = await create('single');
    await startSecond(other, count);
    await expect(grow(folder, flags())).rejects.toThrow(why);
    expect(Store.findIdentity(folder)?.peers).toEqual(none);
  });

  test('refuses a folder that is missing, incomplete, unlisted or in another cluster', async () => {
    const other = flags({ peers: new Map([...peers].map(([id, address]) => [id + 1, address])) });
    const incomplete = await create('single', { hasPartitions: false });
    await expect(grow(temporaryFolder(), flags())).rejects.toThrow(/not a data folder/);
    await expect(grow(incomplete, flags())).rejects.toThrow(/was interrupted/);
    await expect(grow(incomplete, other)).rejects.toThrow(/must list this node/);
    await expect(grow(await create('member'), other)).rejects.toThrow(/already belongs/);
  });
});

describe('a restore from a stopped node', () => {
  test('has the grants and releases that are only in its log, with higher tokens', async () => {
    const [source, oldState, folder] = [temporaryFolder(), temporaryFolder(), temporaryFolder()];
    const node = await startNode({ dataFolder: source });
    await node.stop();
    fs.cpSync(join(source, 'state'), oldState, { recursive: true });
    const before = await startNode({ dataFolder: source });
    await before.run('KLOCK', 'held', 'me', '600000');
    const lastToken = shownReply(await before.run('KLOCK', 'released', 'me', '600000'));
    await before.run('KUNLOCK', 'released', 'me');
    await before.stop();
    // The older state undoes any checkpoint with these locks.
    fs.rmSync(join(source, 'state'), { recursive: true });
    fs.renameSync(oldState, join(source, 'state'));

    const file = `${folder}.backup`;
    await fs.promises.writeFile(file, backUpStopped(source));
    const options = { folder, partitionCount: 0, tokensAbove: 0, peers: none, nodeId: 1 };
    await restore(await readBackup(file), options);
    const after = await startNode({ dataFolder: folder });
    onTestFinished(() => after.stop());
    const acquire = async (key: string) => shownReply(await after.run('KLOCK', key, 'you', '1000'));
    assert(typeof lastToken === 'number', 'the lock was granted');
    expect(await acquire('held')).toBeNull();
    await after.run('FENCEPOST', 'END-RECOVERY');
    expect(await acquire('released')).toBeGreaterThan(lastToken);
  });

  test('refuses data that is missing, incomplete or diverged', async () => {
    await expect(readBackup(temporaryFolder())).rejects.toThrow(/can't read the backup/);
    await expect(openStopped(temporaryFolder())).rejects.toThrow(/isn't a data folder/);
    const folder = await create('member', { hasPartitions: false });
    await expect(readBackup(folder)).rejects.toThrow(/hasn't received all data/);
    fs.writeFileSync(markFileOf(folder, 'diverged', 1), '');
    await expect(readBackup(folder)).rejects.toThrow(/different data than the majority/);
  });
});
