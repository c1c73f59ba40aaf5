import fs from 'node:fs';
import path from 'node:path';
import { afterEach, describe, expect, test, vi } from 'vitest';
import { grow } from '../../src/recovery/grow.ts';
import { createPartitions, openData } from '../../src/recovery/open-data.ts';
import { readBackup, restore } from '../../src/recovery/restore.ts';
import { nodeDisk } from '../../src/store/platform.ts';
import { Store } from '../../src/store/store.ts';
import { appended, entry, openStore, segmentPath } from '../store/sample-log.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';

/* These tests use the real LevelDB, which the simulator replaces. */

vi.mock('../../src/cluster/new-nodes.ts', () => ({ confirmNewNodes: async () => undefined }));

afterEach(() => void vi.restoreAllMocks());

const tokensAbove = 5_000;
const peers = new Map([1, 2, 3].map((id) => [id, `127.0.0.1:${id}`]));

/** The content of files by their paths in a data folder; undefined for a missing file. */
type Files = Readonly<Record<string, string | Buffer | undefined>>;

/** The state in which real power cuts have left LevelDB. */
const emptyManifest = { 'state/CURRENT': 'MANIFEST-000001\n', 'state/MANIFEST-000001': '' };

const losses = Object.entries({
  missing: () => undefined,
  empty: () => '',
  'zero-filled': (bytes: Buffer) => Buffer.alloc(bytes.length),
  partial: (bytes: Buffer) => bytes.subarray(0, 10),
});

describe('a first start that was interrupted', () => {
  test('continues with an empty first manifest', async () => {
    expect(await start(put(temporaryFolder(), emptyManifest))).toMatchObject({ incarnation: 1 });
  });

  test('continues after each of its steps, and keeps --tokens-above', async () => {
    const folder = temporaryFolder();
    for (const copy of await copiesDuring(folder, () => start(folder))) {
      expect((await start(copy)).lostToken).toBeGreaterThanOrEqual(tokensAbove);
    }
  });

  test.each(losses)('continues if a file that it was creating is %s', async (_, lose) => {
    const folder = temporaryFolder();
    const copies = await copiesDuring(folder, () => start(folder));
    const names = ['state/CURRENT', 'state/MANIFEST-000002', 'identity.new', segmentPath('', 1)];
    for (const name of names) {
      const first = copies.find((copy) => fs.existsSync(path.join(copy, name)));
      const copy = copyOf(first ?? expect.fail(`${name} was never created`));
      put(copy, { [name]: lose(fs.readFileSync(path.join(copy, name))) });
      expect((await start(copy)).lostToken, name).toBeGreaterThanOrEqual(tokensAbove);
    }
  });

  test('continues after data was set aside, but only as a later incarnation', async () => {
    const folder = await usedFolder();
    const { clusterId } = await start(folder);
    Store.setAside(folder);
    await expect(start(put(folder, emptyManifest))).rejects.toMatchObject({ code: 'DATA_DAMAGED' });
    put(folder, emptyManifest);
    const store = await openStore({ folder, create: { clusterId, nodeId: 1, incarnation: 2 } });
    await store.close();
    expect(store.identity.incarnation).toBe(2);
  });

  test('has synced the new folder and the database before it creates the identity', async () => {
    const folder = temporaryFolder();
    const open = vi.spyOn(nodeDisk, 'openSync');
    await start(folder);
    const opened = open.mock.calls.map(([file]) => path.relative(folder, file));
    expect(opened.slice(0, 4)).toEqual(['..', '', 'state', 'identity.new']);
  });
});

describe('a folder that has held data never counts as unfinished', () => {
  const noLog = { log: undefined };
  const noIdentity = { identity: undefined };
  const noRows = { state: undefined };

  test.each<[string, Files]>([
    ['everything else', {}],
    ['only its log', { ...noIdentity, ...noRows }],
    ['only its rows', { ...noIdentity, ...noLog }],
    ['only its identity', { ...noLog, ...noRows }],
    ['only an empty identity file', { ...noLog, ...noRows, identity: '' }],
    ['its identity and its log', noRows],
  ])('with an empty manifest and %s', async (_, lost) => {
    // A restart moves the rows from LevelDB's journal to a table.
    for (const hasRestarted of [false, true]) {
      const folder = await usedFolder();
      if (hasRestarted) await start(folder);
      put(put(folder, lost), emptyManifest);
      const before = dataFilesOf(folder);
      for (const attempt of ['first', 'second']) {
        await expect(start(folder), attempt).rejects.toMatchObject({ code: 'DATA_DAMAGED' });
      }
      expect(dataFilesOf(folder)).toEqual(expect.arrayContaining(before));
    }
  });
});

