import { expect, test } from 'vitest';
import { RollCall } from '../../src/execution/roll-call.ts';

/** Returns whether the node is trusted after each of its answers, which take these times. */
function trustAfter(...roundTripsMs: number[]): boolean[] {
  const roll = new RollCall(0);
  let nowMicros = 10_000_000;
  expect(roll.isRecent(nowMicros)).toBe(false);
  return roundTripsMs.map((ms) => {
    nowMicros += 150_000;
    const id = roll.takeDue(nowMicros) ?? 0;
    nowMicros += 1_000 * ms;
    roll.noteAnswer(id, nowMicros);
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
  roll.noteAnswer(id, 2_001_000);
  expect(roll.isRecent(2_001_000)).toBe(false);
});
