import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { Job } from '../../src/scheduler/job.ts';
import { StillClock, turnBy } from './turn-clock.ts';

const quarter = limits.deliveryMicrosMax / 4;

/** Jobs that take a step for each letter that they are given. */
function deliveries() {
  const clock = new StillClock();
  const turn = turnBy(clock);
  let sent = '';
  const jobOf = (cost: { takes?: number; causes?: number }) => {
    const letters: string[] = [];
    const job = new Job(turn.deliveries, function* () {
      while (letters.length > 0) {
        sent += letters.shift();
        clock.micros += cost.takes ?? 0;
        yield cost.causes ?? 0;
      }
    });
    return (text: string, start: 'start' | 'startLater' = 'start'): void => {
      letters.push(...text);
      job[start]();
    };
  };
  const takeSent = (): string => {
    const text = sent;
    sent = '';
    return text;
  };
  const endTurn = (): string => {
    turn.runWaiting();
    turn.next();
    return takeSent();
  };
  return { clock, jobOf, takeSent, endTurn };
}

test.each([{ takes: quarter }, { causes: quarter }, { takes: quarter / 2, causes: quarter / 2 }])(
  'a job pauses when the budget is spent, and continues in order: %j',
  (cost) => {
    const { jobOf, takeSent, endTurn } = deliveries();
    const send = jobOf(cost);
    send('abcdef');
    send('ghi');
    expect([takeSent(), endTurn(), endTurn(), endTurn()]).toEqual(['abcd', '', 'efgh', 'i']);
    send('j');
    expect(takeSent()).toBe('j');
  },
);

test('a long job does not starve another one', () => {
  const { jobOf, endTurn } = deliveries();
  jobOf({ takes: quarter })('a'.repeat(99));
  jobOf({ takes: quarter })('x');
  expect([endTurn(), endTurn(), endTurn()]).toEqual(['aaaa', 'aaaa', 'xaaa']);
});

test('a job that starts later collects the work of a turn', () => {
  const { jobOf, takeSent, endTurn } = deliveries();
  const send = jobOf({});
  send('a', 'startLater');
  send('b', 'startLater');
  expect([takeSent(), endTurn()]).toEqual(['', 'ab']);
});

test('a job does not advance the clock of the command that starts it', () => {
  const { clock, jobOf, takeSent } = deliveries();
  clock.nextMicros = () => 1_000;
  jobOf({})('abc');
  expect([takeSent(), clock.micros]).toEqual(['abc', 0]);
});
