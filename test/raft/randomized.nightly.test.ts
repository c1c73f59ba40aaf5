import { expect, test } from 'vitest';
import { seedOf } from '../seed.ts';
import { noCounts, type RunCounts } from '../sim/core/checker.ts';
import { explore } from '../sim/core/exploration.ts';

/**
 * FENCEPOST_SEED sets the first seed, and FENCEPOST_RAFT_RUNS the number of runs. To repeat a
 * failed run: `FENCEPOST_SEED=<seed> FENCEPOST_RAFT_RUNS=1`.
 */
const firstSeed = seedOf(1);
const runCount = Number(process.env.FENCEPOST_RAFT_RUNS ?? 200);
const steps = Number(process.env.FENCEPOST_RAFT_STEPS ?? 1000);

const groups = [
  { voterCount: 1, learnerCount: 0, spareCount: 0 },
  { voterCount: 3, learnerCount: 0, spareCount: 0 },
  { voterCount: 3, learnerCount: 1, spareCount: 0 },
  { voterCount: 5, learnerCount: 0, spareCount: 0 },
  { voterCount: 1, learnerCount: 0, spareCount: 2 },
  { voterCount: 3, learnerCount: 1, spareCount: 1 },
];

test.each(groups)(
  'Raft is safe with $voterCount voters, $learnerCount learners and $spareCount spare nodes',
  (group) => {
    const total = noCounts();
    console.log(`seeds ${firstSeed} to ${firstSeed + runCount - 1}`);
    for (let seed = firstSeed; seed < firstSeed + runCount; seed += 1) {
      let counts: RunCounts;
      try {
        counts = explore({ seed, steps, ...group });
      } catch (cause) {
        throw new Error(`seed ${seed}: ${String(cause)}`, { cause });
      }
      for (const name of countNames) total[name] += counts[name];
    }
    console.log(JSON.stringify(total));
    // Runs without these events would prove nothing.
    expect(total.leaders).toBeGreaterThan(runCount * 2);
    expect(total.committed).toBeGreaterThan(runCount * 10);
    expect(total.reads).toBeGreaterThan(runCount);
    expect(total.crashes).toBeGreaterThan(runCount);
    expect(total.compactions).toBeGreaterThan(runCount / 10);
    if (group.spareCount > 0) {
      expect(total.changes).toBeGreaterThan(runCount);
      expect(total.withdrawals).toBeGreaterThan(runCount / 20);
    }
    if (group.voterCount > 1) {
      expect(total.truncations).toBeGreaterThan(runCount / 10);
      expect(total.snapshots).toBeGreaterThan(runCount / 10);
      expect(total.transfers).toBeGreaterThan(runCount / 5);
      expect(total.handovers).toBeGreaterThan(runCount / 20);
    }
  },
);

const countNames = [
  'leaders',
  'committed',
  'reads',
  'truncations',
  'crashes',
  'compactions',
  'snapshots',
  'changes',
  'withdrawals',
  'transfers',
  'handovers',
] as const;
