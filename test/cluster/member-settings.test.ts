import { expect, test } from 'vitest';
import { ids, Nodes } from './settings-nodes.ts';

test('every node names a differing setting, with its invisible characters escaped', () => {
  const guarded = { 'guard-locks': 'ä\x1b:*' };
  const nodes = new Nodes(guarded, guarded);
  nodes.settle();
  const differing = { 'guard-locks': '"ä\\x1b:*" on nodes 1 and 2, "" on node 3' };
  for (const id of ids) expect(nodes.seenBy(id)).toEqual(differing);
  nodes.start(3, guarded);
  nodes.settle();
  for (const id of ids) expect(nodes.seenBy(id)).toEqual({});
});

test('equivalent values are no difference, and unchanged ones are sent once', () => {
  const given = { 'unique-owners': 'a:* b:*', 'lease-guard': '0.5' };
  const nodes = new Nodes(given, given, { 'unique-owners': 'b:* a:* a:*', 'lease-guard': '.50' });
  nodes.settle();
  const { sentCount } = nodes;
  nodes.settle();
  expect([nodes.seenBy(1), nodes.sentCount]).toEqual([{}, sentCount]);
});

test('a node that starts while another is down knows the settings of that one', () => {
  const nodes = new Nodes({}, { durability: 'ephemeral' });
  nodes.settle();
  nodes.down.add(2);
  nodes.start(1);
  nodes.settle();
  expect(nodes.seenBy(1).durability).toBe('"durable" on nodes 1 and 3, "ephemeral" on node 2');
});
