import { describe, expect, test } from 'vitest';
import { WithheldOutcomes } from '../../src/partition/withheld-outcomes.ts';
import { TestWaiter } from './test-waiter.ts';

/** Adds a turn with one read, which saw the log up to index 5. */
function readIn(held: WithheldOutcomes, readId: number, sinceMs = 0): TestWaiter {
  const outcome = new TestWaiter();
  held.add(outcome);
  held.seal({ index: 5, readId, sinceMs, isEarly: false });
  return outcome;
}

test('a read round releases all turns that share it, but none from later rounds', () => {
  const held = new WithheldOutcomes();
  const outcomes = [readIn(held, 1), readIn(held, 1), readIn(held, 2), readIn(held, 3)];
  held.confirmRead(1);
  held.confirmRead(2);
  held.release(4);
  expect(outcomes.map(({ ready }) => ready)).toEqual([false, false, false, false]);
  held.release(5);
  expect(outcomes.map(({ ready }) => ready)).toEqual([true, true, true, false]);
});

test('a round that is confirmed after its reads were lost releases nothing else', () => {
  const held = new WithheldOutcomes();
  const late = readIn(held, 1, 0);
  const waiting = readIn(held, 2, 100);
  held.loseOld(50, 'nobody answered in time');
  held.confirmRead(1);
  held.release(5);
  expect(late.fate).toBe('overdue');
  expect(waiting.ready).toBe(false);
  held.confirmRead(2);
  held.release(5);
  expect(waiting.ready).toBe(true);
});

test('outcomes of a turn that a busy disk keeps open are lost after their own deadline', () => {
  const held = new WithheldOutcomes();
  const [early, late] = [0, 100].map((sinceMs) => {
    const outcome = new TestWaiter();
    held.add(outcome);
    held.keepOpen(sinceMs);
    return outcome;
  });
  held.loseOld(50, 'the disk is stalled');
  expect([early?.ready, late?.ready]).toEqual([true, false]);
  held.seal({ index: 5, readId: undefined, sinceMs: 200, isEarly: false });
  held.loseOld(150, 'the disk is stalled');
  expect(late?.fate).toBe('overdue');
});

describe('after the term has ended', () => {
  /** Holds a read after entry 5, entry 6, a read, entry 7 and a read. Returns their fates. */
  function fatesAfter(end: (held: WithheldOutcomes) => void, confirmedReadId = 0): string {
    const held = new WithheldOutcomes();
    const turns = [[5, 1], [6], [6, 2], [7], [7, 3]];
    const fates = turns.map(() => 'waits');
    for (const [at, [index = 0, readId]] of turns.entries()) {
      held.add({
        release: () => fates.splice(at, 1, 'ok'),
        lose: (loss) => fates.splice(at, 1, loss),
      });
      held.seal({ index, readId, sinceMs: 0, isEarly: false });
    }
    held.confirmRead(confirmedReadId);
    held.doubt();
    end(held);
    return fates.join(' ');
  }

  test('only the reads after the last entry can run again at once', () => {
    expect(fatesAfter(() => undefined)).toBe('waits waits waits waits dropped');
  });

  test.each([
    [5, 'dropped dropped dropped dropped dropped'],
    [6, 'ok ok dropped dropped dropped'],
    [7, 'ok ok ok ok dropped'],
  ])('replies up to the last surviving entry %i are released', (lastIndex, fates) => {
    expect(fatesAfter((held) => held.decide(lastIndex))).toBe(fates);
  });

  test('a confirmed read needs no later entry, because an early reply may have followed it', () => {
    expect(fatesAfter((held) => held.decide(7), 3)).toBe('ok ok ok ok ok');
  });

  test('a snapshot leaves the outcomes unknown', () => {
    const fates = fatesAfter((held) => held.loseDoubted('unknown', 'the leader was lost'));
    expect(fates).toBe('unknown unknown unknown unknown dropped');
  });
});
