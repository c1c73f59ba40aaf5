import fs from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';
import { saveBackup } from '../../src/cli/operate/backup.ts';
import { deleteFounding, storeFounding } from '../../src/cluster/bootstrap.ts';
import { FolderMark, markRepaired } from '../../src/recovery/folder-mark.ts';
import { marksOf } from '../../src/recovery/incarnation-marks.ts';
import { readBackup, restore } from '../../src/recovery/restore.ts';
import { makeFolders, nodeDisk } from '../../src/store/platform.ts';
import { cutLog, planRepair } from '../../src/store/repair.ts';
import { State } from '../../src/store/state.ts';
import { Store } from '../../src/store/store.ts';
import { unpack } from './packed-folder.ts';
import { append, appended, openStore, segmentPath } from './sample-log.ts';
import { temporaryFolder } from './temporary-folder.ts';
import { UnsyncedFiles } from './unsynced-files.ts';

/*
 * A missing sync shows only in a power cut. The crash tests replace the `Disk`, so they miss the
 * real one and the code that bypasses it. These tests watch the calls of `node:fs` instead.
 * LevelDB writes from native code; see `level-state.test.ts`.
 */

const peers = new Map([1, 2, 3].map((nodeId) => [nodeId, `node-${nodeId}:17379`]));
/** Timers that never fire, because the store would otherwise save its floor in the background. */
const timers = { nowMs: () => 0, after: () => () => undefined };
const clusterId = 'cd'.repeat(16);

function emptyFolder(): string {
  const folder = temporaryFolder();
  fs.mkdirSync(folder);
  return folder;
}

async function usedFolder(create?: { peers: typeof peers }): Promise<string> {
  const folder = temporaryFolder();
  const store = await openStore({ folder, create: { clusterId, nodeId: 1, ...create } });
  await appended(store, append({ first: 1, last: 2 }));
  await appended(store, append({ first: 3, last: 4 }));
  await store.close();
  return folder;
}

function backupFile(): string {
  const folder = temporaryFolder();
  unpack(fs.readFileSync(new URL('./records-0.8.0.json.gz', import.meta.url)), folder);
  return path.join(folder, 'backup');
}

test('the watch reports unsynced content, unsynced names, and a premature renaming', () => {
  const folder = emptyFolder();
  const [draft, file] = [path.join(folder, 'draft'), path.join(folder, 'file')];
  const files = new UnsyncedFiles();
  const descriptor = nodeDisk.openSync(draft, 'w');
  nodeDisk.writeSync(descriptor, Buffer.from('text'), 0);
  nodeDisk.closeSync(descriptor);
  nodeDisk.renameSync(draft, file);
  expect(files.risks).toEqual([`${file} was renamed before its sync`, folder, file]);
});

test('new folders are durable', () => {
  const files = new UnsyncedFiles();
  makeFolders(nodeDisk, path.join(temporaryFolder(), 'below'));
  expect(files.risks).toEqual([]);
});

test.each(['on-loop', 'asynchronous'] as const)(
  'a store in the mode %s has synced everything that it acknowledges',
  async (mode) => {
    const files = new UnsyncedFiles();
    const folder = temporaryFolder();
    const store = await openStore({ folder, mode, timers, segmentBytes: 1024 });
    // The next segment is prepared in the background, and nothing depends on it until it is used.
    const risks = () => files.risks.filter((name) => path.basename(name) !== 'spare');
    expect(risks()).toEqual([]);
    for (let index = 1; !fs.existsSync(segmentPath(folder, 3)); index += 1) {
      await appended(store, append({ first: index, last: index }));
      expect(risks()).toEqual([]);
    }
    await store.raiseLostToken(1000);
    expect(risks()).toEqual([]);
    await store.close();
  },
);

test('a restarted store syncs the end of its log before it relies on it', async () => {
  const folder = temporaryFolder();
  const store = await openStore({ folder });
  await appended(store, append({ first: 1, last: 2 }));
  const killed = temporaryFolder();
  fs.cpSync(folder, killed, { recursive: true });
  await store.close();
  const files = new UnsyncedFiles([segmentPath(killed, 1), path.join(killed, 'log')]);
  const restarted = await openStore({ folder: killed, timers, segmentBytes: 1024 });
  expect(files.risks).toEqual([]);
  await restarted.close();
});

test('a repair is durable', async () => {
  const folder = await usedFolder();
  const bytes = fs.readFileSync(segmentPath(folder, 1));
  bytes[bytes.indexOf('payload 3')] = 0;
  fs.writeFileSync(segmentPath(folder, 1), bytes);
  const state = await State.open(path.join(folder, 'state'));
  const plan = await planRepair({ disk: nodeDisk, folder }, state);
  await state.close();
  const files = new UnsyncedFiles();
  cutLog(plan, { lostToken: 2 ** 40, writtenAtMs: 0 });
  expect(files.risks).toEqual([]);
  markRepaired(folder);
  expect(files.risks).toEqual([]);
});

test('damaged data stays aside', async () => {
  const folder = await usedFolder({ peers });
  const files = new UnsyncedFiles();
  expect(Store.setAside(folder).folder).not.toBe(folder);
  expect(files.risks).toEqual([]);
});

test('the founding record is stored and deleted durably', () => {
  const folder = emptyFolder();
  const files = new UnsyncedFiles();
  storeFounding(folder, { clusterId, partitionCount: 1, tokensAbove: 0, peers });
  expect(files.risks).toEqual([]);
  deleteFounding(folder);
  expect(files.risks).toEqual([]);
});

test("an incarnation's mark is durable", () => {
  const marks = marksOf({ disk: nodeDisk, folder: emptyFolder() }, 1);
  const files = new UnsyncedFiles();
  expect(marks.add('rolled-back', 'a test')).toBeUndefined();
  expect(files.risks).toEqual([]);
});

test("a folder's mark is durable", async () => {
  const folder = emptyFolder();
  const files = new UnsyncedFiles();
  const mark = new FolderMark(folder, () => undefined);
  await mark.markOriginal();
  await mark.close();
  expect(files.risks).toEqual([]);
});

test('a saved backup is durable', async () => {
  const pieces = fs.createReadStream(backupFile());
  const file = path.join(emptyFolder(), 'saved');
  const files = new UnsyncedFiles();
  await saveBackup(file, pieces);
  expect(files.risks).toEqual([]);
});

test('a restore is durable, and its identity appears only after its data', async () => {
  const backup = await readBackup(backupFile());
  const folder = emptyFolder();
  const files = new UnsyncedFiles();
  await restore(backup, { folder, partitionCount: 0, tokensAbove: 0, peers: new Map(), nodeId: 1 });
  expect(files.risks).toEqual([]);
  expect(files.unsyncedBefore.get(path.join(folder, 'identity'))).not.toContain(folder);
});
