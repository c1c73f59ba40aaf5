import { expect, test } from 'vitest';
import { partitionOfSlot, slotOf } from '../../../src/keyspace/slot.ts';
import type { LeaseBook } from './lease-book.ts';
import { VoteChecker } from './vote-checker.ts';

const claim = { key: 'redlock:0', owner: 'a' };
const partitionCount = 2;
const own = partitionOfSlot(slotOf(claim.key), partitionCount);

/** A release follows entry 10. Then node 1 installs a snapshot, and some nodes lead in turn. */
function hasSkippedRelease({ index = 11, partition = own, leaderIds = [1] }) {
  const checker = new VoteChecker({} as LeaseBook, partitionCount, () => 0);
  checker.committed(own, 10, []);
  const hasSkipped = checker.watchSkips(claim);
  checker.committed(own, 11, []);
  checker.skipped(1, partition, index);
  for (const leaderId of leaderIds) {
    for (const nodeId of [1, 2]) {
      checker.observe(nodeId, { id: partition, raft: { isLeader: nodeId === leaderId, term: 1 } });
    }
  }
  return hasSkipped();
}

test.each([
  ['of the leader', {}],
  ['of a leader that has stepped down since', { leaderIds: [1, 2] }],
])('a snapshot %s excuses a 0 for a repeated release', (_, snapshot) => {
  expect(hasSkippedRelease(snapshot)).toBe(true);
});

test.each([
  ['from before the first release', { index: 10 }],
  ['of a follower', { leaderIds: [2] }],
  ['of another partition', { partition: 3 - own }],
])("a snapshot %s doesn't excuse a 0 for a repeated release", (_, snapshot) => {
  expect(hasSkippedRelease(snapshot)).toBe(false);
});
