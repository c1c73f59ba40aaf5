import { expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { timing } from '../../../src/base/timing.ts';
import { Delay } from '../../../src/policies/late/delay.ts';
import { Pauses } from '../../../src/policies/late/pauses.ts';

/** Returns a node that has just resumed, and never gets to the end of its new connections. */
function resume() {
  const pauses = new Pauses(0);
  let nowMs = 0;
  const tick = (gapMs: number, count = 1) => {
    for (let at = 0; at < count; at += 1) {
      nowMs += gapMs;
      pauses.tick({ nowMs, nowMicros: 1_000 * nowMs, readMs: 0 });
    }
  };
  const receive = () => {
    nowMs += 1;
    const arrivalMicros = 1_000 * nowMs;
    const request = { delay: new Delay(), work: { caller: {} } };
    const share = { hasHungUp: false };
    const admit = () => {
      if (pauses.holdsBack(arrivalMicros, 1_000 * nowMs)) return false;
      pauses.judge(request, share, nowMs);
      return true;
    };
    return { request, share, admit };
  };
  tick(60_000, 2);
  return { tick, receive };
}

test.each([
  ['is slow', timing.tickMs, 30],
  ['is so overloaded that a tick takes 250 ms', 250, 6],
  ['accepts one connection per tick', timing.tickMs, limits.listenBacklogMax],
  ['keeps pausing', 2 * timing.pauseMs, 5],
])('a node that %s runs a request once it has read its connection', (_, gapMs, count) => {
  const { tick, receive } = resume();
  tick(gapMs, count);
  const [staying, leaving] = [receive(), receive()];
  tick(gapMs);
  expect([staying.admit(), leaving.admit()]).toEqual([false, false]);
  leaving.share.hasHungUp = true;
  tick(gapMs);
  expect([staying.admit(), leaving.admit()]).toEqual([true, true]);
  expect(staying.request.delay.state).not.toBe('abandoned');
  expect(leaving.request.delay.state).toBe('abandoned');
});

test('a flood of connections delays no request once the backlog must have been accepted', () => {
  const { tick, receive } = resume();
  tick(timing.tickMs, limits.listenBacklogMax + 100);
  expect(receive().admit()).toBe(true);
});
