import { afterAll, beforeAll, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/*
 * If a request arrives during a long turn of the event loop, the server can still read it in the
 * same turn, if its socket was already reported as readable. The lease must then count from the
 * arrival of the request, not from the start of the turn, because the client counts from when it
 * sent the request.
 */

let server: ServerProcess;
beforeAll(async () => {
  server = await startServer();
});
afterAll(async () => {
  await server.stop();
});

/** Longer than the turn, so that the lease is still held when the reply arrives. */
const ttlMs = 1_500;
/**
 * How long after the start of the turn the requests are sent. This is longer than the safety margin
 * of a lease.
 */
const intoTurnMs = 100;
/** Number of transactions that make the turn long, and number of commands in each of them. */
const transactionCount = 8;
const commandCount = 20_000;
const attemptsMax = 4;

test("a lease requested during a long turn doesn't count from its start", async () => {
  let duringTurn = 0;
  for (let attempt = 0; attempt < attemptsMax && duringTurn < 2; attempt += 1) {
    const heavies = await open();
    const holders = await open();
    await Promise.all(heavies.map((heavy) => heavy.sendAll([['MULTI'], ...heavyCommands])));
    server.signal('SIGSTOP');
    let runningCount = transactionCount;
    // When the server resumes, it finds both kinds of sockets readable, in alternating order.
    const early = heavies.flatMap((heavy, at) => {
      const executed = heavy.send('EXEC').then(() => {
        runningCount -= 1;
      });
      return [executed, holders[at]?.send('PING')];
    });
    await elapse(20);
    server.signal('SIGCONT');
    await elapse(intoTurnMs);
    const sentAtMs = monotonicMs();
    if (runningCount === transactionCount) duringTurn += 1;
    const asked = holders.map((holder, at) =>
      holder.send('KLOCK', keyOf(at), 'holder', `${ttlMs}`),
    );
    const tokens = await Promise.all(asked);
    expect(tokens.every((token) => typeof token === 'number')).toBe(true);
    await Promise.all(keys.map((key) => expectHeld(key, sentAtMs + ttlMs)));
    await Promise.all(early);
    for (const connection of [...heavies, ...holders]) connection.close();
  }
  expect(duringTurn, 'attempts whose requests were sent during the turn').toBeGreaterThan(0);
}, 300_000);

async function open(): Promise<readonly Connection[]> {
  return await Promise.all(keys.map(() => Connection.open(server.port)));
}

/** Checks that the key can't be acquired before the given time. */
async function expectHeld(key: string, untilMs: number): Promise<void> {
  const rival = await Connection.open(server.port);
  while ((await rival.send('KLOCK', key, 'rival', '1')) === null) await elapse(1);
  expect(monotonicMs() - untilMs, `ms after the end of ${key}`).toBeGreaterThanOrEqual(0);
  rival.close();
}

const keys = Array.from({ length: transactionCount }, (_, number) => `asked:${number}`);
const keyOf = (number: number): string => keys[number] ?? '';
const heavyCommands = Array.from({ length: commandCount }, (_, number) => [
  'SET',
  `heavy:${number}`,
  'owner',
  'PX',
  '60000',
]);
