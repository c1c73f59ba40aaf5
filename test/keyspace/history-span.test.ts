import { expect, test } from 'vitest';
import { HistorySpan } from '../../src/keyspace/history-span.ts';

test('the history is complete since the last entry that a dropped page may have had', () => {
  const history = { turnCount: 0 };
  const [busy, quiet] = [new HistorySpan(history), new HistorySpan(history)];
  quiet.entryApplies(5);
  const seen = [10, 20, 30].map((timeMs) => {
    busy.entryApplies(timeMs);
    history.turnCount += 1;
    return busy.sinceMs();
  });
  expect([...seen, quiet.sinceMs()]).toEqual([0, 10, 20, 5]);
});

test('a snapshot leaves a gap, whatever the pages still have', () => {
  const history = { turnCount: 0 };
  const span = new HistorySpan(history);
  span.entryApplies(10);
  span.restart(50);
  history.turnCount += 2;
  expect(span.sinceMs()).toBe(50);
});
