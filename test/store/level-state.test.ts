import fs from 'node:fs';
import { Level } from 'level';
import { expect, onTestFinished, test, vi } from 'vitest';
import { openLevelState } from '../../src/store/level-state.ts';
import { diskError } from '../../src/store/platform.ts';
import { unreadable } from '../../src/store/state-rows.ts';
import { temporaryFolder } from './temporary-folder.ts';
import { UnsyncedFiles } from './unsynced-files.ts';

test('a batch is synced, because the log that it replaces is deleted afterwards', async () => {
  const state = await openLevelState(temporaryFolder());
  const batches = vi.spyOn(Level.prototype, 'batch');
  onTestFinished(() => batches.mockRestore());
  const batch = state.batch();
  const write = vi.spyOn(batches.mock.results[0]?.value, 'write');
  batch.put(Buffer.from('key'), Buffer.from('value'));
  await batch.write();
  expect(write.mock.calls).toEqual([[{ sync: true }]]);
  await state.close();
});

test('an opened database has synced the name of its new manifest', async () => {
  const folder = temporaryFolder();
  const files = new UnsyncedFiles([folder]);
  const state = await openLevelState(folder);
  expect(files.risks).toEqual([]);
  await state.close();
});

test('a batch counts as written only once the folder of the database is synced', async () => {
  const folder = temporaryFolder();
  const state = await openLevelState(folder);
  vi.spyOn(fs, 'fsync').mockImplementation((_, done) => done(new Error('the sync failed')));
  const open = vi.spyOn(fs.promises, 'open');
  onTestFinished(() => void vi.restoreAllMocks());
  const batch = state.batch();
  batch.put(Buffer.from('key'), Buffer.from('value'));
  await expect(batch.write()).rejects.toThrow('the sync failed');
  expect(open.mock.calls).toEqual([[folder, 'r']]);
  await state.close();
});

test('a lookup of no keys lets the event loop run', async () => {
  const state = await openLevelState(temporaryFolder());
  const turn = vi.fn();
  setImmediate(turn);
  expect(await state.getMany([])).toEqual([]);
  expect(turn).toHaveBeenCalled();
  await state.close();
});

test.each([
  ["EMFILE: too many open files, open 'log/spare'", 'ulimit -n'],
  ["ENFILE: file table overflow, open 'log/spare'", 'fs.file-max'],
  // LevelDB's texts, with glibc and musl.
  ['IO error: state/000005.ldb: Too many open files', 'ulimit -n'],
  ['IO error: state/000005.ldb: Too many open files in system', 'fs.file-max'],
  ['IO error: state/000005.ldb: No file descriptors available', 'ulimit -n'],
])('"%s" is blamed on neither the disk nor the data', (text, advice) => {
  const cause = new Error(text);
  for (const failure of [diskError(cause, 'writing the log'), unreadable('state', cause)]) {
    expect(failure.code).toBe('TOO_MANY_OPEN_FILES');
    expect(failure.message).toMatch(/^too many open files while /);
    expect(failure.message).toContain(advice);
  }
});
