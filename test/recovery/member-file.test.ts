import fs from 'node:fs';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { FolderMark, markIfUnmarked, markRestored } from '../../src/recovery/folder-mark.ts';
import { MemberFile } from '../../src/recovery/member-file.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';
import { UnsyncedFiles } from '../store/unsynced-files.ts';
import { takeSnapshot, untilFileTimesAdvance } from './file-times.ts';

let folder: string;
let member: string;
let logged: string[];

beforeEach(() => {
  [folder, member, logged] = [newFolder(), path.join(temporaryFolder(), 'member'), []];
});

afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

function newFolder(): string {
  const created = temporaryFolder();
  fs.mkdirSync(created);
  return created;
}

function openMark({ isEmpty = false } = {}): FolderMark {
  const log = (line: string) => logged.push(line);
  return new FolderMark(folder, log, { memberFile: new MemberFile(member, log), isEmpty });
}

/** Starts and stops a node. */
async function run(mark = openMark()): Promise<void> {
  await untilFileTimesAdvance();
  await mark.markOriginal();
  await mark.close();
}

/** 0.11.0 renews the mark, and leaves the member file and the file `restored` as they are. */
async function runLastRelease(): Promise<void> {
  await untilFileTimesAdvance();
  const file = path.join(folder, 'original');
  fs.writeFileSync(`${file}.new`, '');
  fs.writeFileSync(`${file}.new`, `${fs.statSync(`${file}.new`, { bigint: true }).birthtimeNs}`);
  fs.renameSync(`${file}.new`, file);
}

const read = (file: string): string => fs.readFileSync(file, 'latin1');

test('a snapshot is a copy, at every start until it is marked', async () => {
  await run();
  const rollBack = takeSnapshot(folder);
  await run();
  expect(await openMark().origin()).toBe('original');
  rollBack();
  expect(await new FolderMark(folder, () => undefined).origin()).toBe('original');
  const waiting = openMark();
  expect(await waiting.origin()).toBe('copy');
  await waiting.close();
  expect(await openMark({ isEmpty: true }).origin()).toBe('copy');
  await run();
  expect([await openMark().origin(), logged]).toEqual(['original', []]);
});

test('a snapshot of a running node is a copy after the next renewal, without a stop', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  await untilFileTimesAdvance();
  await openMark().markOriginal();
  const rollBack = takeSnapshot(folder);
  await untilFileTimesAdvance();
  vi.advanceTimersByTime(timing.markRenewalMs);
  while (vi.getTimerCount() === 0) await new Promise(setImmediate);
  rollBack();
  expect(await openMark().origin()).toBe('copy');
});

test('a folder without a mark is a copy, unless it is empty or no time is stored', async () => {
  expect(await openMark().origin()).toBe('original');
  await run();
  fs.rmSync(path.join(folder, 'original'));
  expect(await openMark().origin()).toBe('copy');
  expect(await openMark({ isEmpty: true }).origin()).toBe('original');
  fs.writeFileSync(member, '');
  expect(await openMark().origin()).toBe('original');
});

test('a visit to the last release raises no alarm', async () => {
  await run();
  await runLastRelease();
  expect(await openMark().origin()).toBe('original');
});

test('the mark of `grow` does not hide a rollback', async () => {
  await run();
  const rollBack = takeSnapshot(folder);
  await run();
  rollBack();
  await markIfUnmarked(folder);
  expect(await openMark().origin()).toBe('copy');
});

/** Restores to a new folder while the old node still runs, and then switches to that folder. */
async function switchToRestore(): Promise<void> {
  const restored = newFolder();
  await untilFileTimesAdvance();
  await markRestored(restored);
  await run();
  folder = restored;
}

test.for([
  ['this release', () => run()],
  ['the last release', runLastRelease],
] as const)('the output of a restore is exempt only until %s starts it', async ([, start]) => {
  await switchToRestore();
  expect(await openMark().origin()).toBe('original');
  await start();
  const rollBack = takeSnapshot(folder);
  await run();
  rollBack();
  expect(await openMark().origin()).toBe('copy');
});

