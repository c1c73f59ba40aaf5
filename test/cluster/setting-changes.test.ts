import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { OK, type Reply } from '../../src/resp/reply.ts';
import { seedOf } from '../seed.ts';
import { ids, Nodes } from './settings-nodes.ts';

const PARTIAL = { kind: 'simple', text: expect.stringMatching(/^PARTIAL /) };

function settled(): Nodes {
  const nodes = new Nodes();
  nodes.settle();
  return nodes;
}

test.each(ids)('CONFIG SET on node %d replies once all nodes have the value', (nodeId) => {
  const nodes = settled();
  const replies = nodes.set(nodeId, { 'max-ttl': '60' });
  for (const message of nodes.inFlight.splice(0)) nodes.deliver(message);
  nodes.commit();
  nodes.check(nodeId);
  expect(replies).toEqual([]);
  nodes.settle();
  expect([replies, nodes.valuesOf('max-ttl')]).toEqual([[OK], [60, 60, 60]]);
});

test('a frozen node gets the value when it resumes, also from a leader that never met it', () => {
  const nodes = settled();
  nodes.down.add(2);
  nodes.start(3);
  nodes.settle();
  const replies = nodes.set(1, { 'max-ttl': '60' });
  nodes.settle();
  expect([replies, nodes.valuesOf('max-ttl')]).toEqual([[OK], [60, 0, 60]]);
  nodes.down.delete(2);
  nodes.settle();
  expect(nodes.valuesOf('max-ttl')).toEqual([60, 60, 60]);
});

test('a node that restarts has the value of its flag until the next change', () => {
  const nodes = settled();
  nodes.set(1, { 'max-ttl': '60' });
  nodes.settle();
  nodes.start(2, { 'max-ttl': '7' });
  nodes.settle();
  nodes.set(1, { 'command-time-limit': '500' });
  nodes.settle();
  expect(nodes.valuesOf('max-ttl')).toEqual([60, 7, 60]);
  nodes.set(1, { 'max-ttl': '60' });
  nodes.settle();
  expect(nodes.valuesOf('max-ttl')).toEqual([60, 60, 60]);
});

test('two changes that cross both return OK, and one of them wins as a whole', () => {
  const nodes = settled();
  const first = nodes.set(1, { 'max-ttl': '100', 'command-time-limit': '100' });
  const second = nodes.set(2, { 'max-ttl': '200', 'command-time-limit': '200' });
  nodes.settle();
  expect([first, second]).toEqual([[OK], [OK]]);
  expect(nodes.valuesOf('max-ttl')).toEqual([200, 200, 200]);
  expect(nodes.valuesOf('command-time-limit')).toEqual([200, 200, 200]);
});

test('a repeated proposal does not undo a newer change', () => {
  const nodes = settled();
  nodes.set(1, { 'max-ttl': '1' });
  const copies = [...nodes.inFlight];
  nodes.settle();
  nodes.set(2, { 'max-ttl': '2' });
  nodes.settle();
  expect(copies).toHaveLength(1);
  nodes.inFlight.push(...copies);
  nodes.settle();
  expect(nodes.valuesOf('max-ttl')).toEqual([2, 2, 2]);
});

test.each([
  ['reaches all nodes once there is a leader', undefined, 1],
  ['gives way to a change that was recorded meanwhile', '2', 2],
])('a change that no leader has recorded in time %s', (_name, other, expected) => {
  const nodes = settled();
  nodes.leader = 0;
  const replies = nodes.set(1, { 'max-ttl': '1' });
  nodes.nowMs += limits.leaderWaitMs;
  nodes.settle();
  expect([replies, nodes.valuesOf('max-ttl')]).toEqual([[PARTIAL], [1, 0, 0]]);
  nodes.leader = 3;
  if (other !== undefined) nodes.set(3, { 'max-ttl': other });
  nodes.settle();
  expect(nodes.valuesOf('max-ttl')).toEqual([expected, expected, expected]);
});

