import { expect, test } from 'vitest';
import { Deadlines } from '../../src/base/deadlines.ts';

function takeAll(deadlines: Deadlines<string>, nowMs: number): string {
  const item = deadlines.takeDue(nowMs);
  return item === undefined ? '' : item + takeAll(deadlines, nowMs);
}

test('items are due once, by their times and then in the order in which they were added', () => {
  const deadlines = new Deadlines<string>();
  for (const [item, dueMs] of Object.entries({ a: 30, b: 10, c: 10, d: 20, e: Infinity })) {
    deadlines.add(item, dueMs);
  }
  deadlines.delete('d');
  expect([9, 10, 10, 1e15].map((nowMs) => takeAll(deadlines, nowMs))).toEqual(['', 'bc', '', 'a']);
});

test('an item that is added again keeps the earlier of its times', () => {
  const deadlines = new Deadlines<string>();
  for (const dueMs of [20, 10, 30]) deadlines.add('a', dueMs);
  expect([10, 30].map((nowMs) => takeAll(deadlines, nowMs))).toEqual(['a', '']);
});
