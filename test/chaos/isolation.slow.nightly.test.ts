import { expect, test } from 'vitest';
import { askOnce } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import { checksRealTime } from '../harness/real-time.ts';
import { seedOf } from '../seed.ts';
import { type Attack, getAttack } from './attacks.ts';
import { describeTrials, findHarm } from './isolation.ts';
import { runHostile } from './run.ts';

/* Runs a short version of `npm run chaos -- --hostile`, and a negative control. */

async function attackWith(attack: Attack, seconds: number): Promise<readonly string[]> {
  const cluster = { nodes: 3, partitions: 1, seed: seedOf(), loopback: false };
  const trials = await runHostile({ ...cluster, attacks: [attack], seconds }, tell);
  tell(describeTrials(trials));
  // Only the stage `timing` has the machine to itself, so only that stage limits the waits.
  return trials.flatMap(findHarm).filter((harm) => checksRealTime || !/ took .* ms/.test(harm));
}

const tell = (line: string): void => void process.stderr.write(`${line}\n`);

const triesMax = 3;

test('hostile clients at every node cause no lost leases and no elections', {
  timeout: triesMax * 240_000,
}, async () => {
  // On a busy machine, a node that gets no CPU time for a second can also cause an election.
  // Elections caused by hostile clients would happen again, so repeat the attack.
  const isElection = (harm: string): boolean => / elections$/.test(harm);
  let harm: readonly string[] = [];
  for (let tries = 0; tries < triesMax && harm.every(isElection); tries += 1) {
    harm = await attackWith(getAttack('in-turn'), 18);
    if (harm.length === 0) return;
  }
  expect(harm).toEqual([]);
});

test('negative control: a deleted lock is detected', { timeout: 120_000 }, async () => {
  const deleting: Attack = {
    name: 'deleting',
    summary: "a client deletes another client's lock",
    clientsPerNode: 1,
    isLocal: true,
    run: async ({ place }) => {
      await askOnce(place, ['DEL', 'held:0'], 5_000);
      await elapse(500);
    },
  };
  const [harm = ''] = await attackWith(deleting, 3);
  expect(harm).toMatch(/^deleting: \d+ leases were lost$/);
});
