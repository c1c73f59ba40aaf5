import { expect, test } from 'vitest';
import { Prng } from '../harness/prng.ts';
import { Cover } from './cover.ts';
import { drawProfile, faultKinds } from './profile.ts';
import type { RunCounts } from './run.ts';
import { sicknessKinds } from './scenarios/sick-parts.ts';

const options = { nodeCount: undefined };
const profileOf = (seed: number) => drawProfile(new Prng(seed), options);

/** Returns a result in which every fault of the seed occurred, and all counts equal `count`. */
function resultOf(seed: number, count = 1) {
  const profile = profileOf(seed);
  const faultsByKind = new Map(profile.faults.map((kind) => [kind, 1]));
  const counts = new Proxy({} as RunCounts, { get: () => count });
  return { profile, faultsByKind, counts, gaps: [] };
}

test('the seeds of a commit must show every kind of fault and client', () => {
  const clients = Object.keys(profileOf(1)).filter((name) => name.endsWith('ClientCount'));
  const kinds = [...faultKinds, 'rollback', 'add', 'remove', 'replace', ...clients];
  const others = ['1 nodes', '3 nodes', '5 nodes'];
  const { missing } = new Cover(1, options);
  expect([...kinds, ...others].filter((kind) => !missing.has(kind))).toEqual([]);
});

test('with --partial, they must show every kind of sick part', () => {
  const { missing } = new Cover(1, { ...options, focus: 'partial' });
  expect(sicknessKinds.filter((kind) => !missing.has(`sick:${kind}`))).toEqual([]);
});

test('one round of a few seeds is enough if they show what their profiles promise', () => {
  const cover = new Cover(1, options);
  const seeds = cover.planRound();
  expect(seeds).toEqual(new Cover(1, options).planRound());
  expect(seeds.length).toBeLessThanOrEqual(12);
  for (const seed of seeds) cover.add(resultOf(seed));
  expect([...cover.missing]).toEqual([]);
  expect(cover.planRound()).toEqual([]);
});

test('a client that gets no replies stays missing, and the search ends after other seeds', () => {
  const cover = new Cover(1, options);
  const used: number[] = [];
  for (let seeds = cover.planRound(); seeds.length > 0; seeds = cover.planRound()) {
    for (const seed of seeds) cover.add(resultOf(seed, 0));
    used.push(...seeds);
  }
  expect(cover.missing).toContain('redlockClientCount');
  expect(cover.missing).not.toContain('crash');
  expect(used).toEqual([...new Set(used)]);
});

test('neither a run that proves nothing nor a fault that was never injected counts', () => {
  const cover = new Cover(1, options);
  const [wantedCount, seeds] = [cover.missing.size, cover.planRound()];
  for (const seed of seeds) cover.add({ ...resultOf(seed), gaps: ['nothing was granted'] });
  expect(cover.missing.size).toBe(wantedCount);
  for (const seed of seeds) cover.add({ ...resultOf(seed), faultsByKind: new Map() });
  expect(cover.missing).toContain('crash');
});
