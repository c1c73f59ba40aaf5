import { expect, test } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { protocolVersions } from '../../src/base/versions.ts';
import { Contacts } from '../../src/cluster/peer-health.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';

const clusterId = 'c0'.repeat(16);
const who = {
  clusterId,
  nodeId: 2,
  incarnation: 1,
  protocolVersions,
  partitionCount: 1,
};
const peer: PeerHello = { ...who, peers: [], clientAddress: '' };

function contactsAt(clock: { nowMs: number; heardMs?: number }): Contacts {
  return new Contacts({ monotonicMs: () => clock.nowMs, lastHeardMs: () => clock.heardMs });
}

test("a peer is stable after a long time, even if this node's own link broke", () => {
  const clock = { nowMs: 0, heardMs: 0 };
  const contacts = contactsAt(clock);
  const pass = (ms: number): boolean => {
    clock.nowMs += ms;
    clock.heardMs = clock.nowMs;
    return contacts.isSteady(2);
  };
  contacts.linkUp(peer);
  expect([pass(timing.steadyMs - 1), pass(1)]).toEqual([false, true]);
  contacts.linkDown(2, 'incoming');
  expect(contacts.isLinked(2)).toBe(true);
  expect([pass(timing.steadyMs - 1), pass(1)]).toEqual([false, true]);
  contacts.linkDown(2, 'dialled');
  expect([contacts.isLinked(2), pass(timing.steadyMs)]).toEqual([false, false]);
});

test('a peer is silent until its first message, and a while after its last one', () => {
  const clock: { nowMs: number; heardMs?: number } = { nowMs: 5 };
  const contacts = contactsAt(clock);
  expect(contacts.isSilent(2)).toBe(true);
  contacts.linkUp(peer);
  clock.heardMs = 5;
  clock.nowMs += timing.silentMs;
  expect(contacts.isSilent(2)).toBe(false);
  clock.nowMs += 1;
  expect(contacts.isSilent(2)).toBe(true);
  clock.heardMs = clock.nowMs;
  expect(contacts.isSilent(2)).toBe(false);
});
