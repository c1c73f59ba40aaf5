import { readFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';
import { faults, getFault, ringOf } from './faults.ts';
import { parseOptions, permittedFaults } from './options.ts';
import { longestStepMs } from './pulse.ts';
import { findGrowth, residentMbMax, type Sample } from './soak.ts';
import { concludeFrom, describeVerdict, type Verdict } from './verdict.ts';

const verdict: Verdict = {
  seconds: 60,
  rounds: 5,
  faults: new Map([['kill', 5]]),
  operations: 1_000,
  unknown: 3,
  refused: 2,
  grants: 400,
  tokens: 390,
  leaderMoves: 4,
  gaps: [
    { ms: 100, round: 'round 1 (kill)' },
    { ms: 900, round: 'round 2 (ring)' },
  ],
  recoveries: [{ ms: 700, round: 'round 1 (kill)' }],
  logs: '',
  violations: [],
};

describe('a verdict', () => {
  test('passes if leadership moved and no violation was found', () => {
    expect(concludeFrom(verdict)).toBe('passed');
    expect(describeVerdict(verdict)).toMatch(
      /median 500 ms, worst 900 ms in round 2 \(ring\)\n.+ worst 700 ms .+\nverdict: passed$/,
    );
  });

  test('is inconclusive if leadership never moved', () => {
    const still = { ...verdict, leaderMoves: 0 };
    expect(concludeFrom(still)).toBe('inconclusive');
    expect(describeVerdict(still)).toContain('leadership did not move');
  });

  test('is inconclusive if no lock was granted', () => {
    expect(concludeFrom({ ...verdict, grants: 0 })).toBe('inconclusive');
  });

  test('fails after one violation, even if leadership never moved', () => {
    const failed = { ...verdict, leaderMoves: 0, violations: ['two holders'] };
    expect(concludeFrom(failed)).toBe('failed');
    expect(describeVerdict(failed)).toContain('VIOLATION: two holders');
  });
});

test('longestStepMs returns the longest interval between consecutive times', () => {
  expect(longestStepMs([1_000, 1_100, 1_900, 2_000])).toBe(800);
  expect(longestStepMs([1_000])).toBe(0);
});

describe('a ring', () => {
  test('connects each of five nodes to exactly two neighbours', () => {
    const cut = ringOf([3, 1, 5, 2, 4]);
    const heardBy = (to: number) =>
      [1, 2, 3, 4, 5].filter(
        (from) => from !== to && !cut.some((one) => one.from === from && one.to === to),
      );
    expect(heardBy(3)).toEqual([1, 4]);
    expect(heardBy(5)).toEqual([1, 2]);
  });

  test('cuts one link, in both directions, if there are three nodes', () => {
    expect(ringOf([2, 1, 3])).toEqual([
      { from: 2, to: 3 },
      { from: 3, to: 2 },
    ]);
  });
});

describe('options', () => {
  test('faults are chosen by name, and the error for an unknown name lists the known ones', () => {
    expect(parseOptions(['--faults', 'kill,ring', '--seed', '9'], 1)).toMatchObject({
      kind: 'faults',
      options: { faults: [{ name: 'kill' }, { name: 'ring' }], seed: 9 },
    });
    expect(parseOptions(['--hostile', 'scripts,scans'], 1)).toMatchObject({
      kind: 'hostile',
      options: { attacks: [{ name: 'scripts' }, { name: 'scans' }], nodes: 3 },
    });
    expect(() => getFault('flood')).toThrow('unknown fault flood; known faults are kill, ');
    expect(() => parseOptions(['--nodes', '1.5'], 1)).toThrow('invalid --nodes: 1.5');
  });

  test('`--hostile all` runs each attack once', () => {
    const { options } = parseOptions(['--hostile', 'all'], 1);
    const names = 'attacks' in options ? options.attacks.map(({ name }) => name) : [];
    expect(names).toContain('scripts');
    expect(names).not.toContain('in-turn');
  });

  test("faults that the machine doesn't support are skipped with a reason", () => {
    const abilities = { namespaces: true, ownDisks: 'no root', wallClock: true } as const;
    const { permitted, skipped } = permittedFaults(faults, abilities);
    expect(permitted).toHaveLength(faults.length - 2);
    expect(skipped).toEqual([
      'skipped: stall, because no root',
      'skipped: power-loss, because no root',
    ]);
  });
});

describe('findGrowth', () => {
  /**
   * Returns one hour of samples. The heap rises and falls with each checkpoint, and also grows by
   * `leakedMb` per minute.
   */
  const hour = (leakedMb: number): readonly Sample[] =>
    Array.from({ length: 60 }, (_, minute) => ({
      atMs: minute * 60_000,
      residentMb: 150,
      peakMb: 180,
      heapMb: 30 + ((minute * 7) % 40) + minute * leakedMb,
      openFiles: 38,
      diskMb: 80,
    }));

  test('ignores memory that is only used temporarily', () => {
    expect(findGrowth(1, hour(0))).toEqual([]);
  });

  test('finds a peak above the bound that the manual gives', () => {
    const samples = hour(0).map((sample) => ({ ...sample, peakMb: 251 }));
    expect(findGrowth(1, samples)).toEqual(['node 1: resident MB reached 251; the bound is 250']);
    expect(readFileSync('docs/operate/sizing.md', 'utf8')).toContain(`below ${residentMbMax} MB`);
  });

  test('finds a leak of two megabytes per minute', () => {
    expect(findGrowth(1, hour(2))).toEqual([expect.stringMatching(/^node 1: heap MB grew by 81 /)]);
  });
});
