import { expect, test } from 'vitest';
import { PauseBook } from './pause-book.ts';

test.each([
  ['before the pause', 1, 900, 900],
  ['during the pause', 1, 2_000, 1_000],
  ['while the node settles', 1, 3_030, 1_000],
  ['after the node has settled', 1, 4_500, 4_500],
  ['to another node', 2, 2_000, 2_000],
  ['during a pause that has not ended', 1, 60_000, 9_000],
])('dates a refused acquisition that was sent %s', (_, nodeId, sentAtMs, datedMs) => {
  const book = new PauseBook();
  book.notePause(1, 1_000);
  book.noteRunning(1, 3_000);
  book.noteRunning(1, 8_000);
  book.notePause(1, 9_000);
  expect(book.dateRefusal(nodeId, sentAtMs)).toBe(datedMs);
});
