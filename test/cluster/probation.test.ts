import { expect, test } from 'vitest';
import { wouldReturn } from '../../src/cluster/leadership.ts';
import { Probation } from '../../src/cluster/probation.ts';
import { replicaOf } from '../../src/raft/types.ts';

/** Node 1 leads for each of these times. Returns the seconds that it waits after each. */
function waitsAfter(ledSeconds: readonly number[], lines: string[] = []): readonly number[] {
  let seconds = 0;
  const probation = new Probation({
    partition: 1,
    monotonicMs: () => 1_000 * seconds,
    log: (line) => lines.push(line),
    wouldReturn: ({ from }) => from === 1,
  });
  return ledSeconds.map((led, round) => {
    probation.noteLeader(1);
    expect([2, 3].every((nodeId) => probation.isOver(nodeId))).toBe(true);
    seconds += led;
    const lostAt = seconds;
    probation.noteLeader(2 + (round % 2));
    while (!probation.isOver(1)) seconds += 1;
    return seconds - lostAt;
  });
}

test('a node waits longer after each early loss, up to ten minutes', () => {
  const lines: string[] = [];
  expect(waitsAfter([2, 2, 9, 2, 2, 2], lines)).toEqual([3, 12, 48, 192, 600, 600]);
  expect(lines).toEqual(Array(4).fill(expect.stringContaining('keeps losing leadership')));
});

test('a node that has kept the partition starts again with the shortest wait', () => {
  expect(waitsAfter([2, 2, 2, 60, 2])).toEqual([3, 12, 48, 3, 12]);
});

test.each([
  [[], true, ''],
  [[], false, '2>1 2>3'],
  [[1], true, '1>2 1>3'],
  [[1, 2], true, '1>3 2>3'],
  [[1, 2], false, '1>3 2>1 2>3'],
])('with preferred leaders %j and one partition %s, the losses are "%s"', (ids, isOne, losses) => {
  const nodeIds = [1, 2, 3];
  const voters = nodeIds.map((nodeId) => replicaOf(nodeId, 1));
  const group = { id: 1, configuration: { voters, outgoing: [], learners: [] } };
  const changes = nodeIds
    .flatMap((from) => nodeIds.filter((to) => to !== from).map((to) => ({ from, to })))
    .filter((change) => wouldReturn(group, change, { preferredIds: ids, hasOnePartition: isOne }));
  expect(changes.map(({ from, to }) => `${from}>${to}`).join(' ')).toBe(losses);
});
