import { writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { elapse, monotonicMs } from '../../harness/elapse.ts';
import { shuffled } from '../../harness/prng.ts';
import type { CampaignOptions } from '../campaign.ts';
import { LeadershipBook } from '../leadership-book.ts';
import { untilServed } from '../recovery.ts';
import { LeadershipWatch } from '../watch.ts';
import { runControls, runPorcupine } from './check.ts';
import { type Call, History } from './history.ts';

/*
 * `npm run chaos -- --porcupine` injects the usual faults, but leaves the verdict to Porcupine, a
 * linearizability checker that shares nothing with `test/checker`. It has its own clients, whose
 * locks don't expire and who also send commands that must not run twice.
 */

const calmMs = 500;

/** Returns whether the history is linearizable, and every negative control is rejected. */
export async function runPorcupineCampaign(options: CampaignOptions): Promise<boolean> {
  const { cluster, tell } = options;
  // Fails before the first fault if Go is missing.
  runPorcupine([]);
  const book = new LeadershipBook();
  const calls = await recordHistory(options, new LeadershipWatch(cluster, book));
  const results = Object.entries(runPorcupine(calls));
  const unknownCount = calls.filter(({ result }) => result === undefined).length;
  tell(`${calls.length} operations on ${results.length} keys, ${unknownCount} of them left open`);
  tell(`leadership moved ${book.moves} times`);
  const failures = [...cluster.crashes()];
  for (const [key, result] of results.filter(([, each]) => each !== 'Ok')) {
    const file = join(tmpdir(), `fencepost-porcupine-${process.pid}-${key}.json`);
    await writeFile(file, JSON.stringify(calls.filter((call) => call.key === key)));
    failures.push(`${key}: ${result}; its history is in ${file}`);
  }
  for (const [bug, result] of runControls(calls)) {
    tell(`negative control, ${bug}: ${result}`);
    if (result !== 'Illegal') failures.push(`the negative control was not rejected: ${bug}`);
  }
  if (book.moves === 0) failures.push('inconclusive, because leadership did not move');
  for (const failure of failures) tell(`FAILED: ${failure}`);
  tell(failures.length === 0 ? 'verdict: linearizable' : 'verdict: failed');
  return failures.length === 0;
}

async function recordHistory(
  { cluster, partitionCount, faults, prng, minutes, rounds, lanes, tell }: CampaignOptions,
  watch: LeadershipWatch,
): Promise<readonly Call[]> {
  const history = new History(cluster.places, cluster.pauses, prng);
  const order = shuffled(faults, prng);
  const busiestLeader = (): number => watch.busiestLeader();
  await cluster.start(cluster.nodeIds);
  await untilServed(cluster, partitionCount);
  await watch.poll();
  watch.start();
  try {
    // The negative controls need keys without open calls.
    await history.record(lanes, () => elapse(4 * calmMs));
    const deadlineMs = monotonicMs() + minutes * 60_000;
    for (let round = 0; round < rounds && monotonicMs() < deadlineMs; round += 1) {
      await history.record(lanes, async () => {
        await elapse(calmMs);
        await order[round % order.length]?.run({
          cluster,
          prng,
          tell,
          busiestLeader,
          hold: elapse,
        });
        await untilServed(cluster, partitionCount);
        await elapse(calmMs);
      });
    }
    await history.readAll();
  } finally {
    await watch.stop();
  }
  return history.calls;
}
