import { expect, test } from 'vitest';
import { partitionOfSlot, slotOf } from '../../../src/keyspace/slot.ts';
import type { LeaseBook } from './lease-book.ts';
import { VoteChecker } from './vote-checker.ts';

const claim = { key: 'redlock:0', owner: 'a' };
const invariant = 'the release of a holder succeeds';
const partitionCount = 2;
const own = partitionOfSlot(slotOf(claim.key), partitionCount);
const releasedAtMicros = 100;

/** Node 1 installs a snapshot, and then one node leads that partition. */
function afterSnapshot({ micros = 200, partition = own, leaderId = 1 }) {
  const checker = new VoteChecker({} as LeaseBook, partitionCount, () => micros);
  checker.skipped(1, partition);
  for (const nodeId of [1, 2]) {
    checker.observe(nodeId, { id: partition, raft: { isLeader: nodeId === leaderId, term: 1 } });
  }
  return checker;
}

test('a repeated release may get 0 from a leader that has skipped the first one', () => {
  expect(() => afterSnapshot({}).releasedAgain(claim, false, releasedAtMicros)).not.toThrow();
});

test.each([
  ['before the first release', { micros: 50 }],
  ['of a follower', { leaderId: 2 }],
  ['of another partition', { partition: 3 - own }],
])("a snapshot %s doesn't excuse a 0 for a repeated release", (_, snapshot) => {
  const checker = afterSnapshot(snapshot);
  expect(() => checker.releasedAgain(claim, false, releasedAtMicros)).toThrow(invariant);
});

test("a snapshot doesn't excuse the release of a list, whose votes are in the log", () => {
  expect(() => afterSnapshot({}).released(claim, false, releasedAtMicros)).toThrow(invariant);
});
