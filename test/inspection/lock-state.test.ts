import { expect, test } from 'vitest';
import { ReplyError } from '../../src/client/errors.ts';
import { inspectState } from '../../src/inspection/lock-state.ts';

/** Returns an event as a leader of 0.10.0 sends it, which has no `end`. */
function eventOf(event: string, token: number, owner = 'me', ...more: readonly string[]) {
  return ['event', event, 'time-ms', 1_000 * token, 'owner', owner, 'token', token, ...more];
}

const events = [
  ...[eventOf('granted', 1), eventOf('released', 1)],
  ...[eventOf('granted', 2), eventOf('released', 2, 'me', 'actor-address', '10.0.0.2:1')],
  ...['granted', 'expired'].map((kind) => eventOf(kind, 3, 'me:hold-at-least-1000ms')),
  ...[eventOf('granted', 4), eventOf('forced', 4, 'me', 'reason', 'stuck')],
  ...[eventOf('granted', 4), eventOf('expired', 4)],
  eventOf('granted', 5),
];

test.each(['refuses', 'ignores'])('no end is guessed if the leader %s DETAILS', async (how) => {
  const call = async (command: string, ...args: readonly unknown[]): Promise<unknown> => {
    if (command !== 'KHISTORY') return command === 'KGET' ? null : [];
    if (args.length > 1 && how === 'refuses') throw new ReplyError('ERR wrong number of arguments');
    return events;
  };
  const { leases, isOneMoment } = await inspectState(call, 'a', () => true);
  expect(isOneMoment).toBe(false);
  expect(leases.map(({ token, end }) => `${token} ${end}`)).toEqual([
    '5 unknown',
    '4 expired',
    '4 forced',
    '3 unknown',
    '2 unknown',
    '1 released',
  ]);
});
