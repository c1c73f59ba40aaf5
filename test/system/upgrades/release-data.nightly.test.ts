import { expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { releaseScript } from '../../harness/request.ts';
import { changeAndRestart, open, replaceNode, unpack } from '../../store/release-checks.ts';
import {
  day,
  listLocksOf,
  longKeys,
  partitionsOfTags,
  samples,
} from '../../store/release-samples.ts';
import type { Request, Site } from '../../store/stored-site.ts';

test.for(samples.filter(({ nodeCount }) => nodeCount === 3))(
  'the cluster of $release opens whole after $signal',
  { timeout: 180_000 },
  async (sample) => {
    const stored = await unpack(sample);
    await open(stored);
    for (const locks of listLocksOf(sample, stored.site)) {
      await locks.surviveOldRelease();
      await locks.release();
    }
    if (sample.release !== 'ca9a0cd4') return;
    if (sample.signal === 'SIGKILL') {
      await replaceNode(sample, stored);
      // So the snapshots were the checkpoints of the release.
      for (const id of [1, 2]) expect(await stored.site.checkpointCount(id)).toBe(0);
      await changeAndRestart(stored);
    } else {
      await stored.site.lead(2, partitionsOfTags(sample));
      await useLongKeys(stored.site);
    }
  },
);

/** Node 2 leads, so node 1 forwards the commands. */
async function useLongKeys(site: Site): Promise<void> {
  const owner = 'long-owner';
  const tooLong = expect.stringContaining(`key is longer than ${limits.keyBytesMax} bytes`);
  const releases: readonly ((key: string) => readonly Request[])[] = [
    (key) => [['DEL', key]],
    (key) => [['UNLINK', key]],
    (key) => [['GETDEL', key]],
    (key) => [['DELIFEQ', key, owner]],
    (key) => [['DELEX', key, 'IFEQ', owner]],
    (key) => [['KUNLOCK', key, owner]],
    (key) => [['KMUNLOCK', '1', key, owner]],
    (key) => [['KFORCE', key]],
    (key) => [['PEXPIRE', key, '0']],
    (key) => [['RENAME', key, '{a}short']],
    (key) => [['WATCH', key], ['MULTI'], ['DEL', key], ['EXEC']],
    (key) => [['EVAL', releaseScript, '1', key, owner]],
  ];
  for (const [at, release] of releases.entries()) {
    const key = longKeys[at] ?? '';
    for (const id of [1, 2]) {
      const reads = [
        ['GET', key],
        ['MGET', key],
        ['EXISTS', key],
        ['TYPE', key],
        ['PEXPIRE', key, day],
        ['KEXTEND', key, owner, day],
        ['EVAL_RO', "return redis.call('get', KEYS[1])", '1', key],
      ];
      const expected = [owner, [owner], 1, 'string', 1, expect.any(Number), owner];
      expect(await site.send(reads, id)).toEqual(expected);
    }
    await site.run(release(key));
    const creations = [
      ['SET', key, owner],
      ['KLOCK', key, owner, day],
      ['RENAME', '{a}late:lock', key],
      ['EVAL', "return redis.call('set', KEYS[1], 'owner')", '1', key],
    ];
    for (const reply of await site.send(creations)) expect(String(reply)).toEqual(tooLong);
    expect(await site.send([['GET', key]])).toEqual([null]);
  }
  const [released, tooMany] = await site.send([
    ['KUNLOCK', '{a}early:no-owner', ''],
    ['WATCH', ...longKeys, ...longKeys],
  ]);
  expect(released).toBe(1);
  expect(String(tooMany)).toContain('watched keys are longer');
}
