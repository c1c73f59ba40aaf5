import { expect, test } from 'vitest';
import { NOT_REPORTED } from '../../src/commands/connection/work.ts';
import { Pollers } from '../../src/execution/pollers.ts';
import { Request } from '../../src/execution/request.ts';
import { type WaitingRequest, WaitQueue } from '../../src/execution/wait-queue.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { allCommands } from '../../src/policies/hooks.ts';
import { checksRealTime, expectRealTimeBelow } from '../harness/real-time.ts';

const count = 3_000;
const runs = [1, 2, 3];
const inOrder = Array.from({ length: count }, (_, at) => at);
/** Each of three nodes sends the requests of its own clients again, in order. */
const interleaved = [0, 1, 2].flatMap((node) => inOrder.filter((at) => at % 3 === node));

test('after a failover, a long queue for a semaphore is restored in O(N log N) steps', () => {
  for (const order of [inOrder, interleaved]) {
    let readCount = 0;
    const counted = (request: Request): Request =>
      new Proxy(request, {
        get(target, name) {
          readCount += 1;
          return Reflect.get(target, name);
        },
      });
    msToQueue(order, counted);
    // A scan of the queue for each request would read over a thousand times per request.
    expect(readCount / count).toBeGreaterThan(1);
    expect(readCount / count).toBeLessThan(200);
  }
});

test.skipIf(!checksRealTime)('that queue is restored quickly in any order', () => {
  const shortest = (order: readonly number[]): number =>
    Math.min(...runs.map(() => msToQueue(order)));
  expectRealTimeBelow(shortest(interleaved) / shortest(inOrder), 8);
});

/** Queues requests for a lock that another client holds, and returns how long that takes. */
function msToQueue(sequences: readonly number[], wrap = (request: Request) => request): number {
  const klock = allCommands.find(({ name }) => name === 'klock');
  if (klock?.runs !== 'keys') throw new Error('KLOCK exists');
  const keyspace = new Keyspace(new CommittedState(1), { leaseGuardPercent: 1 });
  keyspace.setTime({ nowMs: 1, horizonMs: 1 });
  keyspace.join(0, 'pool', 'holder', 60_000, 'limit');
  // The queue uses only these properties.
  const queue = new WaitQueue(
    { keyspace, servingTerm: 7 } as unknown as Partition,
    new Pollers({} as never),
  );
  const startMs = performance.now();
  for (const sequence of sequences) {
    // As before each command, look for a request that can run now.
    const waiting = queue.find(0, 'pool');
    if (waiting !== undefined) expect(queue.findNext(waiting, () => false)).toBeUndefined();
    const args = ['KLOCK', 'pool', `owner ${sequence}`, '60000', 'LIMIT', '1', 'WAIT', '60000'];
    const requestId = `request ${sequence}`;
    const request = new Request(
      { kind: 'command', caller: NOT_REPORTED, db: 0, requestId, args },
      klock,
    );
    request.allowWait({ term: 6, sequence, sinceMs: 1 });
    queue.add(wrap(request) as WaitingRequest);
  }
  const takenMs = performance.now() - startMs;
  const order = Array.from(queue.inOrder(0, 'pool'), ({ ticket }) => ticket.sequence);
  expect(order).toEqual(inOrder);
  return takenMs;
}
