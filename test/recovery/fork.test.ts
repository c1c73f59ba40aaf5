import fs from 'node:fs';
import path from 'node:path';
import { afterEach, expect, test, vi } from 'vitest';
import { leapIfForked } from '../../src/recovery/fork.ts';
import { openStore } from '../store/sample-log.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';

const peers = new Map([1, 2, 3].map((id) => [id, `127.0.0.1:${id}`]));

afterEach(() => vi.restoreAllMocks());

async function start(folder: string) {
  const create = { clusterId: 'ab'.repeat(16), nodeId: 1, peers };
  const store = await openStore({ folder, create });
  const copy = await leapIfForked(store, { folder, isMoving: false, log: () => undefined });
  await store.close();
  return copy;
}

/** Replaces the time of creation that the file system reports. */
function reportBirth(birthOf: (stats: fs.BigIntStats) => bigint): void {
  const { statSync } = fs;
  vi.spyOn(fs, 'statSync').mockImplementation((file, options) => {
    const stats = statSync(file, options);
    if (options?.bigint !== true || stats === undefined) return stats;
    return Object.assign(stats, { birthtimeNs: birthOf(stats as fs.BigIntStats) });
  });
}

test('a renamed folder is the original, and a copy remains one until it is accepted', async () => {
  const parent = temporaryFolder();
  const at = (name: string): string => path.join(parent, name);
  const [first, renamed, copy] = [at('first'), at('renamed'), at('copy')];
  await start(first);
  fs.renameSync(first, renamed);
  expect(await start(renamed)).toBeUndefined();
  fs.cpSync(renamed, copy, { recursive: true });
  expect((await start(copy))?.lostToken).toBeGreaterThan(2 ** 40);
  (await start(copy))?.accept();
  expect(await start(copy)).toBeUndefined();
});

test.each([
  ['0', () => 0n],
  ['the time of the last change', ({ ctimeNs }: fs.BigIntStats) => ctimeNs],
])('if the time of creation is %s, a change of permissions makes no copy', async (_, birthOf) => {
  reportBirth(birthOf);
  // Without a sync, the mark is created and renamed within one tick of the kernel's clock.
  const { writeFileSync } = fs;
  vi.spyOn(fs, 'writeFileSync').mockImplementation((file, data) => writeFileSync(file, data));
  const folder = temporaryFolder();
  await start(folder);
  await (await openStore({ folder })).close();
  for (const name of fs.readdirSync(folder)) fs.chmodSync(path.join(folder, name), 0o700);
  expect(await start(folder)).toBeUndefined();
});
