import fs from 'node:fs';
import path from 'node:path';
import { describe, expect, test } from 'vitest';
import { indexOf, replicaIdOf, termOf } from '../../src/raft/types.ts';
import { readIdentity, slotBytes } from '../../src/store/identity.ts';
import { nodeDisk } from '../../src/store/platform.ts';
import type { Store } from '../../src/store/store.ts';
import {
  append,
  appended,
  openStore,
  rowsOf,
  type Summary,
  segmentPath,
  summarize,
} from './sample-log.ts';
import { temporaryFolder } from './temporary-folder.ts';

/** Creates a small, cleanly closed log that ends with a vote. */
async function writeLog(folder: string): Promise<void> {
  const store = await openStore({ folder, segmentBytes: 4096 });
  await appended(store, append({ first: 1, last: 3 }), append({ partition: 1, first: 1, last: 1 }));
  await appended(store, append({ first: 3, last: 4, term: 2 }));
  const hardState = { term: termOf(3), votedFor: replicaIdOf(9) };
  await appended(store, { partition: 0, hardState, entries: [] });
  await store.close();
}

async function recoveredOf(store: Store): Promise<Summary[]> {
  const summaries = [0, 1].map((partition) => summarize(store.recovered.get(partition)));
  await store.close();
  return summaries;
}

/** Opens `folder` and returns the recovered data or the error message. */
async function look(folder: string): Promise<Summary[] | string> {
  try {
    return await recoveredOf(await openStore({ folder, readOnly: true }));
  } catch (error) {
    expect(error).toMatchObject({ code: 'DATA_DAMAGED' });
    return String(error);
  }
}

/** Returns the offset after the last record in a segment. */
function endOf(folder: string, sequence: number): number {
  const floor = readIdentity(nodeDisk, path.join(folder, 'identity'))?.record.floor;
  if (floor?.segment === sequence) return floor.offset;
  const bytes = fs.readFileSync(segmentPath(folder, sequence));
  let end = bytes.length;
  while (bytes[end - 1] === 0) end -= 1;
  return end;
}

describe('in a cleanly closed log', () => {
  test('a flipped bit is reported, unless it is after the last record', {
    tags: 'nightly',
  }, async () => {
    const folder = temporaryFolder();
    await writeLog(folder);
    const whole = await look(folder);
    const file = segmentPath(folder, 1);
    const bytes = fs.readFileSync(file);
    const end = endOf(folder, 1);
    expect(end).toBeGreaterThan(300);
    const behind = [end, end + 1, end + 40, bytes.length - 1];
    for (const offset of [...Array(end).keys(), ...behind]) {
      const flipped = Buffer.from(bytes);
      flipped[offset] = (flipped[offset] ?? 0) ^ (1 << (offset % 8));
      fs.writeFileSync(file, flipped);
      const found = await look(folder);
      if (offset >= end) {
        expect(found).toEqual(whole);
        continue;
      }
      expect(found).toMatch(/^FencepostError: /);
      expect(found).toContain(`${file} is damaged at byte `);
      expect(found).toContain('fencepost repair');
      const named = Number(/damaged at byte (\d+)/.exec(String(found))?.[1]);
      expect(named).toBeLessThanOrEqual(offset);
    }
  });

  test('truncating the file at any byte is reported, unless it removes only zeros', {
    tags: 'nightly',
  }, async () => {
    const folder = temporaryFolder();
    await writeLog(folder);
    const whole = await look(folder);
    const file = segmentPath(folder, 1);
    const bytes = fs.readFileSync(file);
    const end = endOf(folder, 1);
    for (let length = 0; length <= end + 3; length += 1) {
      fs.writeFileSync(file, bytes.subarray(0, length));
      const found = await look(folder);
      if (length >= end) expect(found).toEqual(whole);
      else expect(found).toContain(`${file} is damaged at byte `);
    }
  });

  test('overwriting any bytes with zeros is reported', async () => {
    const folder = temporaryFolder();
    await writeLog(folder);
    const file = segmentPath(folder, 1);
    const bytes = fs.readFileSync(file);
    const end = endOf(folder, 1);
    for (let from = 0; from < end; from += 7) {
      const zeroed = Buffer.from(bytes).fill(0, from);
      fs.writeFileSync(file, zeroed);
      expect(await look(folder)).toContain(`${file} is damaged at byte `);
    }
  });

  test('the error message lists the lost entries', async () => {
    const folder = temporaryFolder();
    const store = await openStore({ folder });
    await appended(store, append({ first: 1, last: 3 }));
    await appended(store, append({ first: 4, last: 6 }));
    await store.close();
    const bytes = fs.readFileSync(segmentPath(folder, 1));
    const at = bytes.indexOf('payload 4');
    fs.writeFileSync(segmentPath(folder, 1), bytes.fill(0, at - 20));
    const found = await look(folder);
    expect(found).toMatch(/partition 0 after index 3/);
    expect(found).toMatch(/expected .*, found /);
  });
});

