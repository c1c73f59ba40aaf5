import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { appendFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, test } from 'vitest';
import { readKeys, startLoadOn } from '../chaos/workload.ts';
import { HistoryChecker } from '../checker/history-checker.ts';
import { Connection } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import { eventually } from '../harness/eventually.ts';
import { Prng } from '../harness/prng.ts';
import { findFailure, lacks } from '../harness/requirements.ts';
import { startServer } from '../harness/server-process.ts';
import { seedOf } from '../seed.ts';

/* Fills up a real file system: a small tmpfs, which only root can mount. */

const smallSize = 'size=64m';
const largeSize = 'size=512m';

let folder = '';
const mounted = process.platform === 'linux' && !lacks('mounts', mountSmallDisk);
afterAll(async () => {
  if (mounted) spawnSync('umount', [folder]);
  if (folder !== '') await rm(folder, { recursive: true, force: true });
});

describe.skipIf(!mounted)('a full disk', () => {
  test('stops the server with a clear error, and no acknowledged lease is lost', async () => {
    const prng = new Prng(seedOf());
    const checker = new HistoryChecker();
    const dataFolder = join(folder, 'data');

    const first = await startServer({ dataFolder });
    const options = { prng, longOwnerOneIn: 1 };
    const workload = startLoadOn(first, { ...options, name: 'full' });
    await eventually('leases are granted', 60_000, () => workload.events.length > 500 || undefined);
    // Checkpoints can keep the log short forever, so another file takes all space that they free.
    const chunk = Buffer.alloc(256 * 1024);
    while (existsSync(join(dataFolder, 'ballast'))) {
      await appendFile(join(folder, 'other'), chunk).catch(() => undefined);
    }
    const { code } = await first.ended();
    await workload.stop();
    const { keys } = workload;
    expect(code).toBe(1);
    expect(first.output).toMatch(/no space left|disk is full/i);
    checker.addSegment(workload.events);

    const onBallast = await startServer({ dataFolder });
    checker.addSegment(await readKeys(onBallast, keys));
    expect(checker.violations).toEqual([]);
    await onBallast.stop();

    expect(spawnSync('mount', ['-o', `remount,${largeSize}`, folder]).status).toBe(0);
    const withSpace = await startServer({ dataFolder });
    const events = await readKeys(withSpace, keys);
    const more = startLoadOn(withSpace, { ...options, name: 'space' });
    await elapse(500);
    await more.stop();
    withSpace.signal('SIGTERM');
    expect(await withSpace.ended(), withSpace.output).toEqual({ code: 0, signal: null });
    checker.addSegment([...events, ...more.events]);
    expect([...workload.violations, ...more.violations, ...checker.violations]).toEqual([]);
  });
});

/** About the size of a checkpoint of large values. */
const roomBytes = 12 * 1024 * 1024;

describe.skipIf(!mounted)('a disk without space for a checkpoint', () => {
  test('stops the server with exit code 1 and a clear error', async () => {
    const small = join(folder, 'small');
    expect(spawnSync('mkdir', [small]).status).toBe(0);
    const size = `size=${roomBytes + 8 * 1024 * 1024}`;
    expect(spawnSync('mount', ['-t', 'tmpfs', '-o', size, 'tmpfs', small]).status).toBe(0);
    try {
      const server = await startServer({ dataFolder: join(small, 'data') });
      const connection = await Connection.open(server.port);
      const value = 'v'.repeat(200_000);
      for (let key = 0; key < 400; key += 1) {
        const reply = await connection.send('SET', `key${key}`, value).catch(() => undefined);
        if (reply !== 'OK') break;
      }
      expect(await server.ended(), server.output).toEqual({ code: 1, signal: null });
      expect(server.output).toMatch(/no space left/);
      expect(server.output).not.toMatch(/invariant/);
      connection.close();
    } finally {
      spawnSync('umount', [small]);
    }
  });
});

/** Returns a reason if it fails. */
function mountSmallDisk(): string | undefined {
  const made = spawnSync('mktemp', ['-d', join(tmpdir(), 'fencepost-full-XXXXXX')]);
  folder = made.stdout.toString('utf8').trim();
  return findFailure(['mount', '-t', 'tmpfs', '-o', smallSize, 'tmpfs', folder], 'it needs root');
}
