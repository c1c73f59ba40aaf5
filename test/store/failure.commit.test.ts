import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';
import { describe, expect, test } from 'vitest';
import type { FencepostError } from '../../src/base/errors.ts';
import { indexOf, termOf } from '../../src/raft/types.ts';
import { type Disk, nodeDisk } from '../../src/store/platform.ts';
import type { StoreMode } from '../../src/store/types.ts';
import { Prng } from '../harness/prng.ts';
import { findFailure, lacks } from '../harness/requirements.ts';
import { FailingDisk } from './failing-disk.ts';
import { append, appended, openStore, segmentPath, summarize } from './sample-log.ts';
import { temporaryFolder } from './temporary-folder.ts';

const modes: readonly StoreMode[] = ['on-loop', 'asynchronous', 'auto'];
const turnOfLoop = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

describe.each(modes)('a disk failure while the log is written %s', (mode) => {
  test.each([
    ['EIO', 'DISK_FAILED'],
    ['ENOSPC', 'DISK_FULL'],
  ])(
    '%s stops the store once with %s, and nothing becomes durable afterwards',
    async (code, name) => {
      for (let call = 1; call <= 12; call += 1) {
        const disk = new FailingDisk(new Prng(call));
        const failures: FencepostError[] = [];
        const onFailure = (error: FencepostError): number => failures.push(error);
        const warnings: string[] = [];
        const log = (message: string, _details: object, level?: string): void => {
          if (level === 'warn') warnings.push(message);
        };
        const store = await openStore({
          ...disk.start(),
          mode,
          segmentBytes: 1024,
          onFailure,
          log,
        });
        disk.failCall = disk.calls + call;
        disk.failCode = code;
        let durable = 0;
        let durableAtFailure: number | undefined;
        for (let index = 1; index <= 30; index += 1) {
          store.append([append({ first: index, last: index })], () => {
            durable += 1;
          });
          if (failures.length > 0) durableAtFailure ??= durable;
          await turnOfLoop();
        }
        await store.close();
        // Failing to prepare the next segment is not fatal, because the log doesn't need it yet.
        const spared = warnings.some((line) => line.startsWith('could not prepare the next log'));
        if (spared && name === 'DISK_FULL') expect(warnings[0]).toContain('free some disk space');
        expect(failures.map((error) => error.code)).toEqual(spared ? [] : [name]);
        if (spared) expect(durable).toBe(30);
        else if (mode === 'on-loop') expect(durable).toBe(durableAtFailure);
        const reopened = await openStore(disk.start());
        expect(reopened.recovered.get(0)?.entries.length ?? 0).toBeGreaterThanOrEqual(durable);
        await reopened.close();
      }
    },
  );
});

test('a failed sync is never repeated', async () => {
  const disk = new FailingDisk(new Prng(1));
  let failures = 0;
  const onFailure = (): void => {
    failures += 1;
  };
  const store = await openStore({ ...disk.start(), mode: 'on-loop', onFailure });
  await appended(store, append({ first: 1, last: 1 }));
  const { syncCount } = disk;
  disk.failCall = disk.calls + 2;
  for (let index = 2; index < 9; index += 1) {
    store.append([append({ first: index, last: index })], () => expect.unreachable());
  }
  await store.close();
  expect(failures).toBe(1);
  expect(disk.syncCount).toBe(syncCount);
});

test('records after the floor are written and synced again at the next start', async () => {
  // After a failed sync, the kernel may keep the pages in memory and mark them as clean. Then
  // another sync would succeed without writing them.
  const folder = temporaryFolder();
  const store = await openStore({ folder, mode: 'on-loop' });
  await appended(store, append({ first: 1, last: 9 }));
  const copy = temporaryFolder();
  fs.cpSync(folder, copy, { recursive: true });
  await store.close();
  const writes: string[] = [];
  const disk: Disk = {
    ...nodeDisk,
    writeSync: (file, bytes, position) => {
      if (bytes.includes('payload 9')) writes.push(`write ${position > 100}`);
      return nodeDisk.writeSync(file, bytes, position);
    },
    fdatasyncSync: (file) => {
      writes.push('sync');
      nodeDisk.fdatasyncSync(file);
    },
  };
  const reopened = await openStore({ folder: copy, disk });
  expect(writes.slice(0, 2)).toEqual(['write true', 'sync']);
  expect(reopened.recovered.get(0)?.entries).toHaveLength(9);
  await reopened.close();
});

