import fs from 'node:fs';
import path from 'node:path';
import { afterEach, expect, test, vi } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { FolderMark, markedAtMs, markRepaired } from '../../src/recovery/folder-mark.ts';
import { leapIfForked } from '../../src/recovery/fork.ts';
import { createPartitions } from '../../src/recovery/open-data.ts';
import { Store } from '../../src/store/store.ts';
import { openStore } from '../store/sample-log.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';
import { untilFileTimesAdvance } from './file-times.ts';

const peers = new Map([1, 2, 3].map((id) => [id, `127.0.0.1:${id}`]));

afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

/** Takes the first steps of a start, and ends before any entry is written. */
async function start(
  folder: string,
  { isSingle = false, isMoving = false, isAccepted = false, lostToken = 0 } = {},
) {
  const create = { clusterId: 'ab'.repeat(16), nodeId: 1, lostToken, ...(!isSingle && { peers }) };
  const store = await openStore({ folder, create });
  await createPartitions(store, 1, [1]);
  const logged: string[] = [];
  const log = (line: string) => logged.push(line);
  const mark = new FolderMark(folder, log);
  const leap = await leapIfForked(store, { folder, mark, isMoving, log });
  const stored = Store.findIdentity(folder)?.lostToken ?? 0;
  if (isAccepted) await leap?.markOriginal();
  await mark.close();
  await store.close();
  return { leap, stored, logged };
}

function copyOf(folder: string): string {
  const copy = temporaryFolder();
  fs.cpSync(folder, copy, { recursive: true });
  return copy;
}

const markOf = (folder: string): string => fs.readFileSync(path.join(folder, 'original'), 'latin1');

test('a renamed folder is the original', async () => {
  const parent = temporaryFolder();
  const [first, renamed] = [path.join(parent, 'first'), path.join(parent, 'renamed')];
  await start(first);
  fs.renameSync(first, renamed);
  expect(await start(renamed)).toEqual({ leap: undefined, stored: 0, logged: [] });
});

test("a single node's copy has stored its leap before it becomes the original", async () => {
  const folder = temporaryFolder();
  await start(folder, { isSingle: true });
  await untilFileTimesAdvance();
  const copy = copyOf(folder);
  const first = await start(copy);
  expect(first.stored).toBeGreaterThan(2 ** 40);
  expect(first.logged).toEqual([expect.stringContaining('is a copy')]);
  // Until the leap is in the log, each start still calls for the recovery period.
  const leap = { lostToken: first.stored, hasLostLeases: true };
  expect(await start(copy)).toMatchObject({ leap, stored: first.stored, logged: [] });
});

test("a cluster node's copy remains one until it is marked", async () => {
  const folder = temporaryFolder();
  await start(folder);
  await untilFileTimesAdvance();
  const copy = copyOf(folder);
  expect((await start(copy, { isMoving: true })).leap?.awaitsAcceptance).toBe(false);
  expect((await start(copy)).leap?.awaitsAcceptance).toBe(true);
  expect((await start(copy, { isAccepted: true })).leap?.lostToken).toBeGreaterThan(2 ** 40);
  expect((await start(copy)).logged).toEqual([]);
});

test('a node reports the leap of an abandoned move, and waits for no other node', async () => {
  const folder = temporaryFolder();
  await start(folder);
  const { stored } = await start(folder, { isMoving: true });
  expect((await start(folder)).leap).toMatchObject({
    lostToken: stored,
    awaitsAcceptance: false,
    hasLostLeases: false,
  });
});

test('a repaired folder leaps at its next start', async () => {
  const folder = temporaryFolder();
  await start(folder, { isSingle: true });
  markRepaired(folder);
  const { stored, logged } = await start(folder);
  expect(stored).toBeGreaterThan(2 ** 40);
  expect(logged).toEqual([expect.stringContaining('was repaired')]);
  expect((await start(folder)).logged).toEqual([]);
});

