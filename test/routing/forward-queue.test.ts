import { expect, test } from 'vitest';
import type { PartitionContext } from '../../src/execution/partition-map.ts';
import { NEW_TICKET, NOT_REPORTED, type Work } from '../../src/execution/work.ts';
import { ForwardQueue } from '../../src/routing/forward-queue.ts';
import { Pending } from '../../src/routing/pending.ts';
import { READ_ONLY } from '../../src/routing/request.ts';

test('a cancelled wait leaves the queue while an earlier one stays', () => {
  // The cast is safe: a queue without a leader doesn't use its partition.
  const context = {} as PartitionContext;
  const queue = new ForwardQueue(context, { count: 0, bytes: 0 }, () => undefined);
  const add = (sequence: number): Pending => {
    const args = ['KLOCK', 'a', `${sequence}`, '1000', 'WAIT', '1000'];
    const work: Work = {
      kind: 'command',
      caller: NOT_REPORTED,
      db: 0,
      requestId: `${sequence}`,
      args,
      ticket: NEW_TICKET,
    };
    const arrival = { sequence, deadlineMs: 0 };
    const complete = (): void => undefined;
    const pending = new Pending(queue, { context, work, policy: READ_ONLY, complete }, arrival);
    queue.add(pending);
    return pending;
  };
  const first = add(1);
  add(2).abandon();
  queue.tick(1);
  expect(queue.first === first).toBe(true);
  queue.removeFirst();
  expect(queue.idle).toBe(true);
});