test('a checkpoint on a failing disk is rejected, and the failure is reported once', async () => {
  const disk = new FailingDisk(new Prng(1));
  const failures: string[] = [];
  const onFailure = (error: FencepostError): number => failures.push(error.code);
  const store = await openStore({ ...disk.start(), mode: 'on-loop', onFailure });
  await appended(store, append({ first: 1, last: 2 }));
  disk.failCall = disk.calls + 1;
  // A single failure could hit the preparation of the next segment instead.
  disk.failsPermanently = true;
  const checkpoint = {
    partition: 0,
    index: indexOf(2),
    term: termOf(1),
    timeMs: 1,
    meta: Buffer.alloc(0),
    changes: [[Buffer.from('k'), Buffer.from('v')] as const],
  };
  await expect(store.checkpoint(checkpoint)).rejects.toMatchObject({ code: 'DISK_FAILED' });
  await expect(store.checkpoint(checkpoint)).rejects.toMatchObject({ code: 'DISK_FAILED' });
  expect(failures).toEqual(['DISK_FAILED']);
  await store.close();
});

test('installing a snapshot fails if the log fails, and the store can then be closed', async () => {
  const disk = new FailingDisk(new Prng(1));
  const onFailure = (): void => undefined;
  const store = await openStore({ ...disk.start(), mode: 'on-loop', onFailure });
  await appended(store, append({ first: 1, last: 2 }));
  const stage = await store.stageSnapshot(0);
  await stage.add([[Buffer.from('k'), Buffer.from('v')]]);
  const place = { index: indexOf(9), term: termOf(1), timeMs: 1, meta: Buffer.alloc(0) };
  const installed = stage.install(place).catch((error: FencepostError) => error.code);
  // The log fails after the state has been written.
  for (let step = 0; step < 20; step += 1) await Promise.resolve();
  disk.failCall = disk.calls + 1;
  store.append([append({ partition: 1, first: 1, last: 1 })], () => expect.unreachable());
  expect(await installed).toBe('DISK_FAILED');
  await store.close();
});

test('the reserved space is released when the disk is full, and reserved again later', async () => {
  const disk = new FailingDisk(new Prng(1));
  const onFailure = (): void => undefined;
  const ballastBytes = 100_000;
  await (await openStore({ ...disk.start(), ballastBytes })).close();
  const ballast = '/data/ballast';
  expect(disk.sizeOf(ballast)).toBe(ballastBytes);
  const store = await openStore({ ...disk.start(), ballastBytes, onFailure, mode: 'on-loop' });
  disk.failCall = disk.calls + 1;
  disk.failCode = 'ENOSPC';
  store.append([append({ first: 1, last: 1 })], () => expect.unreachable());
  expect(disk.hasName(ballast)).toBe(false);
  await store.close();
  const reopened = await openStore({ ...disk.start(), ballastBytes });
  await reopened.close();
  expect(disk.sizeOf(ballast)).toBe(ballastBytes);
});

describe('a full file system', () => {
  const mount = mountSmall();

  test.skipIf(mount === undefined)(
    'stops the store with DISK_FULL, and every durable turn is recovered at the next start',
    async () => {
      if (mount === undefined) return;
      try {
        const folder = path.join(mount, 'data');
        const failures: string[] = [];
        const store = await openStore({
          folder,
          ballastBytes: 1024 * 1024,
          segmentBytes: 1024 * 1024,
          mode: 'auto',
          onFailure: (error) => failures.push(error.code),
        });
        await store.saveFloor();
        const entries = append({ first: 1, last: 1 }).entries.map((one) => {
          return { ...one, payload: Buffer.alloc(50_000, 1) };
        });
        let durable = 0;
        for (let index = 1; failures.length === 0 && index < 1000; index += 1) {
          const turn = entries.map((one) => ({ ...one, index: indexOf(index) }));
          store.append([{ partition: 0, entries: turn }], () => {
            durable = index;
          });
          await turnOfLoop();
        }
        await store.close();
        expect(failures).toEqual(['DISK_FULL']);
        expect(durable).toBeGreaterThan(20);
        expect(fs.existsSync(path.join(folder, 'ballast'))).toBe(false);
        const reopened = await openStore({ folder, ballastBytes: 0 });
        expect(summarize(reopened.recovered.get(0)).entries.length).toBeGreaterThanOrEqual(durable);
        await reopened.close();
      } finally {
        execFileSync('umount', [mount]);
        fs.rmdirSync(mount);
      }
    },
  );

  /** Mounts an 8 MiB tmpfs if this process has permission. */
  function mountSmall(): string | undefined {
    if (process.platform !== 'linux') return undefined;
    const place = fs.mkdtempSync('/tmp/fencepost-small-');
    const command = ['mount', '-t', 'tmpfs', '-o', 'size=8m', 'tmpfs', place];
    if (!lacks('mounts', () => findFailure(command, 'it needs root'))) return place;
    fs.rmdirSync(place);
    return undefined;
  }
});

