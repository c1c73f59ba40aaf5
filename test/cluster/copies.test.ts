import { expect, test, vi } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import type { LogEnd } from '../../src/cluster/acceptance.ts';
import { Copies } from '../../src/cluster/copies.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { tokenOf } from '../../src/keyspace/lease.ts';
import type { Partition } from '../../src/partition/partition.ts';
import type { Message } from '../../src/raft/message.ts';
import { replicaOf } from '../../src/raft/types.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';

const original = { lastTerm: 5, lastIndex: 10, isVoter: true, copyToken: 0 };
const copied = { ...original, copyToken: 7, hasLostLeases: true };
const vote = { kind: 'request-vote-reply', term: 6, granted: true };
const request = { kind: 'request-vote', term: 6 };

/** Node 1 has 10 entries of term 5, and no leader. */
function start({ isCopy = false, voterCount = 3, awaitsAcceptance = true } = {}) {
  const committed = new CommittedState(1);
  const voters = Array.from({ length: voterCount }, (_, at) => replicaOf(at + 1, 1));
  const raft = {
    ...{ self: voters[0], lastTerm: 5, lastIndex: 10, configuration: { voters } },
    ...{ isCopy, isHeld: false, hasActiveLeader: false, noteCopyVote: vi.fn() },
    holdElections: (_: string, isHeld: boolean) => Object.assign(raft, { isHeld }),
  };
  const raiseLostToken = vi.fn();
  const partition = {
    id: 0,
    raft,
    raiseLostToken,
    keyspace: { committed },
  } as unknown as Partition;
  const markOriginal = vi.fn();
  const leap = { lostToken: tokenOf(9), hasLostLeases: true, awaitsAcceptance, markOriginal };
  const logged: string[] = [];
  const log = (line: string) => logged.push(line);
  const copies = new Copies({ partitions: [partition], log, leap: isCopy ? leap : undefined });
  return {
    ...{ copies, raft, raiseLostToken, markOriginal, logged },
    report: (nodeId: number, end: LogEnd) => copies.receive(nodeId, [end]),
    commit: (token: number) => committed.apply({ kind: 'raise-token', token: tokenOf(token) }, 0),
    /** Returns how often the node's report has changed. */
    pass: (ms: number) =>
      Array.from({ length: ms / timing.tickMs }).filter(() => copies.tick()).length,
    admits: (nodeId: number, message: object, current = 17) => {
      const hello = { nodeId, protocolVersions: { oldest: 16, current } } as PeerHello;
      return copies.admits(hello, partition, message as Message);
    },
  };
}

test('a vote counts only once its node has reported, and again after its link comes up', () => {
  const { copies, raft, report, admits } = start();
  expect([admits(2, vote), admits(2, request)]).toEqual([false, false]);
  report(2, original);
  expect([admits(2, vote), admits(2, request)]).toEqual([true, true]);
  expect(raft.noteCopyVote).not.toHaveBeenCalled();
  copies.forget(2);
  expect(admits(2, vote)).toBe(false);
});

test('before its report, only a node of protocol 17 may lead this one', () => {
  const { admits } = start();
  expect([17, 16].map((version) => admits(2, { kind: 'heartbeat' }, version))).toEqual([
    true,
    false,
  ]);
});

test.each([
  ['a copy', copied],
  ['a copy from before its promotion', { ...original, isVoter: false, copyToken: 7 }],
])('the vote of %s counts ten seconds after its start, and marks the no-op', (_, end) => {
  const { raft, report, pass, admits } = start();
  pass(60_000);
  report(2, end);
  pass(9_950);
  expect(admits(2, vote)).toBe(false);
  pass(50);
  expect(admits(2, vote)).toBe(true);
  expect(raft.noteCopyVote.mock.calls).toEqual([[6]]);
});

test('the ten seconds begin when the leader falls silent', () => {
  const { raft, report, pass, admits } = start();
  report(2, copied);
  raft.hasActiveLeader = true;
  pass(20_000);
  raft.hasActiveLeader = false;
  pass(9_950);
  expect(admits(2, vote)).toBe(false);
});

