import { expect, test } from 'vitest';
import { extendsWriteLock } from './exceptions.ts';
import { type Delivery, Owner } from './model.ts';

const intents = {
  r: { op: 'acquire', isShared: true },
  w: { op: 'acquire', isShared: false },
  e: { op: 'extend' },
};

/** Each request is a letter of `intents`, and the node through which it goes. */
test.each([
  { story: 'has missed an upgrade', requests: 'r1 r2 r3 w2 w3 e1', isExcused: true },
  { story: 'has only read locks', requests: 'r1 r2 r3 e1', isExcused: false },
  { story: 'follows a downgrade', requests: 'w1 w2 w3 r1 r2 e1', isExcused: false },
  { story: 'precedes the upgrade', requests: 'r1 r2 r3 e1 w2 w3', isExcused: false },
])('an extension through a node that $story is excused: $isExcused', (row) => {
  const owner = new Owner({} as never, 'key', 'a');
  for (const [at, [letter, nodeId]] of row.requests.split(' ').entries()) {
    const intent = intents[letter as keyof typeof intents];
    const delivery = { intent, wire: { nodeId: Number(nodeId) }, readAt: at, doneAt: at + 0.5 };
    owner.deliveries.push({ ...delivery, outcome: 'succeeded' } as Delivery);
  }
  expect(extendsWriteLock(owner, 1)).toBe(row.isExcused);
});