describe('a crash', () => {
  /** Runs a node whose calls have no effect from the nth on. Returns false if it needed fewer. */
  async function crashAt(step: number, mark: FolderMark): Promise<boolean> {
    let count = 0;
    const watch = (target: object, name: string): void => {
      const methods = target as Record<string, (...args: unknown[]) => unknown>;
      const original = Reflect.get(target, name);
      vi.spyOn(methods, name).mockImplementation((...args) => {
        count += 1;
        if (count >= step) throw new Error('crashed');
        return original.apply(target, args);
      });
    };
    for (const name of ['rm', 'open', 'stat', 'rename']) watch(fs.promises, name);
    watch(fs, 'fsync');
    await run(mark);
    vi.restoreAllMocks();
    return count >= step;
  }

  const folders: Record<string, () => Promise<unknown>> = {
    "the node's own folder": async () => undefined,
    'an empty folder': async () => fs.rmSync(path.join(folder, 'original')),
    'the output of a restore': switchToRestore,
  };

  test.for(Object.keys(folders))('at any step raises no alarm for %s', async (name) => {
    const isEmpty = name === 'an empty folder';
    let step = 0;
    for (let hasCrashed = true; hasCrashed;) {
      step += 1;
      await run();
      const rollBack = takeSnapshot(folder);
      await run();
      await folders[name]?.();
      hasCrashed = await crashAt(step, openMark({ isEmpty }));
      expect(await openMark({ isEmpty }).origin(), `step ${step}`).toBe('original');
      if (name === 'the output of a restore') continue;
      rollBack();
      expect(await openMark().origin(), `a snapshot after step ${step}`).toBe('copy');
    }
    expect(step).toBeGreaterThan(30);
  });

  test("can't leave the member file ahead, because the folder is synced first", async () => {
    await run();
    const files = new UnsyncedFiles();
    await run();
    expect(files.unsyncedBefore.get(fs.realpathSync(member))).toEqual([path.dirname(member)]);
    expect(files.risks).toEqual([]);
  });
});

test("a folder that can't be synced keeps the stored time, and the renewals continue", async () => {
  await run();
  const stored = read(member);
  const { open } = fs.promises;
  const opening = vi.spyOn(fs.promises, 'open').mockImplementation((name, flags) => {
    return name === folder ? Promise.reject(new Error('too many open files')) : open(name, flags);
  });
  await untilFileTimesAdvance();
  const mark = openMark();
  await mark.markOriginal();
  expect([read(member), logged]).toEqual([stored, [expect.stringContaining("can't write")]]);
  opening.mockRestore();
  await mark.close();
  expect(read(member)).toBe(read(path.join(folder, 'original')));
  expect(read(member)).not.toBe(stored);
});

test('a file system without times of creation clears the stored time', async () => {
  await run();
  const { stat } = fs.promises;
  vi.spyOn(fs.promises, 'stat').mockImplementation(async (file) =>
    Object.assign(await stat(file, { bigint: true }), { birthtimeNs: 0n }),
  );
  await run();
  expect([read(member), await openMark().origin()]).toEqual(['', 'original']);
});

test.for([
  ['a file with other content', () => fs.writeFileSync(member, 'machine 7\n')],
  ['a folder', () => fs.mkdirSync(member)],
] as const)('%s stays as it is, and is logged once', async ([, create]) => {
  fs.mkdirSync(path.dirname(member));
  create();
  const before = fs.statSync(member);
  const mark = openMark();
  expect(await mark.origin()).toBe('original');
  await run(mark);
  expect(fs.statSync(member)).toMatchObject({ ino: before.ino, mtimeMs: before.mtimeMs });
  expect(logged).toEqual([expect.stringContaining('cannot use the member file')]);
});

test('a member file that is a symbolic link stays one', async () => {
  const target = path.join(newFolder(), 'target');
  fs.writeFileSync(target, '\n');
  fs.mkdirSync(path.dirname(member));
  fs.symlinkSync(target, member);
  await run();
  expect(read(target)).toBe(read(path.join(folder, 'original')));
});
