import { describe, expect, test } from 'vitest';
import type { Disk } from '../../../src/store/platform.ts';
import { Prng } from '../../harness/prng.ts';
import { Scheduler } from './scheduler.ts';
import { SimDisk } from './sim-disk.ts';

interface Machine {
  readonly scheduler: Scheduler;
  readonly disk: SimDisk;
  readonly process: Disk;
}

function machineOf(seed: number): Machine {
  const scheduler = new Scheduler();
  const disk = new SimDisk(new Prng(seed), { onLoop: false, syncMicrosMax: 100 });
  const process = disk.attach({
    alive: true,
    later: (delay, then) => void scheduler.after(delay, then),
    mayResume: () => undefined,
  });
  return { scheduler, disk, process };
}

const bytes = Buffer.alloc(2_000, 7);

/** Writes all bytes, with several calls if a call writes fewer than requested. */
function writeAll(process: Disk, file: number): void {
  let done = 0;
  while (done < bytes.length) done += process.writeSync(file, bytes.subarray(done), done);
}

describe('SimDisk', () => {
  test('keeps synced files after a power loss', () => {
    for (let seed = 0; seed < 50; seed += 1) {
      const { disk, process } = machineOf(seed);
      const file = process.openSync('/a', 'w');
      writeAll(process, file);
      process.fdatasyncSync(file);
      process.fsyncSync(process.openSync('/', 'r'));
      disk.losePower();
      expect(process.readFileSync('/a')).toEqual(bytes);
    }
  });

  test('loses, tears or keeps unsynced data', () => {
    const kept = { all: 0, some: 0, none: 0 };
    for (let seed = 0; seed < 100; seed += 1) {
      const { disk, process } = machineOf(seed);
      const file = process.openSync('/a', 'w');
      process.fsyncSync(process.openSync('/', 'r'));
      writeAll(process, file);
      disk.losePower();
      const found = process.readFileSync('/a').filter((byte) => byte === 7).length;
      if (found === 0) kept.none += 1;
      else if (found === bytes.length) kept.all += 1;
      else kept.some += 1;
    }
    expect(Math.min(kept.all, kept.some, kept.none)).toBeGreaterThan(5);
  });

  test('never writes the data of a failed sync, even if the sync is repeated', () => {
    const { disk, process } = machineOf(1);
    const file = process.openSync('/a', 'w');
    process.fsyncSync(process.openSync('/', 'r'));
    writeAll(process, file);
    disk.failing = 'EIO';
    expect(() => process.fdatasyncSync(file)).toThrow('EIO');
    disk.failing = undefined;
    process.fdatasyncSync(file);
    disk.losePower();
    expect(process.readFileSync('/a').includes(7)).toBe(false);
  });

  test('syncs only the data written before the sync started', () => {
    let lost = 0;
    for (let seed = 0; seed < 30; seed += 1) {
      const { scheduler, disk, process } = machineOf(seed);
      const file = process.openSync('/a', 'w');
      process.fsyncSync(process.openSync('/', 'r'));
      let synced = false;
      process.fdatasync(file, () => {
        synced = true;
      });
      writeAll(process, file);
      while (scheduler.step(1_000));
      expect(synced).toBe(true);
      disk.losePower();
      if (process.readFileSync('/a').filter((byte) => byte === 7).length < 2_000) lost += 1;
    }
    expect(lost).toBeGreaterThan(0);
  });

  test('returns ENOSPC only for writes that extend a file', () => {
    const { disk, process } = machineOf(1);
    const file = process.openSync('/a', 'w');
    writeAll(process, file);
    disk.failing = 'ENOSPC';
    expect(process.writeSync(file, Buffer.from([1]), 0)).toBe(1);
    expect(() => process.writeSync(file, Buffer.from([1]), 2_000)).toThrow('ENOSPC');
  });
});
