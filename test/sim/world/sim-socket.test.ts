import { expect, test } from 'vitest';
import { Prng } from '../../harness/prng.ts';
import type { Circumstances } from '../checkers/certainty.ts';
import { Scheduler } from './scheduler.ts';
import type { SimProcess } from './sim-process.ts';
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

/** Sends a request to a single node that a large reply has blocked, and resets the connection. */
function resetBlockedSocket({ resetAtMs }: { resetAtMs: number }): () => void {
  const scheduler = new Scheduler();
  const connection = { session: { protocol: 3 }, read() {}, loseSocket() {}, closing: false };
  const process = {
    isListening: true,
    pauses: [],
    deliver: (action: () => void) => action(),
    accept: () => connection,
  } as unknown as SimProcess;
  const options = { scheduler, prng: new Prng(1), delayMicrosMax: 0, events: {} };
  const socket = new SimSocket({ ...options, findProcess: () => process });
  const watch = () => () => ({}) as Circumstances;
  const first = socket.send(['HELLO', '3'], () => {});
  const second = socket.send(['KLOCK', 'job', 'me', '1000'], () => {});
  socket.dispatching(first.args, watch);
  // The client's next read resets the connection again.
  socket.delayReading(5_000_000);
  socket.write(`+${'.'.repeat(1_000_000)}\r\n`);
  scheduler.after(resetAtMs * 1_000, () => socket.close());
  while (scheduler.step(10_000_000));
  return () => socket.dispatching(second.args, watch);
}

test('a request must not run if unread replies have delayed it for a second before a reset', () => {
  expect(resetBlockedSocket({ resetAtMs: 1_100 })).toThrow('unread replies have delayed');
});

test('after a reset, unread replies delay a request no further', () => {
  expect(resetBlockedSocket({ resetAtMs: 100 })).not.toThrow();
});
