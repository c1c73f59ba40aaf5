import { mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import type { FencepostError } from '../../src/base/errors.ts';
import { FolderWatch } from '../../src/node/folder-watch.ts';

let base: string;
let folder: string;
let found: FencepostError[];
let watch: FolderWatch;

beforeEach(() => {
  base = mkdtempSync(join(tmpdir(), 'fencepost-'));
  folder = join(base, 'data');
  fill();
  found = [];
  watch = new FolderWatch({ folder, onLost: (failure) => found.push(failure) });
});

afterEach(() => {
  watch.stop();
  rmSync(base, { recursive: true });
});

/** A minimal version of the files that a store keeps open. */
function fill(): void {
  mkdirSync(folder);
  for (const name of ['log', 'state']) mkdirSync(join(folder, name));
  writeFileSync(join(folder, 'identity'), '');
  writeFileSync(segment(7), '');
  writeFileSync(join(folder, 'state', 'CURRENT'), '');
}

function segment(sequence: number): string {
  return join(folder, 'log', `${sequence}.log`.padStart(16, '0'));
}

describe('the data folder of a running store', () => {
  test.each<[string, () => void, RegExp]>([
    ['is deleted', () => rmSync(folder, { recursive: true }), /no such file.*identity/],
    ['is moved away', () => renameSync(folder, join(base, 'other')), /no such file.*identity/],
    [
      'is replaced by a copy',
      () => {
        renameSync(folder, join(base, 'other'));
        fill();
      },
      /identity was replaced after the node started$/,
    ],
    ['loses its state', () => rmSync(join(folder, 'state'), { recursive: true }), /CURRENT/],
    ['loses its log', () => rmSync(join(folder, 'log'), { recursive: true }), /no such file.*log/],
    ['loses its newest segment', () => rmSync(segment(7)), /log segment 7 is missing$/],
  ])('%s: the watch reports it once', async (_, lose, what) => {
    lose();
    await watch.check();
    await watch.check();
    expect(found.length).toBe(1);
    expect(found[0]).toMatchObject({ code: 'DATA_FOLDER_UNUSABLE' });
    expect(found[0]?.message).toMatch(/^the data folder .* was deleted, moved or replaced: /);
    expect(found[0]?.message).toMatch(what);
  });

  test('is also reported if it was removed before the first check', async () => {
    rmSync(folder, { recursive: true });
    await watch.check();
    expect(found.length).toBe(1);
  });

  test('may get new segments, lose old ones, and have its files rewritten', async () => {
    await watch.check();
    writeFileSync(segment(8), 'more');
    await watch.check();
    rmSync(segment(7));
    writeFileSync(join(folder, 'identity'), 'another slot');
    writeFileSync(join(folder, 'state', 'new'), '');
    renameSync(join(folder, 'state', 'new'), join(folder, 'state', 'CURRENT'));
    await watch.check();
    expect(found).toEqual([]);
  });

  test('is not checked after the watch has stopped', async () => {
    watch.stop();
    rmSync(folder, { recursive: true });
    await watch.check();
    expect(found).toEqual([]);
  });

  test('is checked periodically', async () => {
    const told = new Promise<FencepostError>((resolve) => {
      const timed = new FolderWatch({ folder, everyMs: 1, onLost: resolve });
      void timed.check().then(() => rmSync(folder, { recursive: true }));
    });
    expect((await told).code).toBe('DATA_FOLDER_UNUSABLE');
  });
});