test('a change in a transaction returns OK at once, and reaches all nodes', () => {
  const nodes = settled();
  expect(nodes.set(1, { 'max-ttl': '60' }, false)).toEqual([OK]);
  nodes.settle();
  expect(nodes.valuesOf('max-ttl')).toEqual([60, 60, 60]);
});

test('thousands of connections that send the same change all get OK, for a few messages', () => {
  const nodes = settled();
  const sentCount = nodes.sentCount;
  const all = Array.from({ length: 6_000 }, (_, at) => nodes.set((at % 3) + 1, { 'max-ttl': '9' }));
  nodes.settle();
  expect(all.flat()).toEqual(all.map(() => OK));
  expect(nodes.sentCount - sentCount).toBeLessThan(30);
});

test('a change that waits for a leader never gives way to one from before the restart', () => {
  const nodes = settled();
  nodes.set(1, { 'max-ttl': '100' });
  nodes.settle();
  nodes.leader = 0;
  for (const id of ids) nodes.start(id);
  nodes.set(1, { 'max-ttl': '200' });
  nodes.nowMs += limits.leaderWaitMs;
  nodes.settle();
  nodes.leader = 3;
  nodes.settle();
  expect(nodes.valuesOf('max-ttl')).toEqual([200, 200, 200]);
});

test('a node that lacks the key events of a confirmed change is left out, and no other', () => {
  const nodes = settled();
  nodes.set(1, { 'notify-keyspace-events': 'Eg' });
  nodes.settle();
  nodes.down.add(2);
  nodes.set(1, { 'notify-keyspace-events': 'Eg', 'max-ttl': '60' });
  nodes.settle();
  expect([...nodes.leftOut]).toEqual([]);
  nodes.set(1, { 'notify-keyspace-events': 'KEA' });
  nodes.settle();
  expect([...nodes.leftOut]).toEqual([2]);
});

const step = fc.record({
  kind: fc.constantFrom('set', 'check', 'check', 'deliver', 'repeat', 'lose', 'commit', 'freeze'),
  nodeId: fc.constantFrom(...ids),
  waitMs: fc.constantFrom(0, 0, 0, 300, 300, 5_000),
});

test('all nodes reach one value; no change that began after its confirmation is OK', async () => {
  const property = fc.property(fc.array(step, { minLength: 20, maxLength: 80 }), (steps) => {
    const nodes = settled();
    const calls: { replies: readonly Reply[]; confirmedBefore: readonly number[] }[] = [];
    const confirmed = () => calls.flatMap(({ replies }, at) => (replies[0] === OK ? at + 1 : []));
    for (const { kind, nodeId, waitMs } of steps) {
      nodes.nowMs += waitMs;
      const isProposal = ([, body]: readonly [number, Buffer]) => body[0] === 9;
      const [message] = nodes.inFlight.filter(isProposal).slice(-nodeId);
      if (kind === 'set' && !nodes.down.has(nodeId)) {
        const confirmedBefore = confirmed();
        calls.push({
          confirmedBefore,
          replies: nodes.set(nodeId, { 'max-ttl': `${calls.length + 1}` }),
        });
      }
      if (kind === 'check') nodes.check(nodeId);
      if (kind === 'commit') nodes.commit();
      if (kind === 'freeze' && nodeId !== 3 && !nodes.down.delete(nodeId)) nodes.down.add(nodeId);
      if (message === undefined) continue;
      if (kind === 'deliver' || kind === 'repeat') nodes.deliver(message);
      if (kind === 'deliver' || kind === 'lose')
        nodes.inFlight.splice(nodes.inFlight.indexOf(message), 1);
    }
    nodes.down.clear();
    for (let second = 0; second < 5; second += 1) nodes.settle();
    const [last = 0, ...others] = nodes.valuesOf('max-ttl');
    expect(others).toEqual([last, last]);
    for (const { replies, confirmedBefore } of calls) {
      expect(replies).toHaveLength(1);
      if (replies[0] === OK) expect([0, ...confirmedBefore]).not.toContain(last);
    }
  });
  await fc.assert(property, { seed: seedOf(), numRuns: 100 });
});
