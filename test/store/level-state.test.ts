import fs from 'node:fs';
import { expect, onTestFinished, test, vi } from 'vitest';
import { openLevelState } from '../../src/store/platform.ts';
import { temporaryFolder } from './temporary-folder.ts';

test('a batch counts as written only once the folder of the database is synced', async () => {
  const folder = temporaryFolder();
  const state = await openLevelState(folder);
  const handle = await fs.promises.open(folder, 'r');
  vi.spyOn(handle, 'sync').mockRejectedValue(new Error('the sync failed'));
  const open = vi.spyOn(fs.promises, 'open').mockResolvedValue(handle);
  onTestFinished(() => open.mockRestore());
  const batch = state.batch();
  batch.put(Buffer.from('key'), Buffer.from('value'));
  await expect(batch.write()).rejects.toThrow('the sync failed');
  expect(open.mock.calls).toEqual([[folder, 'r']]);
  await state.close();
});
