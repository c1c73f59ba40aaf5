import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { StillClock, turnBy } from './turn-clock.ts';

/**
 * Creates a node's queue of slow requests. `endTurns` returns the hosts whose requests have
 * started, in order.
 */
function slowRequests() {
  const started: string[] = [];
  const outcomes: (() => void)[] = [];
  const node = { isLeaderMissing: false };
  const clock = new StillClock();
  const turn = turnBy(clock, { isLeaderMissing: () => node.isLeaderMissing });
  const requests = turn.slowRequests.slow;
  const elapse = (ms: number): void => {
    clock.micros += 1_000 * ms;
  };
  const add = (...hosts: readonly string[]): void => {
    for (const peerHost of hosts) {
      requests.add({
        peerHost,
        runSlow: (onOutcome) => {
          started.push(peerHost);
          outcomes.push(onOutcome);
        },
      });
    }
  };
  const endTurns = (count: number): string => {
    for (let at = 0; at < count; at += 1) turn.runWaiting();
    return started.splice(0).join('');
  };
  const complete = (): void => outcomes.shift()?.();
  return { node, add, endTurns, complete, elapse };
}

test('slow requests run one at a time, no matter how long the leader takes', () => {
  const { add, endTurns, complete, elapse } = slowRequests();
  add('a', 'a', 'a');
  expect(endTurns(5)).toBe('a');
  elapse(limits.leaderWaitMs);
  expect(endTurns(5)).toBe('');
  complete();
  expect(endTurns(5)).toBe('a');
});

test('all slow requests start after one second if there is no leader', () => {
  const { node, add, endTurns, complete, elapse } = slowRequests();
  node.isLeaderMissing = true;
  add('a', 'a', 'a');
  elapse(limits.slowRequestWaitMs);
  expect(endTurns(5)).toBe('a');
  elapse(limits.slowRequestWaitMs);
  expect(endTurns(5)).toBe('aa');
  node.isLeaderMissing = false;
  for (const _ of 'aaa') complete();
  add('b', 'b');
  elapse(limits.slowRequestWaitMs);
  expect(endTurns(5)).toBe('b');
});

test("a client with many connections doesn't delay clients on other hosts", () => {
  const { add, endTurns, complete } = slowRequests();
  add('a', 'a', 'a', 'a', 'b', 'c');
  let order = '';
  for (let at = 0; at < 6; at += 1) {
    order += endTurns(1);
    complete();
  }
  expect(order).toBe('abacaa');
});
