import { expect, test } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { protocolVersions } from '../../src/base/versions.ts';
import { parsePredecessors } from '../../src/cli/operate/restore.ts';
import { publicClusterId } from '../../src/cluster/cluster-identity.ts';
import { decodeControl, encodeControl } from '../../src/cluster/control-message.ts';
import { OldNodes } from '../../src/cluster/predecessors.ts';
import {
  AcceptorHandshake,
  DiallerHandshake,
  type HandshakeStep,
  type PeerHello,
} from '../../src/transport/handshake.ts';

const old: PeerHello = {
  clusterId: 'a'.repeat(32),
  nodeId: 2,
  incarnation: 1,
  protocolVersions,
  partitionCount: 1,
  peers: [1, 2, 3].map((nodeId) => ({ nodeId, address: `host${nodeId}:1` })),
  clientAddress: '',
};
const oldId = publicClusterId(old.clusterId);
const predecessors = (): readonly string[] => [`${oldId}@host1:1`];

test.each([1, 2, 7])('a successor with the node id %i proves itself to an old node', (nodeId) => {
  expect(dialSuccessor(nodeId, 'secret')).toMatchObject({
    refusal: { proven: true, isFromSuccessor: true },
  });
});

test('a caller without the secret learns nothing of the successor', () => {
  const step = dialSuccessor(1, 'other');
  expect(step).toMatchObject({ refusal: { proven: false, code: 'secret' } });
  expect(step).not.toHaveProperty('refusal.isFromSuccessor');
});

test('a caller is old only if both its cluster and the dialled address are on record', () => {
  const nodes = new OldNodes({ predecessors, monotonicMs: () => 0 });
  expect(nodes.findRefusal(old, 3)).toBeUndefined();
  expect(nodes.findRefusal({ ...old, clusterId: 'b'.repeat(32) }, 1)).toBeUndefined();
});

test('an old node counts as running while it keeps calling', () => {
  let nowMs = 0;
  const nodes = new OldNodes({ predecessors, monotonicMs: () => nowMs });
  nodes.findRefusal(old, 1);
  nowMs += timing.oldNodeStopMs;
  expect(nodes.running).toEqual([]);
  nodes.findRefusal(old, 1);
  nowMs += timing.oldNodeSilentMs;
  expect(nodes.running).toEqual(['host2:1']);
  nowMs += 1;
  expect(nodes.running).toEqual([]);
});

test('a health report carries the old nodes to the other members', () => {
  const basics = { disk: 'ok', diskPeakMs: 0, reached: [], interest: 'nothing' } as const;
  const report = { ...basics, laggards: new Map(), samples: [[]], oldNodes: ['a:1', '[::1]:2'] };
  const message = { kind: 'health', nodeId: 1, report } as const;
  expect(decodeControl(encodeControl(message))).toEqual(message);
});

test('--replaces accepts an empty list and IPv6, and names an invalid item', () => {
  expect(parsePredecessors('')).toEqual([]);
  expect(parsePredecessors(`${oldId}@[::1]:1,${oldId}@a:2`)).toHaveLength(2);
  for (const item of [oldId, `${oldId}@host`, 'none@host:1']) {
    expect(() => parsePredecessors(`${oldId}@a:2,${item}`)).toThrow(`"${item}"`);
  }
});

function dialSuccessor(nodeId: number, secret: string): HandshakeStep {
  const nodes = new OldNodes({ predecessors, monotonicMs: () => 0 });
  const dialler = new DiallerHandshake({
    secret: Buffer.from(secret),
    hello: () => old,
    instance: 'old',
    nonce: Buffer.alloc(32, 1),
    expectedNodeId: 1,
  });
  const acceptor = new AcceptorHandshake({
    secret: Buffer.from('secret'),
    hello: () => ({ ...old, clusterId: 'b'.repeat(32), nodeId }),
    instance: 'new',
    nonce: Buffer.alloc(32, 2),
    checkCluster: (hello, dialledId) => nodes.findRefusal(hello, dialledId),
    check: () => undefined,
  });
  const sent = (step: HandshakeStep): Buffer => ('send' in step && step.send) || Buffer.alloc(0);
  const hello = dialler.receive(sent(acceptor.receive(dialler.start())));
  return dialler.receive(sent(acceptor.receive(sent(hello))));
}
