import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { decodeControl, encodeControl } from '../../src/cluster/control-message.ts';
import { Nodes } from './settings-nodes.ts';

test('every node knows a name, but only on the kind of port on which it was asked', () => {
  const nodes = new Nodes();
  nodes.settle();
  nodes.namesOf(1).add('locks', 'client');
  nodes.namesOf(2).add('\xff', 'sentinel');
  nodes.settle();
  for (const id of [1, 2, 3]) {
    expect(nodes.namesOf(id).on('client')).toEqual(['locks']);
    expect(nodes.namesOf(id).on('sentinel')).toEqual(['\xff']);
  }
});

test('a name survives a restart of one node after another', () => {
  const nodes = new Nodes();
  nodes.namesOf(1).add('locks', 'client');
  for (const id of [1, 2, 3]) {
    nodes.settle();
    nodes.start(id);
  }
  nodes.settle();
  for (const id of [1, 2, 3]) expect(nodes.namesOf(id).on('client')).toContain('locks');
});

test('nodes with full lists learn a new name, and then send no further report', () => {
  const nodes = new Nodes();
  for (let at = 0; at < 30 * limits.masterNameCountMax; at += 1)
    nodes.namesOf(1 + (at % 3)).add(`name${at}`, 'client');
  nodes.settle();
  nodes.namesOf(1).add('locks', 'client');
  nodes.settle();
  expect(nodes.namesOf(3).on('client')).toContain('locks');
  expect(nodes.namesOf(3).on('client')).toHaveLength(limits.masterNameCountMax);
  expect(nodes.namesOf(3).report).toEqual(nodes.namesOf(1).report);
  const { sentCount } = nodes;
  nodes.namesOf(1).add('locks', 'client');
  nodes.settle();
  expect(nodes.sentCount).toBe(sentCount);
});

test('a name that clients keep asking for outlasts any number of others', () => {
  const nodes = new Nodes();
  for (let at = 0; at < 3 * limits.masterNameCountMax; at += 1) {
    if (at % 20 === 0) nodes.namesOf(1).add('locks', 'client');
    nodes.namesOf(2).add(`name${at}`, 'client');
    nodes.settle();
    expect(nodes.namesOf(3).on('client')).toContain('locks');
  }
});

test('the names follow all bytes that earlier releases read or send', () => {
  const old = Buffer.from([8, 2, 1, 1, 97, 1, 98, 0]);
  const report = { kind: 'settings', nodeId: 2, values: new Map([['a', 'b']]) } as const;
  expect(decodeControl(old)).toEqual(report);
  const withChanges = Buffer.from([...old.subarray(0, -1), 1, 1, 99, 1, 100]);
  expect(decodeControl(withChanges)).toEqual(report);
  const masterNames = { client: [{ name: 'locks', sequence: 1 }], sentinel: [] };
  expect(encodeControl({ ...report, masterNames }).subarray(0, old.length)).toEqual(old);
});