test('an interrupted restore starts with all its data, or asks for another restore', {
  tags: 'nightly',
}, async () => {
  const source = temporaryFolder();
  const store = await openStore({ folder: source });
  await createPartitions(store, 1, [1]);
  await store.close();
  const backup = await readBackup(source);
  const restoreTo = (folder: string) =>
    restore(backup, { folder, partitionCount: 0, tokensAbove: 0, peers: new Map(), nodeId: 1 });
  const folder = temporaryFolder();
  fs.mkdirSync(folder);
  for (const copy of await copiesDuring(folder, () => restoreTo(folder))) {
    if (Store.findIdentity(copy) === undefined) {
      await expect(start(copy)).rejects.toThrow('run "fencepost restore" again');
      if (fs.readdirSync(copy).length > 1) {
        await expect(restoreTo(copy)).rejects.toThrow('move it aside');
        continue;
      }
      await restoreTo(copy);
    }
    expect((await start(copy)).lostToken).toBeGreaterThan(2 ** 40);
    expect((await readBackup(copy)).partitions).toHaveLength(2);
  }
});

test('an interrupted grow keeps the log, and can be repeated', async () => {
  const folder = await usedFolder();
  const addresses = { peerPort: 0, peerHost: '', clientAddress: () => '' };
  const cluster = { ...addresses, nodeId: 1, peers, secret: undefined };
  for (const copy of await copiesDuring(folder, () => grow(folder, cluster))) {
    await grow(copy, cluster);
    const store = await openStore({ folder: copy });
    await store.close();
    expect(store.identity.peers).toEqual(peers);
    expect(store.recovered.get(1)?.entries).toHaveLength(3);
  }
});

/** Opens and closes the folder as a single server does. Returns its identity. */
async function start(dataFolder: string) {
  const settings = { partitionCount: 0, fsyncMode: 'auto', tokensAbove } as const;
  const opened = await openData({ ...settings, dataFolder, log: () => undefined }, (failure) => {
    throw failure;
  });
  if (!('store' in opened)) throw new Error('a single server waits for a cluster');
  await opened.store.close();
  return opened.store.identity;
}

/** Returns the folder of a single server with checkpoints and acknowledged entries. */
async function usedFolder(): Promise<string> {
  const folder = temporaryFolder();
  const store = await openStore({ folder });
  await createPartitions(store, 1, [1]);
  const entries = [1, 2, 3].map((index) => entry({ index, text: '' }));
  await appended(store, { partition: 1, entries });
  await store.close();
  return folder;
}

/** Returns a copy of the folder from before each sync and each renaming during `change`. */
async function copiesDuring(folder: string, change: () => Promise<unknown>): Promise<string[]> {
  const copies: string[] = [];
  for (const name of ['fsync', 'fsyncSync', 'fdatasync', 'fdatasyncSync', 'renameSync'] as const) {
    const original = fs[name];
    vi.spyOn(fs, name).mockImplementation((...args: unknown[]) => {
      copies.push(copyOf(folder));
      return Reflect.apply(original, fs, args);
    });
  }
  await change();
  vi.restoreAllMocks();
  expect(copies.length).toBeGreaterThan(2);
  return copies;
}

function copyOf(folder: string): string {
  const copy = temporaryFolder();
  // The mark is written in the thread pool, so its draft could disappear during the copy.
  fs.cpSync(folder, copy, { recursive: true, filter: (file) => !file.endsWith('original.new') });
  return copy;
}

function put(folder: string, files: Files): string {
  for (const [name, content] of Object.entries(files)) {
    const file = path.join(folder, name);
    fs.mkdirSync(path.dirname(file), { recursive: true });
    if (content === undefined) fs.rmSync(file, { recursive: true });
    else fs.writeFileSync(file, content);
  }
  return folder;
}

function dataFilesOf(folder: string): string[] {
  const names = fs.readdirSync(folder, { recursive: true, encoding: 'utf8' });
  return names.filter((name) => /\.(ldb|log)$/.test(name));
}
