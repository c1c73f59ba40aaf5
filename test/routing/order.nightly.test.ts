import { expect, test } from 'vitest';
import { OVERTAKEN } from '../../src/policies/late/lateness.ts';
import { array, bulk, integer } from '../../src/resp/reply.ts';
import { tickMs } from '../harness/small-cluster.ts';
import { seedOf } from '../seed.ts';
import {
  findFault,
  findListFault,
  partitionCount,
  Run,
  type RunOptions,
  runRandomly,
} from './random-run.ts';

/** `FENCEPOST_SEED` replays one run, and `FENCEPOST_PARTITION_RUNS` sets the number of runs. */
const firstSeed = seedOf(1);
const isGiven = process.env.FENCEPOST_SEED !== undefined;
const runCount = isGiven ? 1 : Number(process.env.FENCEPOST_PARTITION_RUNS ?? 12);

/** Checks all runs, and returns their error replies. */
function errorsOf(options: Omit<RunOptions, 'seed'>): readonly string[] {
  const results = Array.from({ length: runCount }, (_, at) => {
    const result = runRandomly({ ...options, seed: firstSeed + at });
    expect(result.fault, `seed ${firstSeed + at}`).toBeUndefined();
    return result;
  });
  const replyCount = results.reduce((sum, { replies }) => sum + replies.length, 0);
  const leaderChanges = results.reduce((sum, result) => sum + result.leaderChanges, 0);
  const errors = results.flatMap((result) => result.errors);
  console.log(`${replyCount} replies, ${errors.length} errors, ${leaderChanges} leaders`);
  // Runs without leader changes or without successful replies would prove nothing.
  expect(replyCount).toBeGreaterThan(runCount * 20);
  expect(leaderChanges).toBeGreaterThan(runCount * (partitionCount + 1));
  return errors;
}

test('commands run in order and at most once, whatever fails', () => {
  expect(errorsOf({ recovers: false })).not.toEqual([]);
});

test('every command gets its real reply if a leader is reachable before the deadline', () => {
  expect(errorsOf({ recovers: true })).toEqual([]);
});

test('the checker finds elements that were lost or delivered twice', () => {
  const client = new Run(firstSeed).cluster.node(1).open();
  const push = { kind: 'push', number: 1, outcome: { isDone: true, reply: integer(1) } } as const;
  const pop = {
    ...push,
    kind: 'pop',
    outcome: { isDone: true, reply: array([bulk('q'), bulk('1')]) },
  } as const;
  expect(findListFault({ key: 'q', client, sent: [push, pop] })).toBeUndefined();
  expect(findListFault({ key: 'q', client, sent: [push] })).toMatch(/is lost/);
  expect(findListFault({ key: 'q', client, sent: [push, pop, pop] })).toMatch(/twice/);
});

test('the checker finds appends that ran out of order, twice or not at all', () => {
  const run = new Run(firstSeed);
  run.cluster.lead(1);
  const [writer] = run.writers;
  if (writer === undefined) return;
  for (const number of [1, 2]) {
    const outcome = writer.client.say(`APPEND k ${number};`);
    writer.sent.push({ kind: 'append', number, outcome, key: 'k' });
  }
  run.cluster.run(4 * tickMs);
  expect(findFault(writer, () => '1;2;')).toBeUndefined();
  expect(findFault(writer, () => '2;1;')).toMatch(/out of order/);
  expect(findFault(writer, () => '1;2;2;')).toMatch(/2 times/);
  expect(findFault(writer, () => '1;')).toMatch(/lost/);
  const dropped = { isDone: true, reply: OVERTAKEN };
  const late = {
    ...writer,
    sent: [{ kind: 'append', number: 2, outcome: dropped, key: 'k' } as const],
  };
  expect(findFault(late, () => '1;')).toBeUndefined();
  expect(findFault(late, () => '1;2;')).toBe('append 2 ran');
  const read = writer.client.say('GET k');
  run.cluster.run(4 * tickMs);
  const early = {
    ...writer,
    sent: [{ kind: 'read', number: 1, outcome: read, key: 'k' } as const],
  };
  expect(findFault(early, () => '1;2;')).toMatch(/came after append 2/);
  const outcome = writer.client.say('DEL lock:3');
  run.cluster.run(4 * tickMs);
  writer.sent.push({ kind: 'release', number: 3, outcome, key: 'k' });
  expect(findFault(writer, () => '1;2;')).toMatch(/released/);
});
