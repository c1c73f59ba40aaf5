import { expect, test } from 'vitest';
import { Prng } from '../../harness/prng.ts';
import { Scheduler } from '../world/scheduler.ts';
import { ClientConnection } from './client-connection.ts';
import type { ClientPort } from './sim-client.ts';

/** Sends a request to a node that never answers. Returns a function that advances the time. */
function askSilentNode(findPausedMicros: () => number | undefined): (untilMs: number) => void {
  const scheduler = new Scheduler();
  const socket = { send: () => undefined, close: () => undefined };
  // The cast is safe: the connection uses only these functions.
  const port = { open: () => socket, findPausedMicros } as unknown as ClientPort;
  const options = { id: 1, prng: new Prng(1), scheduler, port };
  const connection = new ClientConnection(options, { lost: () => undefined });
  connection.connect(1);
  connection.ask(['GET', 'k'], () => undefined);
  return (untilMs) => {
    while (scheduler.step(1_000 * untilMs));
  };
}

test('negative control: a pause gives a node only its own length to answer', () => {
  const runUntil = askSilentNode(() => 5_000_000);
  runUntil(24_999);
  expect(() => runUntil(25_001)).toThrow('no request hangs');
});

test('a request may wait for as long as its node stays paused', () => {
  expect(() => askSilentNode(() => undefined)(100_000)).not.toThrow();
});
