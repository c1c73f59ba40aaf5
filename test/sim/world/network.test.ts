import { expect, test } from 'vitest';
import type { OpaquePacket } from '../../../src/transport/packet.ts';
import { Prng } from '../../harness/prng.ts';
import { Network } from './network.ts';
import { Scheduler } from './scheduler.ts';

const flawless = { delayMicrosMax: 5_000, lossOneIn: 0, duplicateOneIn: 0, holdBackOneIn: 0 };

function start(faults: object = {}) {
  const scheduler = new Scheduler();
  const received: string[] = [];
  const port = {
    receiveFrame: () => {},
    sentStream: () => {},
    receiveStream: (_to: number, _from: number, { body }: OpaquePacket) => received.push(`${body}`),
    shakeHands: () => true,
    linkChanged: () => {},
    dialRefused: () => {},
    isUp: () => true,
    isActive: () => true,
  };
  const profile = { ...flawless, ...faults };
  const network = new Network<number>({ scheduler, prng: new Prng(1), profile, port });
  network.dial(1, [2]);
  return { scheduler, network, received };
}

/** Sends frames from node 1 to node 2 at time 0, and waits until they have arrived. */
function sendFrames(faults: object): Network<number> {
  const { scheduler, network } = start(faults);
  for (let frame = 0; frame < 100; frame += 1) network.sendFrame(1, 2, frame);
  while (scheduler.step(3_000_000));
  return network;
}

test.each([
  ['quick frames', {}],
  ['duplicated frames', { duplicateOneIn: 2 }],
  ['a long distance', { delayMicrosMin: 70_000 }],
])('the network excuses no error after %s', (_, faults) => {
  expect(sendFrames(faults).wasFlawlessSince(0)).toBe(true);
});

test('a lost frame is a flaw only at the moment of its loss', () => {
  const network = sendFrames({ lossOneIn: 2 });
  expect([network.wasFlawlessSince(0), network.wasFlawlessSince(1)]).toEqual([false, true]);
});

test('a frame that is held back is a flaw until it arrives', () => {
  const network = sendFrames({ holdBackOneIn: 2 });
  const verdicts = [1_000_000, 2_100_000].map((micros) => network.wasFlawlessSince(micros));
  expect(verdicts).toEqual([false, true]);
});

test.each([1_000, 100_000])('a stream keeps its order across a block of %i µs', (blockMicros) => {
  const { scheduler, network, received } = start();
  network.dial(2, [1]);
  while (scheduler.step(2_000_000));
  const sent = Array.from({ length: 40 }, (_, at) => `${at}`);
  for (const [at, text] of sent.entries()) {
    if (at === 20) network.block(1, 2);
    network.sendStream(1, 2, { kind: 'request', body: Buffer.from(text) });
  }
  scheduler.after(blockMicros, () => network.unblock(1, 2));
  while (scheduler.step(3_000_000));
  expect(received).toEqual(sent);
});
