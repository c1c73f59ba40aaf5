import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { lacks } from '../harness/requirements.ts';
import { lightLoadLines, measureLightLoad } from './light-load.ts';
import { parseOptions } from './options.ts';
import { findZooKeeperProblem } from './zookeeper-target.ts';

test.skipIf(lacks('java', findZooKeeperProblem) || lacks('redis'))(
  'the light load times each kind of server, and compares like with like',
  { timeout: 300_000 },
  async () => {
    const folder = await mkdtemp(join(tmpdir(), 'fencepost-light-'));
    onTestFinished(() => rm(folder, { recursive: true, force: true }));
    const options = parseOptions(['--light', '--quick']);
    const rows = await measureLightLoad(options, { folder, progress: () => {} });
    expect(rows.every(({ medianMs, p90Ms }) => medianMs > 0 && p90Ms >= medianMs)).toBe(true);
    const timed = rows.map((row, at) => ({ ...row, medianMs: [2, 3, 4, 12, 1][at] ?? 0 }));
    expect(lightLoadLines(timed).map(([name, node, , , ratio]) => [name, node, ratio])).toEqual([
      ['servers', 'client on', "Fencepost's time ÷ this"],
      ['3 × Fencepost', 'the leader', ''],
      ['3 × Fencepost', 'a follower', ''],
      ['3 × ZooKeeper', 'the leader', '0.50'],
      ['3 × ZooKeeper', 'a follower', '0.25'],
      ['3 × Redis, with Redlock', 'all servers', '2.00'],
    ]);
  },
);