test.each([
  [4, true],
  [5, false],
])('two copies among %i voters count at once: %s', (voterCount, counts) => {
  const { report, admits } = start({ voterCount });
  for (const nodeId of [2, 3]) report(nodeId, copied);
  expect(admits(2, vote)).toBe(counts);
});

test('a node that has only moved, or has caught up, votes like an original', () => {
  const { raft, report, admits } = start();
  report(2, copied);
  report(2, { ...original, copyToken: 7 });
  expect(admits(2, vote)).toBe(true);
  expect(raft.noteCopyVote).not.toHaveBeenCalled();
});

test.each([
  ['silence', [], [true, true]],
  ['another copy', [copied], [true, true]],
  ['an original', [original], [true, false]],
  ['a node that has just joined', [{ ...original, isVoter: false }], [true, true]],
  ['a copy on each node', [copied, copied], [false, false]],
  ['a voter that is ahead', [copied, { ...original, lastIndex: 11 }], [true, true]],
])('%s decides whether a copy is held, at once and after ten seconds', (_, ends, expected) => {
  const { raft, report, pass } = start({ isCopy: true });
  expect(raft.isHeld).toBe(true);
  for (const [at, end] of ends.entries()) report(at + 2, end);
  const heldAfter = (ms: number) => [pass(ms), raft.isHeld][1];
  expect([heldAfter(50), heldAfter(10_000)]).toEqual(expected);
});

test('a node without data has answered too, and a moving copy needs no answer', () => {
  const [staying, moving] = [
    start({ isCopy: true }),
    start({ isCopy: true, awaitsAcceptance: false }),
  ];
  staying.copies.noteEmpty(3);
  for (const { report, pass, raft } of [staying, moving]) {
    report(2, copied);
    pass(50);
    expect(raft.isHeld).toBe(false);
  }
});

test('a folder stays a copy until it has caught up and its leap is committed', () => {
  const { copies, raft, report, pass, commit, markOriginal } = start({ isCopy: true });
  report(2, original);
  commit(8);
  expect(pass(20_000)).toBe(0);
  expect(copies.logEnds).toEqual([{ ...copied, copyToken: 9 }]);
  raft.isCopy = false;
  expect(pass(1_000)).toBe(1);
  expect([copies.logEnds, markOriginal.mock.calls]).toEqual([[{ ...original, copyToken: 9 }], []]);
  commit(9);
  expect(pass(1_000)).toBe(1);
  expect([copies.logEnds, markOriginal.mock.calls]).toEqual([[original], [[]]]);
});

test('a leap that is committed first does not end a copy', () => {
  const { pass, commit, markOriginal } = start({ isCopy: true });
  commit(9);
  expect([pass(20_000), markOriginal.mock.calls]).toEqual([0, []]);
});

test('an original leaps with a copy, and logs that once', () => {
  const { report, raiseLostToken, logged } = start();
  report(2, copied);
  report(2, copied);
  expect(raiseLostToken).toHaveBeenCalledWith(7);
  expect(logged).toEqual([expect.stringMatching(/^node 2 may have started from a copy.*leap/)]);
});

test.each([
  [false, original, true],
  [false, copied, false],
  [true, original, false],
])('a voter (copy: %s) and a candidate of 0.11.0 with %j: %s', (isCopy, end, mayVote) => {
  const { report, pass, admits, logged } = start({ isCopy });
  report(2, end);
  pass(20_000);
  expect([admits(2, request, 16), admits(2, request, 16)]).toEqual([mayVote, mayVote]);
  expect(logged.filter((line) => line.endsWith('upgrade node 2'))).toHaveLength(mayVote ? 0 : 1);
});

test('a copy of 0.11.0, which reports only once, counts as an original after its leap', () => {
  const { report, commit, admits } = start();
  report(2, copied);
  commit(7);
  expect([admits(2, request, 16), admits(2, vote, 16), admits(2, vote)]).toEqual([
    true,
    true,
    false,
  ]);
});