describe('a log of several segments', () => {
  async function writeSegments(folder: string): Promise<number> {
    const store = await openStore({ folder, segmentBytes: 1024, mode: 'on-loop' });
    for (let index = 1; index <= 60; index += 1) {
      await appended(store, append({ first: index, last: index }));
    }
    await store.close();
    return store.segmentCount;
  }

  test('is damaged if any segment is missing', async () => {
    const folder = temporaryFolder();
    const count = await writeSegments(folder);
    expect(count).toBeGreaterThan(3);
    for (let sequence = 1; sequence <= count; sequence += 1) {
      const file = segmentPath(folder, sequence);
      fs.renameSync(file, `${file}.away`);
      expect(await look(folder)).toMatch(/is damaged at byte/);
      fs.renameSync(`${file}.away`, file);
    }
    expect(await look(folder)).toBeTypeOf('object');
  });

  test('is damaged if any segment is truncated', async () => {
    const folder = temporaryFolder();
    const count = await writeSegments(folder);
    for (let sequence = 1; sequence <= count; sequence += 1) {
      const file = segmentPath(folder, sequence);
      const bytes = fs.readFileSync(file);
      const end = endOf(folder, sequence);
      for (const length of [0, 20, 64, end - 90, end - 1]) {
        fs.writeFileSync(file, bytes.subarray(0, length));
        expect(await look(folder)).toContain(`${file} is damaged at byte`);
      }
      fs.writeFileSync(file, bytes);
    }
  });

  test('is damaged if a segment is replaced with one from the same or another log', async () => {
    const folder = temporaryFolder();
    await writeSegments(folder);
    const other = temporaryFolder();
    await writeSegments(other);
    const second = fs.readFileSync(segmentPath(folder, 2));
    fs.writeFileSync(segmentPath(folder, 2), fs.readFileSync(segmentPath(folder, 3)));
    expect(await look(folder)).toContain('found segment 3');
    fs.writeFileSync(segmentPath(folder, 2), fs.readFileSync(segmentPath(other, 2)));
    expect(await look(folder)).toContain('expected segment 2 of cluster');
    fs.writeFileSync(segmentPath(folder, 2), second);
    expect(await look(folder)).toBeTypeOf('object');
  });

  test('is damaged if the log folder is missing', async () => {
    const folder = temporaryFolder();
    await writeSegments(folder);
    fs.rmSync(path.join(folder, 'log'), { recursive: true });
    expect(await look(folder)).toMatch(/partition 0 ends at index 0 instead of 60/);
  });
});

describe('an identity file', () => {
  const file = (folder: string): string => path.join(folder, 'identity');

  test('is readable if one slot is damaged', async () => {
    const folder = temporaryFolder();
    await writeLog(folder);
    const whole = await look(folder);
    const bytes = fs.readFileSync(file(folder));
    for (const start of [0, slotBytes]) {
      for (let offset = start; offset < start + 80; offset += 3) {
        const flipped = Buffer.from(bytes);
        flipped[offset] = (flipped[offset] ?? 0) ^ 0x10;
        fs.writeFileSync(file(folder), flipped);
        expect(await look(folder)).toEqual(whole);
      }
    }
    const log = fs.readFileSync(segmentPath(folder, 1));
    fs.writeFileSync(segmentPath(folder, 1), log.subarray(0, endOf(folder, 1) - 1));
    expect(await look(folder)).toMatch(/is damaged at byte/);
  });

  test('is unreadable if both slots are damaged', async () => {
    const folder = temporaryFolder();
    await writeLog(folder);
    const bytes = fs.readFileSync(file(folder));
    bytes.writeUInt8(0, 30);
    bytes.writeUInt8(0, slotBytes + 30);
    fs.writeFileSync(
      file(folder),
      bytes.fill(0xff, 30, 31).fill(0xff, slotBytes + 30, slotBytes + 31),
    );
    expect(await look(folder)).toContain(`${file(folder)}: expected a valid slot`);
    fs.truncateSync(file(folder), 0);
    expect(await look(folder)).toContain(`${file(folder)}: expected a valid slot`);
  });

  test('is reported as damaged if it is missing but other data exists', async () => {
    const folder = temporaryFolder();
    await writeLog(folder);
    fs.rmSync(file(folder));
    expect(await look(folder)).toContain('expected the identity file, found none');
    await expect(openStore({ folder })).rejects.toMatchObject({ code: 'DATA_DAMAGED' });
    expect(fs.existsSync(file(folder))).toBe(false);
  });
});

