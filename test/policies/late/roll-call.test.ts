import { expect, test } from 'vitest';
import { RollCall } from '../../../src/policies/late/roll-call.ts';

const otherClockMicros = 777_000_000;

/** Returns whether the node is trusted after each of its answers, which travel for these times. */
function trustAfter(...roundTripsMs: number[]): boolean[] {
  const roll = new RollCall(0);
  let nowMicros = 10_000_000;
  expect(roll.isRecent(nowMicros)).toBe(false);
  return roundTripsMs.map((ms) => {
    nowMicros += 150_000;
    const id = roll.takeDue(nowMicros) ?? 0;
    const sentMicros = nowMicros + otherClockMicros;
    nowMicros += 1_000 * ms;
    roll.noteAnswer({ id, sentMicros }, nowMicros);
    return roll.isRecent(nowMicros);
  });
}

test('an answer that a stall has delayed does not count, even after a second stall', () => {
  expect(trustAfter(1, 2_000, 2_000, 1)).toEqual([true, false, false, true]);
});

test('a link that is always slow gets its requests through', () => {
  expect(trustAfter(900, 900, 900, 1_000)).toEqual([false, false, true, true]);
});

test('a call that may be lost is repeated, and still counts from its beginning', () => {
  const roll = new RollCall(0);
  const id = roll.takeDue(1_000_000) ?? 0;
  expect([roll.takeDue(1_050_000), roll.takeDue(2_000_000)]).toEqual([undefined, id]);
  roll.noteAnswer({ id, sentMicros: 5 }, 2_001_000);
  expect(roll.isRecent(2_001_000)).toBe(false);
});

test('an answer counts if only its node was slow to give it', () => {
  const roll = new RollCall(0);
  const answer = (calledMicros: number, nowMicros: number): boolean => {
    const id = roll.takeDue(calledMicros) ?? 0;
    roll.noteAnswer({ id, sentMicros: nowMicros + otherClockMicros }, nowMicros);
    return roll.isRecent(nowMicros);
  };
  expect([answer(1_000_000, 1_001_000), answer(1_200_000, 3_000_000)]).toEqual([true, true]);
});
