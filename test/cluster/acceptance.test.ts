import { expect, test } from 'vitest';
import { Acceptance, type AcceptanceOptions, type LogEnd } from '../../src/cluster/acceptance.ts';
import { RefusalWatch } from '../../src/cluster/admission.ts';
import { memberKey } from '../../src/cluster/member-record.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { encodeEffects } from '../../src/keyspace/effect.ts';
import { leaseOf, NEVER, tokenOf } from '../../src/keyspace/lease.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { NO_REPLICA, replicaOf } from '../../src/raft/types.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';

const peers = new Map([1, 2, 3].map((id) => [id, `127.0.0.1:${id}`]));

function helloOf(nodeId: number, ids = [1, 2, 3]): PeerHello {
  const listed = ids.map((id) => ({ nodeId: id, address: peers.get(id) }));
  return { nodeId, peers: listed, partitionCount: 1, waiting: {} } as unknown as PeerHello;
}

function entryOf(nodeId: number, role: string) {
  const times = { expiresAtMs: NEVER, serverExpiresAtMs: NEVER };
  const fields = { db: 0, key: memberKey(nodeId), value: `${role} 1 a:1`, ...times };
  const lease = leaseOf({ ...fields, type: 'string', token: tokenOf(1), grant: '' });
  return { kind: 'effects', payload: encodeEffects([{ kind: 'put', lease, minted: true }]) };
}

interface Start extends Pick<AcceptanceOptions, 'listedNodeIds'> {
  readonly voters?: readonly number[];
  readonly votedFor?: number;
}

/** Node 1 votes in two partitions, by default alone. It led term 5, and has 10 entries of each. */
function start(
  entries: readonly object[] = [],
  { voters = [1], votedFor = 1, ...rest }: Start = {},
) {
  const isHeld = [false, false];
  const committed = new CommittedState(1);
  const partitions = [0, 1].map((id) => ({
    id,
    appliedIndex: 0,
    keyspace: { committed },
    raft: {
      ...{ self: replicaOf(1, 1), term: 5, lastTerm: 5, lastIndex: 10, leader: NO_REPLICA },
      votedFor: replicaOf(votedFor, 1),
      isOnlyVoter: voters.length === 1,
      configuration: { voters: voters.map((nodeId) => replicaOf(nodeId, 1)), outgoing: [] },
      findEntriesAfter: () => entries,
      holdElections: (_: string, is: boolean) => isHeld.splice(id, 1, is),
      campaign: () => undefined,
    },
  })) as unknown as Partition[];
  const rejections: string[] = [];
  const acceptance = new Acceptance({
    ...{
      nodeId: 1,
      partitions,
      peers,
      log: () => undefined,
      onProgress: () => undefined,
    },
    ...rest,
    onRejected: ({ code }) => rejections.push(code),
  });
  const heldAfter = (tickCount: number): readonly boolean[] => {
    for (let tick = 0; tick < tickCount; tick += 1) acceptance.tick();
    return isHeld;
  };
  const report = (nodeId: number, end: LogEnd) => acceptance.receive(nodeId, [end, end]);
  return { acceptance, heldAfter, report, rejections };
}

test('an only voter waits for the other nodes, however long they are silent', () => {
  expect(start().heldAfter(1_000)).toEqual([true, true]);
});

test('new nodes accept it: all of them at once, and a majority after a second', () => {
  const [all, most] = [start(), start()];
  for (const id of [2, 3]) all.acceptance.meet(helloOf(id), helloOf(1));
  most.acceptance.meet(helloOf(2), helloOf(1));
  expect([...all.heldAfter(1), ...most.heldAfter(1)]).toEqual([false, false, true, true]);
  expect(most.heldAfter(20)).toEqual([false, false]);
});

test('an empty node with other peers has to join first', () => {
  const { acceptance, heldAfter, report } = start();
  acceptance.meet(helloOf(3, [2, 3]), helloOf(1));
  expect(heldAfter(30)).toEqual([false, true]);
  report(3, { lastTerm: 0, lastIndex: 0, isVoter: false, copyToken: 0 });
  expect(heldAfter(1)).toEqual([false, false]);
});

test.each([
  ['a voter that is behind', { lastTerm: 4, lastIndex: 20, isVoter: true }, false, []],
  [
    'a learner that is ahead',
    { lastTerm: 5, lastIndex: 11, isVoter: false },
    true,
    ['NOT_ACCEPTED'],
  ],
  ['a voter that is ahead', { lastTerm: 5, lastIndex: 11, isVoter: true }, true, []],
  [
    'a learner of a later term',
    { lastTerm: 6, lastIndex: 9, isVoter: false },
    true,
    ['NOT_ACCEPTED'],
  ],
])('beside a new node, %s decides', (_, end, isHeld, expected) => {
  const { acceptance, heldAfter, report, rejections } = start();
  acceptance.meet(helloOf(2), helloOf(1));
  report(3, { ...end, copyToken: 0 });
  expect([heldAfter(30), rejections]).toEqual([[isHeld, isHeld], expected]);
});

const withLearner = [entryOf(1, 'voter'), entryOf(2, 'learner'), entryOf(3, 'removed')];

test('it waits only a second for a learner, and not at all for a removed node', () => {
  const { heldAfter } = start(withLearner, { listedNodeIds: [1, 2, 3] });
  expect([...heldAfter(1), ...heldAfter(20)]).toEqual([true, true, false, false]);
  const alone = start(withLearner.toSpliced(1, 1), { listedNodeIds: [1, 3] });
  expect(alone.heldAfter(0)).toEqual([false, false]);
});

test.each([
  [1, ['NOT_ACCEPTED']],
  [3, []],
])('if a learner has more entries of a term that node %i led, the errors are %j', (id, errors) => {
  const { heldAfter, report, rejections } = start(withLearner, { votedFor: id });
  report(2, { lastTerm: 5, lastIndex: 11, isVoter: false, copyToken: 0 });
  expect([heldAfter(1)[1], rejections]).toEqual([errors.length > 0, errors]);
});

test('it waits for a majority of the nodes that only --peers names', () => {
  const { heldAfter, report } = start([entryOf(1, 'voter')], { listedNodeIds: [1, 2, 3] });
  expect(heldAfter(1_000)).toEqual([true, true]);
  report(2, { lastTerm: 0, lastIndex: 0, isVoter: false, copyToken: 0 });
  expect(heldAfter(1)).toEqual([false, false]);
});

test.each([
  [[2], 'PEER_REFUSED'],
  [[2, 3], 'NOT_ACCEPTED'],
])('if the nodes %j of three belong to another cluster, the error is %s', (ids, code) => {
  const watch = new RefusalWatch();
  const refusal = { code: 'OTHER_CLUSTER', text: '', proven: true };
  for (const id of ids) watch.refused(id, refusal, 0, 3);
  expect(watch.refused(2, refusal, 2_000, 3)?.code).toBe(code);
});
