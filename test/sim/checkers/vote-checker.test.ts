import { expect, test } from 'vitest';
import type { LeaseBook } from './lease-book.ts';
import { VoteChecker } from './vote-checker.ts';

const claim = { key: 'redlock:0', owner: 'a' };
const invariant = 'the release of a holder succeeds';

function afterSnapshotAt(micros: number) {
  const checker = new VoteChecker({} as LeaseBook, () => micros);
  checker.skipped();
  return checker;
}

test('a repeated release may get 0 only if a replica has skipped the first one', () => {
  expect(() => afterSnapshotAt(200).releasedAgain(claim, false, 100)).not.toThrow();
  expect(() => afterSnapshotAt(50).releasedAgain(claim, false, 100)).toThrow(invariant);
});

test("a snapshot doesn't excuse the release of a list, whose votes are in the log", () => {
  expect(() => afterSnapshotAt(200).released(claim, false, 100)).toThrow(invariant);
});
