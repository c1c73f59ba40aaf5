import { expect, test } from 'vitest';
import type { ReplicaInfo } from '../harness/raft-info.ts';
import { LeadershipBook } from './leadership-book.ts';

function leading(partition: number, term: number): ReplicaInfo {
  return { partition, leader: 0, role: 'leader', term, commit: 0, applied: 0 };
}

test('a leadership change is counted once, even if several nodes report it', () => {
  const book = new LeadershipBook();
  book.note(1, [leading(1, 1), leading(2, 1)]);
  book.note(2, [leading(1, 2)]);
  book.note(2, [leading(1, 2)]);
  // The old leader doesn't know about the new term yet.
  book.note(1, [leading(1, 1)]);
  expect(book.moves).toBe(1);
  expect([...book.leaders]).toEqual([
    [1, 2],
    [2, 1],
  ]);
  expect(book.violations).toEqual([]);
});

test("re-electing the same leader isn't a leadership change", () => {
  const book = new LeadershipBook();
  book.note(1, [leading(1, 1)]);
  book.note(1, [leading(1, 2)]);
  expect(book.moves).toBe(0);
});

test('two leaders in one term are a violation (thesis 3.2)', () => {
  const book = new LeadershipBook();
  book.note(1, [leading(4, 9)]);
  book.note(3, [leading(4, 9)]);
  expect(book.violations).toEqual(['partition 4: 1 and 3 led term 9']);
});