test('leaps ahead of the clock grow with time, whatever the file times and restarts', async () => {
  vi.useFakeTimers({ toFake: ['Date'] });
  const folder = temporaryFolder();
  await start(folder, { lostToken: 1e14 });
  await untilFileTimesAdvance();
  const [first, second] = [copyOf(folder), copyOf(folder)];
  for (const name of ['.', ...fs.readdirSync(path.join(first, 'log'))]) {
    fs.utimesSync(path.join(first, 'log', name), 0, 0);
  }
  vi.advanceTimersByTime(1_000);
  expect((await start(first)).stored).toBe(1e14 + 250_000);
  vi.advanceTimersByTime(1_000);
  expect((await start(first)).stored).toBe(1e14 + 500_000);
  vi.advanceTimersByTime(1_000);
  expect((await start(second)).stored).toBe(1e14 + 750_000);
});

test('the mark changes while the node runs, and when it stops', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  const folder = temporaryFolder();
  fs.mkdirSync(folder);
  await untilFileTimesAdvance();
  const mark = new FolderMark(folder, () => undefined);
  await mark.markOriginal();
  const marks = [markOf(folder)];
  for (let round = 0; round < 2; round += 1) {
    await untilFileTimesAdvance();
    vi.advanceTimersByTime(timing.markRenewalMs);
    while (vi.getTimerCount() === 0) await new Promise(setImmediate);
    marks.push(markOf(folder));
  }
  await untilFileTimesAdvance();
  await mark.close();
  expect(new Set([...marks, markOf(folder)]).size).toBe(4);
  expect(markedAtMs(copyOf(folder))).toBeCloseTo(Date.now(), -5);
  expect([await mark.origin(), vi.getTimerCount()]).toEqual(['original', 0]);
});

test('a mark that cannot be written is logged once, and does not prevent the start', async () => {
  const write = vi.spyOn(fs.promises, 'rename').mockRejectedValue(new Error('no space left'));
  const { logged } = await start(temporaryFolder());
  expect(write).toHaveBeenCalledTimes(2);
  expect(logged).toEqual([expect.stringMatching(/^can't write .*original, so the node may not/)]);
});

test('a mark gets its name only after its content is synced', async () => {
  const folder = temporaryFolder();
  fs.mkdirSync(folder);
  vi.spyOn(fs, 'fsync').mockImplementation((_, done) => done(new Error('no power')));
  const mark = new FolderMark(folder, () => undefined);
  await mark.markOriginal();
  await mark.close();
  expect(fs.readdirSync(folder)).toEqual(['original.new']);
});

test.each([
  ['empty', '', false],
  ['zero-filled', '\0'.repeat(19), true],
  ['partial', '17', true],
])('a folder starts if its mark is %s', async (_, content, leaps) => {
  const folder = temporaryFolder();
  await start(folder, { isSingle: true });
  for (const name of ['original', 'original.new']) {
    fs.writeFileSync(path.join(folder, name), content);
  }
  expect((await start(folder)).stored > 0).toBe(leaps);
});

test('a copy that is put in place before the node stops remains a copy', async () => {
  const folder = temporaryFolder();
  fs.mkdirSync(folder);
  await untilFileTimesAdvance();
  const mark = new FolderMark(folder, () => undefined);
  await mark.markOriginal();
  await untilFileTimesAdvance();
  const copy = copyOf(folder);
  fs.renameSync(path.join(copy, 'original'), path.join(folder, 'original'));
  await mark.close();
  expect(await mark.origin()).toBe('copy');
});

test.each([
  ['0', () => 0n],
  ['the time of the last change', ({ ctimeNs }: fs.BigIntStats) => ctimeNs],
])('if the time of creation is %s, the log says that copies go unnoticed', async (_, birthOf) => {
  const { stat } = fs.promises;
  vi.spyOn(fs.promises, 'stat').mockImplementation(async (file) => {
    const stats = await stat(file, { bigint: true });
    return Object.assign(stats, { birthtimeNs: birthOf(stats) });
  });
  const folder = temporaryFolder();
  await start(folder);
  for (const name of fs.readdirSync(folder)) fs.chmodSync(path.join(folder, name), 0o700);
  expect(await start(folder)).toEqual({
    leap: undefined,
    stored: 0,
    logged: [expect.stringMatching(/can't recognize a copy.*"fencepost restore"/)],
  });
});
