import { expect, test } from 'vitest';
import { event, no, release, set, yes } from '../checker/history-events.ts';
import { Checker } from './checker.ts';
import { lateBetween } from './disturbance.ts';
import { PauseBook } from './pause-book.ts';

function pausedFrom1000To3000() {
  const book = new PauseBook();
  book.notePause(1, 1_000);
  book.noteResume(1, 3_000);
  return book;
}

const firstAfterPause = { nodeId: 1, previousMs: 990, sentAtMs: 3_030 };
const setNx = ['SET', 'job', 'b', 'NX', 'PX', '9000'];
const klock = ['KLOCK', 'job', 'b', '9000'];

test.each([
  ['before the pause', { nodeId: 1, previousMs: 800, sentAtMs: 900 }, 900],
  ['during the pause', { nodeId: 1, previousMs: 1_900, sentAtMs: 2_000 }, 1_000],
  ['first after the pause', firstAfterPause, 1_000],
  ['second after the pause', { nodeId: 1, previousMs: 3_030, sentAtMs: 3_200 }, 3_200],
  ['to another node', { nodeId: 2, previousMs: 1_900, sentAtMs: 2_000 }, 2_000],
])('dates a refused acquisition that was sent %s', (_, sending, datedMs) => {
  expect(pausedFrom1000To3000().date(sending, setNx, null)).toBe(datedMs);
});

test.each([
  ['a refused KLOCK', klock, null, 1_000],
  ['a granted KLOCK', klock, 7, 3_030],
  ['a granted SET NX', setNx, 'OK', 3_030],
  ['an acquisition with an unknown outcome', setNx, new Error('UNCERTAIN'), 3_030],
  ['a wait that has run out', [...klock, 'WAIT', '100'], null, 3_030],
  ['a read of a free lock', ['KGET', 'job'], null, 3_030],
  ['a refused extension', ['KEXTEND', 'job', 'b', '9000'], null, 3_030],
])('dates %s that was sent first after the pause', (_, args, reply, datedMs) => {
  expect(pausedFrom1000To3000().date(firstAfterPause, args, reply)).toBe(datedMs);
});

test('a new process gets no allowance', () => {
  const book = pausedFrom1000To3000();
  book.noteLaunch(1);
  expect(book.date(firstAfterPause, setNx, null)).toBe(3_030);
});

test.each([
  ['accepts a refusal after a release in the pause', 2_000, 0],
  ['rejects a refusal after a release before the pause', 500, 1],
])('the checker %s', (_, releasedAtMs, violationCount) => {
  const sentAtMs = pausedFrom1000To3000().date(firstAfterPause, setNx, null);
  const history = [
    event(0, set('a'), yes()),
    event(releasedAtMs, release('a'), yes()),
    { operation: set('b'), sentAtMs, answeredAtMs: 3_300, outcome: no },
  ];
  const checker = new Checker(1);
  checker.addRound(history, lateBetween([]));
  expect(checker.violations).toHaveLength(violationCount);
});