describe('the state database', () => {
  async function writeState(folder: string): Promise<void> {
    const store = await openStore({ folder });
    await appended(store, append({ first: 1, last: 5 }));
    for (const index of [2, 4]) {
      await store.checkpoint({
        partition: 0,
        index: indexOf(index),
        term: termOf(1),
        timeMs: 1,
        meta: Buffer.alloc(0),
        changes: Array.from({ length: 50 }, (_, at) => {
          return [Buffer.from(`key ${index} ${at}`), Buffer.from(`value ${at}`)] as const;
        }),
      });
    }
    await store.close();
  }

  test('is damaged if all rows are missing, even if LevelDB can open it', async () => {
    const folder = temporaryFolder();
    await writeState(folder);
    fs.rmSync(path.join(folder, 'state'), { recursive: true });
    const found = await look(folder);
    expect(found).toContain('expected the checkpoint at index 4 or a later one, found none');
  });

  test('is damaged if part of its write-ahead log is missing', async () => {
    const folder = temporaryFolder();
    await writeState(folder);
    const state = path.join(folder, 'state');
    const log = fs.readdirSync(state).find((name) => /^\d+\.log$/.test(name)) ?? '';
    const bytes = fs.readFileSync(path.join(state, log));
    expect(bytes.length).toBeGreaterThan(2000);
    const copy = temporaryFolder();
    for (const damage of [bytes.subarray(0, 0), bytes.subarray(0, bytes.length - 200)]) {
      fs.cpSync(folder, copy, { recursive: true });
      fs.writeFileSync(path.join(copy, 'state', log), damage);
      expect(await look(copy)).toMatch(/expected the checkpoint at index 4/);
      fs.rmSync(copy, { recursive: true });
    }
  });

  test('is damaged by a flipped bit, unless the rows are unchanged', async () => {
    const folder = temporaryFolder();
    await writeState(folder);
    const names = fs.readdirSync(path.join(folder, 'state'));
    const log = names.find((name) => /^\d+\.log$/.test(name)) ?? '';
    const bytes = fs.readFileSync(path.join(folder, 'state', log));
    const copy = temporaryFolder();
    fs.cpSync(folder, copy, { recursive: true });
    const whole = await rowsOfFolder(copy);
    expect(whole).toHaveLength(100);
    fs.rmSync(copy, { recursive: true });
    let damaged = 0;
    for (let offset = 3; offset < bytes.length; offset += 97) {
      fs.cpSync(folder, copy, { recursive: true });
      const flipped = Buffer.from(bytes);
      flipped[offset] = (flipped[offset] ?? 0) ^ 0x04;
      fs.writeFileSync(path.join(copy, 'state', log), flipped);
      const found = await rowsOfFolder(copy);
      if (typeof found === 'string') damaged += 1;
      else expect(found).toEqual(whole);
      fs.rmSync(copy, { recursive: true });
    }
    expect(damaged).toBeGreaterThan(20);
  });

  test('is damaged if a single row is missing', async () => {
    const folder = temporaryFolder();
    await writeState(folder);
    const { Level } = await import('level');
    const options = { keyEncoding: 'buffer', valueEncoding: 'buffer' } as const;
    const database = new Level<Buffer, Buffer>(path.join(folder, 'state'), options);
    const [key] = await database
      .keys({ gte: Buffer.from('s') })
      .next()
      .then((first) => [first]);
    if (key === undefined) throw new Error('the state has rows');
    await database.del(key);
    await database.close();
    expect(await rowsOfFolder(folder)).toMatch(/expected 100 rows with sums .*, found 99 rows/);
  });

  test('is not replaced with an empty one if its CURRENT file is missing', async () => {
    const folder = temporaryFolder();
    await writeState(folder);
    // Opening the database twice moves the rows from the write-ahead log into tables.
    await rowsOfFolder(folder);
    await rowsOfFolder(folder);
    const state = path.join(folder, 'state');
    const tables = fs.readdirSync(state).filter((name) => name.endsWith('.ldb'));
    expect(tables.length).toBeGreaterThan(0);
    fs.rmSync(path.join(state, 'CURRENT'));
    expect(await look(folder)).toContain('CURRENT is missing');
    expect(fs.readdirSync(state)).toEqual(expect.arrayContaining(tables));
  });

  async function rowsOfFolder(folder: string): Promise<string[] | string> {
    try {
      const store = await openStore({ folder, readOnly: true });
      try {
        return await rowsOf(store.recovered.get(0));
      } finally {
        await store.close();
      }
    } catch (error) {
      expect(error).toMatchObject({ code: 'DATA_DAMAGED' });
      return String(error);
    }
  }
});