test('a torn record at the end of the log is removed and later overwritten', async () => {
  const folder = temporaryFolder();
  const store = await openStore({ folder, mode: 'on-loop' });
  await appended(store, append({ first: 1, last: 3 }));
  await store.saveFloor();
  const file = segmentPath(folder, 1);
  const floor = fs.readFileSync(file);
  await appended(store, append({ first: 4, last: 6 }));
  const after = fs.readFileSync(file);
  const identity = fs.readFileSync(path.join(folder, 'identity'));
  await store.close();
  const start = floor.findIndex((byte, at) => byte !== after[at]);
  for (const torn of [1, 5, 33, 60]) {
    fs.writeFileSync(path.join(folder, 'identity'), identity);
    fs.writeFileSync(
      file,
      Buffer.from(floor).fill(after.subarray(start, start + torn), start, start + torn),
    );
    const lines: string[] = [];
    const log = (message: string): number => lines.push(message);
    const reopened = await openStore({ folder, log });
    expect(lines).toEqual(['removing an unfinished write at the end of the log']);
    expect(reopened.recovered.get(0)?.entries).toHaveLength(3);
    await appended(reopened, append({ first: 4, last: 4, term: 2 }));
    await reopened.close();
    const again = await openStore({ folder });
    expect(again.recovered.get(0)?.entries.at(-1)).toMatchObject({ index: 4, term: 2 });
    await again.close();
  }
});

test('an invalid record counts as damage if a later record proves it was durable', async () => {
  const folder = temporaryFolder();
  const store = await openStore({ folder, mode: 'on-loop' });
  const identity = fs.readFileSync(path.join(folder, 'identity'));
  for (let index = 1; index <= 3; index += 1) {
    await appended(store, append({ first: index, last: index }));
  }
  await store.close();
  // Restore the floor before all three records, as if the process had been killed.
  fs.writeFileSync(path.join(folder, 'identity'), identity);
  const file = segmentPath(folder, 1);
  const bytes = fs.readFileSync(file);
  bytes[bytes.indexOf('payload 2')] = 0x51;
  fs.writeFileSync(file, bytes);
  await expect(openStore({ folder })).rejects.toThrow(/partition 0 after index 1/);
});

test('records need no separate sync where writes can go through, until one is early', async () => {
  const disk = new FailingDisk(new Prng(1));
  const store = await openStore({ ...disk.start(), mode: 'asynchronous' });
  const events: string[] = [];
  const write = (index: number, isEarly: boolean): Promise<void> =>
    new Promise((resolve) => {
      const onWritten = (): unknown => events.push(`written ${index}`);
      store.append([append({ first: index, last: index })], resolve, { isEarly, onWritten });
    });
  for (let index = 1; index <= 4; index += 1) await write(index, index === 3);
  expect(events).toEqual(['written 3', 'written 4']);
  await store.close();
});

test.skipIf(process.platform !== 'linux')('a write-through descriptor has O_DSYNC', () => {
  const name = `${temporaryFolder()}.log`;
  expect(nodeDisk.openWriteThroughSync(name)).toBeUndefined();
  fs.writeFileSync(name, '');
  const file = nodeDisk.openWriteThroughSync(name) ?? expect.unreachable();
  const info = fs.readFileSync(`/proc/self/fdinfo/${file}`, 'utf8');
  nodeDisk.closeSync(file);
  const flags = Number.parseInt(/flags:\s*(\d+)/.exec(info)?.[1] ?? '', 8);
  expect(flags & fs.constants.O_DSYNC).toBe(fs.constants.O_DSYNC);
});
