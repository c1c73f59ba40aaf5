import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { SlowRequests } from '../../src/server/slow-requests.ts';
import { StillClock, turnBy } from '../scheduler/turn-clock.ts';

beforeEach(() => {
  vi.useFakeTimers();
});

afterEach(() => {
  vi.useRealTimers();
});

/**
 * Creates a node's queue of slow requests. `endTurns` returns the hosts whose requests have
 * started, in order.
 */
function slowRequests() {
  const started: string[] = [];
  const outcomes: (() => void)[] = [];
  const node = { isLeaderMissing: false };
  const turn = turnBy(new StillClock());
  const requests = new SlowRequests(turn, () => node.isLeaderMissing);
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
  return { node, add, endTurns, complete };
}

test('slow requests run one at a time, no matter how long the leader takes', () => {
  const { add, endTurns, complete } = slowRequests();
  add('a', 'a', 'a');
  expect(endTurns(5)).toBe('a');
  vi.advanceTimersByTime(limits.leaderWaitMs);
  expect(endTurns(5)).toBe('');
  complete();
  expect(endTurns(5)).toBe('a');
});

test('all slow requests start after one second if there is no leader', () => {
  const { node, add, endTurns, complete } = slowRequests();
  node.isLeaderMissing = true;
  add('a', 'a', 'a');
  vi.advanceTimersByTime(limits.slowRequestWaitMs);
  expect(endTurns(5)).toBe('a');
  vi.advanceTimersByTime(limits.slowRequestWaitMs);
  expect(endTurns(5)).toBe('aa');
  node.isLeaderMissing = false;
  for (const _ of 'aaa') complete();
  add('b', 'b');
  vi.advanceTimersByTime(limits.slowRequestWaitMs);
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
