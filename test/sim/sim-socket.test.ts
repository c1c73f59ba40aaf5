import { expect, test } from 'vitest';
import { Prng } from '../harness/prng.ts';
import type { Circumstances } from './certainty.ts';
import { Scheduler } from './scheduler.ts';
import { SimSocket } from './sim-socket.ts';

test('a request shows that its node has stopped reading, before and after the node resumes', () => {
  const scheduler = new Scheduler();
  const options = { scheduler, prng: new Prng(1), delayMicrosMax: 0, events: {} };
  const socket = new SimSocket({ ...options, findProcess: () => undefined });
  const request = socket.send(['HELLO', '3'], () => {});
  socket.dispatching(request.args, () => () => ({}) as Circumstances);
  scheduler.after(130, () => socket.pause());
  scheduler.after(900, () => socket.resume());

  while (scheduler.step(500));
  expect(request.socketPauses).toEqual([{ fromMicros: 130, untilMicros: Infinity }]);
  while (scheduler.step(1_000));
  expect(request.socketPauses).toEqual([{ fromMicros: 130, untilMicros: 900 }]);
});
