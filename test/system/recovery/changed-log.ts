import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect } from 'vitest';
import { findSequence } from '../../../src/store/log-format.ts';
import { folders } from '../../../src/store/recover.ts';
import { Store } from '../../../src/store/store.ts';
import { eventually } from '../../harness/eventually.ts';
import type { NodeGroup } from '../../harness/node-group.ts';
import { runFencepost } from '../../harness/run-command.ts';

export const changedLock = { key: 'lock:invoices', owner: 'first holder' } as const;

/** Has the same length and CRC-32C as the right key, so every checksum of the log stays valid. */
const wrongKey = 'lock:imuhhofy';

/**
 * Acquires `changedLock`, and restarts a node with another key in its place, as if the node had
 * misread the entry. As a leader, that node would grant the lock again.
 *
 * @returns the token of the lock
 */
export async function restartWithChangedLock(group: NodeGroup, id: number): Promise<number> {
  const { key, owner } = changedLock;
  const { folder } = group.place(id);
  const incarnation = Store.findIdentity(folder)?.incarnation;
  const token = await group.ask(id, 'KLOCK', key, owner, '3600000');
  expect(token).toBeTypeOf('number');
  const file = await eventually(`node ${id} has stored the lock`, 30_000, () =>
    findSegment(folder),
  );
  await group.end(id, 'SIGKILL');
  expect(await readStoredKeys(folder)).toEqual([key]);
  await writeFile(file, (await readFile(file, 'latin1')).replaceAll(key, wrongKey), 'latin1');
  expect(await readStoredKeys(folder)).toEqual([wrongKey]);
  const server = await group.start(id);
  // A node that notices damage copies the data of the others, as a new incarnation.
  expect(Store.findIdentity(folder)?.incarnation, server.output).toBe(incarnation);
  expect(server.output).not.toContain('the data folder is not usable');
  return Number(token);
}

/** Returns the spellings of the key in a stopped node's data. A backup verifies the checksums. */
export async function readStoredKeys(folder: string): Promise<readonly string[]> {
  const { code, stdout, stderr } = await runFencepost(['backup', '--from-folder', folder, '-']);
  expect(code, stderr).toBe(0);
  return [changedLock.key, wrongKey].filter((key) => stdout.includes(key));
}

async function findSegment(folder: string): Promise<string | undefined> {
  for (const name of await readdir(folders.log(folder))) {
    if (findSequence(name) === undefined) continue;
    const file = join(folders.log(folder), name);
    if ((await readFile(file)).includes(changedLock.key)) return file;
  }
  return undefined;
}
