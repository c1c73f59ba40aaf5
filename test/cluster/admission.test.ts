import { describe, expect, test } from 'vitest';
import { protocolVersions } from '../../src/base/versions.ts';
import { type AdmissionContext, refusalOf } from '../../src/cluster/admission.ts';
import type { Member } from '../../src/cluster/member-record.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';

const peers = [1, 2, 3].map((nodeId) => ({ nodeId, address: `host${nodeId}:17379` }));

function hello(nodeId: number, more: Partial<PeerHello> = {}): PeerHello {
  const clusterId = 'c0'.repeat(16);
  const known = {
    clusterId,
    incarnation: 1,
    protocolVersions,
    partitionCount: 8,
    peers,
  };
  return { nodeId, ...known, clientAddress: `host${nodeId}:7379`, ...more };
}

function check(more: Partial<AdmissionContext> = {}): AdmissionContext {
  return {
    self: hello(1),
    members: [],
    assignment: undefined,
    takesPart: false,
    ...more,
  };
}

function member(nodeId: number, incarnation: number, role: Member['role'] = 'voter'): Member {
  return { nodeId, incarnation, role, address: `host${nodeId}:17379` };
}

const claim = '0f'.repeat(16);

/** Returns the introduction of a node without data. */
function newcomer(nodeId: number, more: Partial<PeerHello> = {}, founding = ''): PeerHello {
  const waiting = { claim, mayFound: true, founding, tokensAbove: undefined };
  return hello(nodeId, { clusterId: '', waiting, ...more });
}

describe('refusalOf', () => {
  test('accepts a peer from the same cluster', () => {
    expect(refusalOf(hello(2), check())).toBeUndefined();
  });

  test('rejects a peer with the same node id', () => {
    expect(refusalOf(hello(1), check())).toMatchObject({ code: 'SAME_NODE' });
  });

  test('names the difference if the peer list or the number of partitions differs', () => {
    const moved = [...peers.slice(0, 2), { nodeId: 3, address: 'host9:17379' }];
    const other = hello(2, { clusterId: 'c1'.repeat(16), peers: moved, partitionCount: 4 });
    const refusal = refusalOf(other, check());
    expect(refusal?.code).toBe('OTHER_CLUSTER');
    expect(refusal?.text).toContain('node 3 is host9:17379 there, host3:17379 here');
    expect(refusal?.text).toContain('--partitions is 4 there, 8 here');
    expect(refusal?.text).not.toContain('node 2 is host2:17379 there');
  });

  test('accepts a node without data only if its own incarnation claim was granted', () => {
    const members = [member(1, 1)];
    for (const joiner of [newcomer(4), newcomer(4, { clusterId: hello(1).clusterId })]) {
      const checked = (assignment: AdmissionContext['assignment']) =>
        refusalOf(joiner, check({ members, assignment }))?.code;
      expect(checked(undefined)).toBe('NOT_GRANTED');
      expect(checked({ incarnation: 1, claim })).toBeUndefined();
      expect(checked({ incarnation: 1, claim: '1e'.repeat(16) })).toBe('USED_INCARNATION');
      expect(checked({ incarnation: 1, claim: '' })).toBe('USED_INCARNATION');
      expect(checked({ incarnation: 2, claim })).toBe('USED_INCARNATION');
    }
  });

  test('does not let a node without data take the identity of a replica that has voted', () => {
    const members = [member(1, 1), member(2, 1)];
    const known = refusalOf(newcomer(2), check({ members }));
    expect(known).toMatchObject({ code: 'USED_INCARNATION', usedIncarnation: 1 });
    const assignment = { incarnation: 7, claim: '' };
    const refusal = refusalOf(newcomer(2, { incarnation: 3 }), check({ members, assignment }));
    expect(refusal?.usedIncarnation).toBe(7);
  });

  test('does not accept an unknown incarnation just because a peer accepted it', () => {
    const members = [member(1, 1), member(2, 1)];
    const assignment = { incarnation: 1, claim: '' };
    const wipedTwice = newcomer(2, { incarnation: 2 });
    expect(refusalOf(wipedTwice, check({ members, assignment }))).toMatchObject({
      code: 'NOT_GRANTED',
    });
  });

  test('accepts a node that lost its data and does not know the number of partitions', () => {
    const members = [member(2, 1)];
    const assignment = { incarnation: 2, claim };
    const back = newcomer(2, { incarnation: 2, partitionCount: 0 });
    expect(refusalOf(back, check({ members, assignment }))).toBeUndefined();
    const wrong = newcomer(2, { incarnation: 2, partitionCount: 4 });
    const refusal = refusalOf(wrong, check({ members, assignment }));
    expect(refusal?.text).toContain('--partitions is 4 there, 8 here');
  });

  test('rejects an old copy of a data folder once a later incarnation exists', () => {
    const members = [member(2, 2)];
    expect(refusalOf(hello(2), check({ members }))).toMatchObject({ code: 'REPLACED' });
  });

  test('rejects a removed node unless it joins again', () => {
    const members = [member(2, 1, 'removed')];
    expect(refusalOf(hello(2), check({ members }))).toMatchObject({ code: 'REMOVED' });
    // The node was added again and may lead a partition. This node can learn that only over this
    // link.
    expect(refusalOf(hello(2), check({ members, takesPart: true }))).toBeUndefined();
    const assignment = { incarnation: 2, claim };
    expect(
      refusalOf(newcomer(2, { incarnation: 2 }), check({ members, assignment })),
    ).toBeUndefined();
    expect(refusalOf(hello(2, { incarnation: 2 }), check({ members }))).toBeUndefined();
  });

  test('makes a node without data wait until the members are recorded', () => {
    expect(refusalOf(newcomer(2), check())).toMatchObject({ code: 'NOT_READY' });
    expect(refusalOf(hello(2), check())).toBeUndefined();
  });

  test("treats a node that has stored this cluster's founding record as a founder", () => {
    const founder = newcomer(2, {}, hello(1).clusterId);
    const assignment = { incarnation: 1, claim: '' };
    const members = [member(1, 1), member(2, 0)];
    expect(refusalOf(founder, check())).toBeUndefined();
    expect(refusalOf(founder, check({ members, assignment }))).toBeUndefined();
    const replaced = check({ members: [member(1, 1), member(2, 2)] });
    const text = expect.stringContaining('move its data folder aside');
    expect(refusalOf(founder, replaced)).toMatchObject({ code: 'REPLACED', text });
    const other = newcomer(2, {}, 'c1'.repeat(16));
    expect(refusalOf(other, check({ members, assignment }))).toMatchObject({
      code: 'USED_INCARNATION',
    });
  });
});
